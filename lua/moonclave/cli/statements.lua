-- Splits SQL into statements, and reads those of `moonclave sql` from its argument or from stdin.
local flags = require "moonclave.cli.shell.flags"
local tty = require "moonclave.tty"

local M = {}

local SILENCE_S = 1
local BYTES_MAX = 16 << 20

-- Maps the beginning of each kind of quote and comment to its end.
local CLOSERS =
  { ["'"] = "'", ['"'] = '"', ["`"] = "`", ["["] = "]", ["--"] = "\n", ["/*"] = "*/" }

---Returns a text of the same length, in which comments are spaces and quoted parts are question
---marks. The second result is true if the text ends inside quotes or a block comment.
---@param text string
---@return string
---@return boolean
function M.masked(text)
  local parts, at = {}, 1
  while at <= #text do
    local opener = CLOSERS[text:sub(at, at + 1)] and text:sub(at, at + 1) or text:sub(at, at)
    local part = opener
    if CLOSERS[opener] then
      local _, last = text:find(CLOSERS[opener], at + #opener, true)
      part = (#opener == 1 and "?" or " "):rep((last or #text) - at + 1)
      if not last then return table.concat(parts) .. part, opener ~= "--" end
    end
    parts[#parts + 1], at = part, at + #part
  end
  return table.concat(parts), false
end

---Returns the statements of an input, and whether the last one ends with a semicolon.
---@param text string
---@return string[]
---@return boolean
function M.split(text)
  local mask, is_open = M.masked(text)
  local list = {}
  for first, after in mask:gmatch "()[^;%s][^;]*()" do
    list[#list + 1] = text:sub(first --[[@as integer]], after - 1)
  end
  return list, not is_open and mask:find ";%s*$" ~= nil
end

---@return string
local function read_stdin()
  local text, why = tty.stdin():read(BYTES_MAX)
  if why then flags.usage("stdin cannot be read: %s", why) end
  if text and #text == BYTES_MAX then flags.usage "stdin is too long to be a statement" end
  return text or ""
end

---Returns what is on stdin, or nil if it is a terminal or has nothing. A script that lists the
---tables may have inherited a pipe that nobody writes to or closes, so a long wait is explained.
---@return string?
local function read_if_redirected()
  if tty.isatty(0) then return nil end
  local first, has_ended = tty.keys(SILENCE_S, 1)
  if has_ended then return nil end
  if not first then
    io.stderr:write "waiting for a statement on stdin: to list the tables, add </dev/null\n"
  end
  local text = (first or "") .. read_stdin()
  return text:find "%S" and text
end

---Returns the statements, or nil if the user has given none.
---@param argument string?  the statements, or "-" for stdin
---@return string[]?
function M.read(argument)
  if argument and argument:lower():find "^%S+%.sql$" then
    flags.usage("to run the statements of a file, write `moonclave sql < %s`", argument)
  end
  local text = argument == "-" and read_stdin() or argument or read_if_redirected()
  if not text then return nil end

  if text:find "\0" or not utf8.len(text) then
    flags.usage "the statement is not UTF-8 text: save the file as UTF-8"
  end
  if text ~= argument then text = text:gsub("\r\n", "\n") end
  text = text:gsub("^\u{FEFF}", "")
  local list = M.split(text)
  if not list[1] then flags.usage "the statement is empty" end
  return list
end

return M
