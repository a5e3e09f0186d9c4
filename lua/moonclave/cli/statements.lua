-- Normalizes SQL, splits it into statements, and reads those of `moonclave sql` from its argument
-- or from stdin.
local flags = require "moonclave.cli.shell.flags"
local tokens_of = require "moonclave.sandbox.sql_tokens"
local tty = require "moonclave.tty"

local M = {}

local SILENCE_S = 1
local BYTES_MAX = 16 << 20

-- Maps the beginning of each kind of quote and comment to its end.
local CLOSERS =
  { ["'"] = "'", ['"'] = '"', ["`"] = "`", ["["] = "]", ["--"] = "\n", ["/*"] = "*/" }

---Returns a statement in a form that patterns can search: its tokens in lower case, with a space
---between them, except in `table.column`. Strings are empty, and names have no quotes.
---@param statement string
---@return string
function M.normalized(statement)
  local words = {}
  for i, token in ipairs(tokens_of(statement)) do
    local word = token.kind == "name" and token.text:gsub("[^%w_]", "_") or token.source
    words[i] = token.kind == "w" and "''" or word:lower()
  end
  local text = table.concat(words, " "):gsub("' '", "") -- 'it''s' is two tokens
  return (text:gsub("(%f[%w_][%a_][%w_]*) %. %f[%a_*?]", "%1."))
end

---Returns the set of a statement's words and quoted names, in lower case, and that of the names of
---its parameters. Strings and comments have none.
---@param statement string
---@return table<string, true> words
---@return table<string, true> parameters
function M.names(statement)
  local words, parameters = {}, {}
  for _, token in ipairs(tokens_of(statement)) do
    if token.kind == "P" then
      parameters[token.text:sub(2)] = true
    elseif token.text then
      words[token.text:lower()] = true
    end
  end
  return words, parameters
end

---Returns the statements of an input, and whether the last one ends with a semicolon. They must
---keep their spaces and comments, which tokens lack, so this function skips the quotes by itself.
---@param text string
---@return string[]
---@return boolean
function M.split(text)
  local list, first, is_ended = {}, nil, false
  local at = text:find "%S"
  while at do
    local opener = CLOSERS[text:sub(at, at + 1)] and text:sub(at, at + 1) or text:sub(at, at)
    if opener == ";" then
      list[#list + 1], first, is_ended = first and text:sub(first, at - 1), nil, true
    elseif #opener == 1 then
      first, is_ended = first or at, false
    end
    local _, last = text:find(CLOSERS[opener] or "", at + #opener, true)
    if not last and opener == "/*" then is_ended = false end
    at = last and text:find(first and "[-/;'\"`[]" or "%S", last + 1)
  end
  list[#list + 1] = first and text:sub(first)
  return list, is_ended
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
