-- The line editor, which reads an input of one or more lines, with history, search and completion.
-- It uses Emacs key bindings, as shells do. Text is UTF-8, and a position is the number of bytes
-- before the cursor.
--
--   editor.new(handlers, history) -> editor
--   editor:read(draft) -> text    `draft` is an optional text to begin with
--
-- `history` is a list of inputs, newest last, to which the caller appends. If no input is entered,
-- `read` returns nil, the reason, and whether the input was empty. The reason is "end" (Ctrl-D),
-- "cancelled" (Ctrl-C) or "ended" (a signal).
--
-- `handlers` has these functions:
--   prompt()            returns the prompt, which may have colours
--   finished(text)      returns true if Enter ends the input, or false to begin another line
--                       and optionally a hint, which is shown below until the next key
--   complete(text, at)  returns how many bytes before the cursor to remove, the text to insert, and
--                       a text to show below or nil
--   idle()              returns the seconds until its next call, and a descriptor that triggers
--                       that call earlier
--   news()              optional; returns lines to print above the input, or nil
--
-- `handlers.continuation` is an optional prompt for the further lines of an input, in plain ASCII.
local tty = require "moonclave.tty"

local M = {}

local PASTE_S = 2 -- the longest pause within pasted text

local editor = {}
editor.__index = editor

function M.new(handlers, history)
  return setmetatable({ handlers = handlers, history = history, killed = "" }, editor)
end

-- ---- the screen ----

-- Returns how a character without a glyph is shown in this column, or nil for any other character.
local function shown(code, column)
  if code == 9 then return (" "):rep(8 - column % 8) end
  if code < 32 or code == 127 then return "^" .. string.char(code ~ 64) end
  if code >= 0x80 and code <= 0x9f then return ("\\u{%x}"):format(code) end
end

-- Returns the prompt and the text as rows of the terminal, and the row and the column of the
-- cursor. The terminal breaks long lines itself, so that it can join them again when it becomes
-- wider.
function editor:layout(columns)
  local rows, column = { self.prompt }, utf8.len((self.prompt:gsub("\27%[[%d;]*m", "")))
  local cursor_row, cursor_column
  while column > columns do
    table.insert(rows, 1, "")
    column = column - columns
  end

  local function put(text, width)
    if column + width > columns then
      rows[#rows + 1], column = "", 0
    end
    rows[#rows], column = rows[#rows] .. text, column + width
  end

  local function break_line()
    rows[#rows] = rows[#rows] .. "\r\n"
    rows[#rows + 1], column = "", 0
  end

  local text, continuation = self.text .. (self.below or ""), self.handlers.continuation or ""
  for at, code in utf8.codes(text .. "\0") do
    if at == self.at + 1 then
      if column == columns and code ~= 10 then break_line() end
      cursor_row, cursor_column = #rows, math.min(column, columns - 1)
    end

    local instead = shown(code, column)
    if code == 10 then
      break_line()
      if at <= #self.text then put(continuation, #continuation) end
    elseif at <= #text and instead then
      for char in instead:gmatch "." do
        put(char, 1)
      end
    elseif at <= #text then
      put(utf8.char(code), code < 127 and 1 or tty.width(code))
    end
  end
  return rows, cursor_row, cursor_column
end

local function move(count, direction)
  return count > 0 and ("\27[%d%s"):format(count, direction) or ""
end

-- Draws the input. If there are more rows than the terminal has, shows those before the cursor.
-- `self.row` is the number of visible rows above the cursor.
function editor:draw()
  local columns, height = tty.size()
  local rows, row, column = self:layout(columns)
  local first = math.max(row - height + 1, 1)
  local last = math.min(first + height - 1, #rows)
  rows[last] = rows[last]:gsub("\r\n$", "")
  io.stdout:write(
    move(self.row, "A"),
    "\r\27[J",
    table.concat(rows, "", first, last),
    move(last - row, "A"),
    "\r",
    move(column, "C")
  )
  io.stdout:flush() -- The write returns no file if Ctrl-C or a resize has interrupted it.
  self.row = row - first
end

-- Leaves the input on the screen, and goes to the line after it.
function editor:leave()
  local at = self.at
  self.at, self.below = #self.text, nil
  self:draw()
  io.stdout:write "\r\n"
  self.at, self.row = at, 0
end

-- ---- keys ----

-- Returns true if more bytes must follow: the key is an incomplete UTF-8 character or escape
-- sequence, or a Ctrl-V without the key that it quotes.
local function is_partial(key)
  local lead = key:byte()
  if lead >= 0xc2 then return #key < (lead < 0xe0 and 2 or lead < 0xf0 and 3 or 4) end
  return key == "\22" or key:find "^\27O?$" ~= nil or key:find "^\27%[[%d:;<=>?]*$" ~= nil
end

-- Returns the next key's bytes, or nil and the reason. Keeps the prompt up to date while it waits.
-- Reads one byte at a time, so that type-ahead stays in the terminal for later confirmations.
function editor:key()
  local key = ""
  repeat
    local seconds, wake = self.handlers.idle()
    local prompt, news = self.handlers.prompt(), self.handlers.news and self.handlers.news()
    if news then
      io.stdout:write(move(self.row, "A"), "\r\27[J", news, "\n")
      self.row, self.prompt = 0, nil
    end
    if prompt ~= self.prompt then
      self.prompt = prompt
      self:draw()
    end
    local byte, why = tty.keys(seconds, 1, wake)
    if why == "resized" then
      self.row = select(2, self:layout(tty.size())) - 1
      self:draw()
    elseif why then
      return nil, why
    end

    -- ESC always begins a new key, even after Ctrl-V. Otherwise the start of a paste would be
    -- missed, and its lines would run one by one.
    if byte == "\27" then key = "" end
    if key == "\27" and byte and byte:find "[\r\n]" then key = "" end -- Escape was pressed alone
    key = key .. (byte or "")
  until key ~= "" and not is_partial(key)
  return key
end

-- ---- changes ----

-- Replaces the text between two positions, and puts the cursor after it.
function editor:replace(from, to, text)
  if not utf8.len(text) then text = text:gsub("[\128-\255]", "?") end
  self.text = self.text:sub(1, from) .. text .. self.text:sub(to + 1)
  self.at = from + #text
end

function editor:insert(text) self:replace(self.at, self.at, text) end

-- Shows another text of the history. After the newest comes the text that was being typed.
-- `prefix` is the text that the arrows go on searching for.
function editor:recall(index, prefix)
  if index < 1 or index > #self.history + 1 then return end
  if self.recalled > #self.history then self.draft = self.text end
  self.recalled, self.prefix = index, prefix
  self:replace(0, #self.text, self.history[index] or self.draft)
end

-- Shows the previous (-1) or the next (1) input that begins with the text that was typed before
-- the cursor. Such a search shows a repeated input only once.
function editor:browse(step)
  local history = self.history
  if self.text ~= history[self.recalled] then -- An edited input begins a new search.
    self.recalled, self.prefix = #history + 1, self.text:sub(1, self.at)
  end

  local prefix, newest = self.prefix or "", {}
  for i, text in ipairs(history) do
    if text:sub(1, #prefix) == prefix and text ~= self.text then newest[text] = i end
  end
  local index = self.recalled + step
  while prefix ~= "" and history[index] and newest[history[index]] ~= index do
    index = index + step
  end
  self:recall(index, prefix)
end

-- ---- motions: each takes the text and the cursor's position, and returns a new position ----

local WORD, GAP = "[%w_\128-\255]", "[^%w_\128-\255]"
local motions = {}

function motions.left(text, at) return (utf8.offset(text, -1, at + 1) or 1) - 1 end
function motions.right(text, at) return (utf8.offset(text, 2, at + 1) or #text + 1) - 1 end
function motions.word(text, at)
  return (text:sub(1, at):match("()" .. WORD .. "+" .. GAP .. "*$") or 1) - 1
end
function motions.word_end(text, at)
  return (text:match("^" .. GAP .. "*" .. WORD .. "+()", at + 1) or #text + 1) - 1
end
function motions.home(text, at) return at - #text:sub(1, at):match "[^\n]*$" end
function motions.line_end(text, at) return at + #text:match("^[^\n]*", at + 1) end
function motions.start() return 0 end
function motions.finish(text) return #text end

-- Returns the position in the same column of the line that begins at `home`.
local function column_of(text, at, home)
  local count = utf8.len(text, motions.home(text, at) + 1, at)
  return math.min(
    (utf8.offset(text, count + 1, home + 1) or #text + 1) - 1,
    motions.line_end(text, home)
  )
end

-- ---- key bindings: a function ends the input by returning a text, or false and a reason ----

local keys = {}

local function bind(list, run)
  for _, key in ipairs(list) do
    keys[key] = run
  end
end

local function bind_move(list, motion)
  bind(list, function(self) self.at = motion(self.text, self.at) end)
end

-- Binds keys that delete the text between two motions. With `keeps`, Ctrl-Y inserts that text
-- again.
local function bind_delete(list, from, to, keeps)
  bind(list, function(self)
    local first, last = from(self.text, self.at), to(self.text, self.at)
    if keeps and last > first then self.killed = self.text:sub(first + 1, last) end
    self:replace(first, last, "")
  end)
end

local function here(_, at) return at end

bind_move({ "\2", "\27[D", "\27OD" }, motions.left)
bind_move({ "\6", "\27[C", "\27OC" }, motions.right)
bind_move({ "\27b", "\27[1;5D", "\27[1;3D" }, motions.word)
bind_move({ "\27f", "\27[1;5C", "\27[1;3C" }, motions.word_end)
bind_move({ "\1", "\27[H", "\27[1~", "\27OH" }, motions.home)
bind_move({ "\5", "\27[F", "\27[4~", "\27OF" }, motions.line_end)
bind_delete({ "\8", "\127" }, motions.left, here)
bind_delete({ "\27[3~" }, here, motions.right)
bind_delete({ "\23", "\27\8", "\27\127" }, motions.word, here, true)
bind_delete({ "\27d" }, here, motions.word_end, true)
bind_delete({ "\11" }, here, motions.line_end, true)
bind_delete({ "\21" }, motions.start, motions.finish, true)

-- Within several lines the arrows go from line to line, and beyond them through the history.
bind({ "\27[A", "\27OA" }, function(self)
  local home = motions.home(self.text, self.at)
  if home == 0 then return self:browse(-1) end
  self.at = column_of(self.text, self.at, motions.home(self.text, home - 1))
end)
bind({ "\27[B", "\27OB" }, function(self)
  local last = motions.line_end(self.text, self.at)
  if last == #self.text then return self:browse(1) end
  self.at = column_of(self.text, self.at, last + 1)
end)
bind({ "\16" }, function(self) self:recall(self.recalled - 1) end)
bind({ "\14" }, function(self) self:recall(self.recalled + 1) end)

bind({ "\25" }, function(self) self:insert(self.killed) end)
bind({ "\12" }, function(self) -- Ctrl-L clears the screen
  io.stdout:write "\27[H"
  self.row = 0
end)
bind({ "\20" }, function(self)
  -- Ctrl-T swaps the characters around the cursor; at the end, the last two
  local last = motions.right(self.text, self.at)
  local middle = motions.left(self.text, last)
  local first = motions.left(self.text, middle)
  self:replace(first, last, self.text:sub(middle + 1, last) .. self.text:sub(first + 1, middle))
end)
for key, change in pairs { u = string.upper, l = string.lower } do
  bind({ "\27" .. key }, function(self)
    local last = motions.word_end(self.text, self.at)
    self:replace(self.at, last, change(self.text:sub(self.at + 1, last)))
  end)
end

bind({ "\t" }, function(self)
  local gone, text, below = self.handlers.complete(self.text, self.at)
  if below then
    self:leave()
    io.stdout:write(below)
  end
  self:replace(self.at - gone, self.at, text)
end)

-- Bracketed paste: the terminal puts pasted text between two escape sequences. Newlines in that
-- text do not end the input, and tabs do not trigger completion.
bind({ "\27[200~" }, function(self)
  local bytes = {}
  repeat
    local byte, why = tty.keys(PASTE_S, 1)
    if why == "interrupted" then
      self:leave()
      return false, "cancelled"
    end

    bytes[#bytes + 1] = byte
    local is_whole = byte == "~"
      and table.concat(bytes, "", math.max(#bytes - 5, 1)) == "\27[201~"
  until is_whole or not byte and why ~= "resized"
  self:insert((table.concat(bytes):gsub("\27%[201~$", ""):gsub("\r", "\n"):gsub("\n+$", "")))
end)

bind({ "\r", "\n" }, function(self)
  local is_finished, hint = self.handlers.finished(self.text)
  if not is_finished then
    self.below = hint and "\n" .. hint
    return self:insert "\n"
  end
  self:leave()
  return self.text
end)

-- Ctrl-D that was typed before the terminal was raw arrives as a zero.
bind({ "\4", "\0" }, function(self)
  if self.text == "" then return false, "end" end
  self:replace(self.at, motions.right(self.text, self.at), "")
end)

local function take_terminal()
  tty.raw(true)
  io.stdout:write "\27[?2004h"
end

local function return_terminal()
  io.stdout:write "\27[?2004l"
  io.stdout:flush()
  tty.raw(false)
end

bind({ "\26" }, function(self) -- after Ctrl-Z the shell has the terminal until `fg`
  self:leave()
  return_terminal()
  tty.suspend()
  take_terminal()
end)

-- Searches the history while the text to search for is typed. Returns the key that ended the
-- search, which the caller still has to handle; or nil and the reason after a signal.
local function search(self, step)
  local wanted, text, at, recalled = "", self.text, self.at, self.recalled
  local function find(from)
    for i = from, step < 0 and 1 or #self.history, step do
      local found = self.history[i] and self.history[i]:find(wanted, 1, true)
      if found then
        self:recall(i)
        self.at = found - 1
        return
      end
    end
  end

  while true do
    self.below = (step < 0 and "\nbck:" or "\nfwd:") .. wanted
    self:draw()
    local key, why = self:key()

    if key == "\18" or key == "\19" then
      step = key == "\18" and -1 or 1
      find(self.recalled + step)
    elseif key == "\8" or key == "\127" then
      wanted = wanted:sub(1, motions.left(wanted, #wanted))
      find(recalled)
    elseif key and key:find "^[^%c]" then
      wanted = wanted .. (utf8.len(key) and key or "?")
      find(self.recalled)
    else
      self.below = nil
      if not key or key == "\7" then
        self.text, self.at, self.recalled = text, at, recalled
      end
      if key ~= "\7" then return key, why end
      return ""
    end
  end
end

-- ---- an input ----

local restored = setmetatable({}, { __close = return_terminal })

function editor:read(draft)
  take_terminal()
  local _ <close> = restored

  -- Earlier output may have ended in the middle of a line. A full row of spaces then wraps to the
  -- next line, and otherwise stays on the same line.
  io.stdout:write((" "):rep((tty.size())), "\r")
  self.text, self.at, self.row, self.recalled, self.prompt = "", 0, 0, #self.history + 1, nil
  self:insert(draft or "")

  while true do
    local key, why = self:key()
    self.below = nil
    if key == "\18" or key == "\19" then
      key, why = search(self, key == "\18" and -1 or 1)
    end
    if not key then
      self:leave()
      return nil, why == "interrupted" and "cancelled" or why, self.text == ""
    end

    local text, ending
    if keys[key] then
      text, ending = keys[key](self)
    elseif key:find "^[^%c]" then
      self:insert(key)
    elseif key:find "^\22" then
      self:insert(key:sub(2))
    end
    if text ~= nil then return text or nil, ending end
    self:draw()
  end
end

return M
