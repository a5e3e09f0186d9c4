-- Joins the lines of a script into inputs, which end where Lua's statements do. A complete
-- statement may go on in the next line, so that line is read first, unless a pipe's writer pauses.
--
-- reader.finished compiles all lines of an input, so asking it after each line would take quadratic
-- time. In a long input, it is therefore not asked while a bracket, a block or an SQL statement is
-- still open.
local format = require "moonclave.base.format"
local reader = require "moonclave.cli.repl.reader"
local sql = require "moonclave.cli.repl.sql"
local tty = require "moonclave.tty"
local usage = require "moonclave.cli.shell.flags".usage

local M = {}

-- Up to this many lines, every line is checked, so that a syntax error is reported at once.
local SHORT_LINES = 20
-- How long a statement waits for the next line of a pipe. An expression does not wait, because the
-- writer may be waiting for its value.
local CONTINUATION_S = 0.2
local FOREVER_S = 86400

local NESTING = {
  ["("] = 1,
  ["["] = 1,
  ["{"] = 1,
  ["do"] = 1,
  ["function"] = 1,
  ["if"] = 1,
  ["repeat"] = 1,
  [")"] = -1,
  ["]"] = -1,
  ["}"] = -1,
  ["end"] = -1,
  ["until"] = -1,
}

---@class repl.Nesting
---@field depth integer the number of open brackets and blocks
---@field closer? string what ends the open string or long comment
---@field function_depth? integer the depth outside the outermost open function
---@field last? string the last word, bracket, quote or semicolon
---@field affects_later? boolean true after a local variable, label or `return` of the script itself

---Returns the position after the end of the open string or comment, or nil if the line lacks it.
---@param line string
---@param at integer
---@param closer string
---@return integer?
local function after_closer(line, at, closer)
  if #closer > 1 then
    local found = line:find(closer, at, true)
    return found and found + #closer
  end

  local found = line:find("[\\" .. closer .. "]", at)
  while found and line:sub(found, found) == "\\" do
    found = line:find("[\\" .. closer .. "]", found + 2)
  end
  return found and found + 1
end

---Follows one more line of Lua, and returns true if something is open after it.
---@param nesting repl.Nesting
---@param line string
---@return boolean
local function is_open_after(nesting, line)
  local at = 1 ---@type integer?
  while at do
    if nesting.closer then
      at = after_closer(line, at, nesting.closer)
      if not at then return #nesting.closer > 1 end -- The reader rejects an open quote.
      nesting.closer = nil
    end

    at = line:find("[%w_\"'%-(){}%[%]:;]", at)
    if not at then break end
    local long, level = line:match("^(%-?%-?%[(=*)%[)", at)
    local token = long or line:match("^[%w_]+", at) or line:sub(at, at)
    if not long and line:sub(at, at + 1) == "--" then break end

    nesting.closer = long and "]" .. level .. "]" or token:match "^[\"']"
    if token == "function" then
      nesting.function_depth = nesting.function_depth or nesting.depth
    end
    if not token:find "^%-%-" then nesting.last = token end
    nesting.affects_later = nesting.affects_later
      or nesting.depth == 0 and (token == "local" or line:sub(at, at + 1) == "::")
      or token == "return" and not nesting.function_depth
    nesting.depth, at = nesting.depth + (NESTING[token] or 0), at + #token
    if nesting.depth == nesting.function_depth then nesting.function_depth = nil end
  end
  return nesting.depth > 0
end

---Returns a function that takes each further line of an input, and returns true if the input cannot
---end with that line.
---@param lines string[] the beginning of the input
---@return fun(line: string): boolean
local function follow(lines)
  local text = table.concat(lines, "\n")
  if sql.is_select(text) then
    return function(line) return not line:find ";" and not line:find "%*/" end
  end

  local nesting = { depth = reader.transaction(text) and 1 or 0 }
  for _, line in ipairs(lines) do
    is_open_after(nesting, line)
  end
  return function(line) return is_open_after(nesting, line) end
end

---@param text string
---@return repl.Nesting
local function scan(text)
  local nesting = { depth = 0 }
  for line in text:gmatch "[^\n]+" do
    is_open_after(nesting, line)
  end
  return nesting
end

---Returns true if the text's last token is this one. Most texts do not contain it at all.
---@param text string
---@param token string
---@return boolean
local function ends_with(text, token)
  return text:find(token, 1, true) ~= nil and scan(text).last == token
end

---Returns true if the following inputs belong to the same chunk as this one, because it declares a
---local variable or a label, jumps to a later one, or may return.
---@param text string
---@return boolean
function M.affects_later(text)
  local has_keyword = text:find "local"
    or text:find "return"
    or text:find "goto"
    or text:find "::"
  if not has_keyword or reader.kind(text) ~= "statements" then return false end
  return scan(text).affects_later or not load(text)
end

-- ---- sources ----

---@class repl.Source
---@field read fun(seconds: number): string|false|nil returns the next line, false if none has
---  arrived in time, and nil at the end
---@field file? string the path, unless the source is a pipe

---@param text string
---@param file? string
---@return repl.Source
function M.of_text(text, file)
  local next_line = text:gsub("[^\n]$", "%0\n"):gmatch "([^\n]*)\n"
  return { read = function() return next_line() end, file = file }
end

---Raises an error if the file cannot be read.
---@param path string
---@return repl.Source
function M.of_file(path)
  local file <close>, why = io.open(path, "rb")
  if not file then usage("%s", why) end
  local text, read_error = assert(file):read "a"
  if not text then usage("%s: %s", path, read_error) end
  return M.of_text(text, path)
end

---Reads standard input without a buffer of the C library, which would hide what has arrived.
---@return repl.Source
function M.of_stdin()
  local parts, rest, has_ended = {}, "", false
  local function read(seconds)
    while not has_ended and not rest:find "\n" do
      local bytes, why = tty.keys(seconds)
      if not bytes and why ~= "ended" then return false end
      parts[#parts + 1], rest, has_ended = rest, bytes or "", not bytes
    end
    local last, after = rest:match "^([^\n]*)\n?(.*)"
    local line = table.concat(parts) .. last
    local is_over = has_ended and line == ""
    parts, rest = {}, after
    return not is_over and line or nil
  end
  return { read = read }
end

-- ---- inputs ----

---@class repl.Input
---@field text string
---@field line? integer the number of its first line in a script
---@field file? string the path of that script

---Returns the text from its first token on, "" if it has none, or nil if it ends within a comment.
---@param text string
---@return string?
local function from_first_token(text)
  local level, rest = text:match "^%s*%-%-%[(=*)%[(.*)"
  if level then
    rest = rest:match("%]" .. level .. "%](.*)")
    return rest and from_first_token(rest)
  end
  rest = text:match "^%s*%-%-[^\n]*(.*)"
  return rest and from_first_token(rest) or text:match "^%s*(.*)"
end

---Returns true if Lua reads `code` as a part of the last statement of `text`.
---@param text string
---@param code string  a line from its first token on
---@return boolean
local function continues(text, code)
  local word = code:match "^[%w_]+"
  if word and word ~= "and" and word ~= "or" or code:find "^;" or code:find "^::" then
    return false
  end
  if ends_with(text, ";") or code:find "^[.:]exit%s*$" or code:find "^[.:]quit%s*$" then
    return false
  end
  return reader.lua_state(text .. "\n" .. code) ~= nil
end

---Returns an iterator of the inputs, and of whether more code has already arrived. An unfinished
---input is returned when the lines end. Raises an error if a line continues a returned input.
---@param source repl.Source
---@return fun(): repl.Input?, boolean?
function M.inputs(source)
  local arrived, taken, count = {}, 0, 0 -- the lines by their numbers
  local unconfirmed -- the last input, if it was returned before the next token had arrived

  local function peek(number, seconds)
    while count < number do
      local line = source.read(seconds)
      if not line and (line == nil or seconds < FOREVER_S) then return nil end
      if line then
        count = count + 1
        format.require_utf8(line, source.file, count)
        arrived[count] = (count == 1 and format.without_header(line) or line):gsub("\r$", "")
      end
    end
    return arrived[number]
  end

  -- Returns the next line that has code, from its first token on, and its number.
  local function next_code(seconds)
    local number, comment = taken, ""
    while peek(number + 1, seconds) do
      number = number + 1
      comment = comment .. arrived[number] .. "\n"
      local code = from_first_token(comment)
      if code and code ~= "" then return code:sub(1, -2), number end
      if code then comment = "" end
    end
  end

  return function()
    if unconfirmed then
      local code, number = next_code(FOREVER_S)
      if code and continues(unconfirmed, code) then
        local text = "line %d continues a statement that has already run, because the pipe had "
          .. "paused: end each statement with a semicolon, or use `moonclave repl -f FILE`"
        usage(text, number)
      end
      unconfirmed = nil
    end

    local lines, first, is_open, last = {}, taken + 1, nil, 0
    while peek(taken + 1, FOREVER_S) do
      taken = taken + 1
      lines[#lines + 1], arrived[taken] = arrived[taken], nil
      local may_end = not (is_open and is_open(lines[#lines])) and taken >= last
      local text = may_end and table.concat(lines, "\n") or ""
      local is_finished = may_end and reader.finished(text, true)
      if is_finished and ends_with(text, "return") and reader.kind(text) == "result" then
        last = math.maxinteger -- To Lua, all that follows is the value to return.
      elseif is_finished then
        local input = { text = text, line = first, file = source.file }
        if from_first_token(text) == "" then return input, true end

        local code, number = next_code(0)
        if not code and reader.kind(text) == "statements" then
          code, number = next_code(CONTINUATION_S)
        end
        unconfirmed = not code and text or nil
        if not (code and continues(text, code)) then return input, code ~= nil end
        last = number
      end
      if #lines == SHORT_LINES then is_open = follow(lines) end
    end
    return lines[1] and { text = table.concat(lines, "\n"), line = first, file = source.file },
      false
  end
end

return M
