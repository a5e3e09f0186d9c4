-- Joins the lines of a pipe into inputs. reader.finished compiles all lines of an input, so asking
-- it after each line would take quadratic time. In a long input, it is therefore not asked while a
-- bracket, a block or an SQL statement is still open.
local reader = require "moonclave.cli.repl.reader"
local sql = require "moonclave.cli.repl.sql"

local M = {}

-- Up to this many lines, every line is checked, so that a syntax error is reported at once.
local SHORT_LINES = 20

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

    at = line:find("[%w_\"'%-(){}%[%]]", at)
    if not at then break end
    local long, level = line:match("^(%-?%-?%[(=*)%[)", at)
    local token = long or line:match("^[%w_]+", at) or line:sub(at, at)
    if not long and line:sub(at, at + 1) == "--" then break end

    nesting.closer = long and "]" .. level .. "]" or token:match "^[\"']"
    nesting.depth, at = nesting.depth + (NESTING[token] or 0), at + #token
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

---Returns an iterator of the inputs. It returns each as soon as its last line has arrived, and an
---unfinished one when the lines end.
---@param next_line fun(): string?
---@return fun(): string?
function M.inputs(next_line)
  return function()
    local lines, is_open = {}, nil
    for line in next_line do
      lines[#lines + 1] = line
      if not (is_open and is_open(line)) then
        local text = table.concat(lines, "\n")
        if reader.finished(text, true) then return text end
      end
      if #lines == SHORT_LINES then is_open = follow(lines) end
    end

    next_line = function() end -- A terminal could deliver more lines after its end of file.
    return lines[1] and table.concat(lines, "\n")
  end
end

return M
