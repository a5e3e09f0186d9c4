-- Reads the statements of `moonclave sql` from its argument or from standard input.
local flags = require "moonclave.cli.shell.flags"
local tty = require "moonclave.tty"

local M = {}

local SILENCE_S = 1
local BYTES_MAX = 16 << 20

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
  local text = argument == "-" and read_stdin() or argument or read_if_redirected()
  if not text then return nil end

  if text:find "\0" or not utf8.len(text) then
    flags.usage "the statement is not UTF-8 text: save the file as UTF-8"
  end
  if text ~= argument then text = text:gsub("\r\n", "\n") end
  text = text:gsub("^\u{FEFF}", "")
  local list = require "moonclave.cli.repl.sql".statements(text)
  if not list[1] then flags.usage "the statement is empty" end
  return list
end

return M
