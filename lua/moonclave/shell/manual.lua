-- Creates manual pages in man(7) from the commands' tables. Lines of the help that begin with two blanks are examples,
-- and are not filled. The pages have no date, so that the same version always gives the same bytes.
local channel = require "moonclave.channel"
local commands = require "moonclave.shell.commands"
local help = require "moonclave.shell.help"

local M = {}

local ESCAPES = { ["\\"] = "\\e", ["-"] = "\\-", ["`"] = "\\(ga", ["'"] = "\\(aq", ["^"] = "\\(ha", ["~"] = "\\(ti" }

-- Escapes a line, so that it is printed as it is, and dashes can be copied into a shell.
local function text(line) return (line:find "^[.']" and "\\&" or "") .. line:gsub("[\\%-`'^~]", ESCAPES) end

local function dashed(name) return (name:gsub("[-_]", "\\-")) end

local function head(name, summary)
  return ([[
.\" Made from the program's table of commands by `moonclave help --man`.
.TH %s 1 "" "moonclave %s" "Moonclave"
.SH NAME
%s \- %s
.SH SYNOPSIS]]):format(name:upper(), channel.version, dashed(name), text(summary))
end

local function add_exits(lines)
  lines[#lines + 1] = '.SH "EXIT STATUS"'
  for _, exit in ipairs(help.exits) do lines[#lines + 1] = (".TP\n.B %d\n%s"):format(exit[1], exit[2]) end
end

local function add_flags(lines, rows)
  for _, row in ipairs(rows) do
    if not row.hidden then
      local value = row.value and " \\fI" .. text(row.value) .. "\\fR" or ""
      lines[#lines + 1] = ".TP\n.B \\-\\-" .. dashed(row[1]) .. value
      lines[#lines + 1] = text(row[2])
    end
  end
end

local function add_help(lines, whole)
  local example, apart = false, false
  for line in whole:gmatch "([^\n]*)\n" do
    local indented = line:match "^  (.+)$"
    if line == "" then
      apart = true
    else
      if example and not indented then lines[#lines + 1] = ".EE\n.RE" end
      if apart then lines[#lines + 1] = example and indented and "\\&" or ".PP" end
      if indented and not example then lines[#lines + 1] = ".RS\n.EX" end
      example, apart = indented, false
      lines[#lines + 1] = text(indented or line)
    end
  end
  if example then lines[#lines + 1] = ".EE\n.RE" end
end

local function program_page()
  local lines = { head("moonclave", "a replicated state machine in Lua"), [[
.B moonclave
.I COMMAND
.RI [ flags ]
.SH DESCRIPTION
Moonclave makes an ordinary Lua module a linearizable service that survives the loss of machines:
it runs the Raft protocol, keeps its log in SQLite and a journal, and loads the replicated state machine and the
API for clients from Lua scripts.
.SH COMMANDS]] }
  for _, name in ipairs(commands.names()) do
    lines[#lines + 1] = (".TP\n.BR moonclave\\-%s (1)\n%s"):format(dashed(name), text(commands.load(name).summary))
  end
  add_exits(lines)
  lines[#lines + 1] = [[
.SH ENVIRONMENT
.TP
.B NO_COLOR
if set and not empty, turns colours off. They are also off if the output is not a
terminal.
.TP
.B TMPDIR
where temporary folders are created (/tmp).
.TP
.BR LUA_PATH ,\  LUA_CPATH
where Lua looks for modules after the program's own; see
.BR moonclave\-env (1).]]
  return table.concat(lines, "\n")
end

-- The page of a command; without a name, the program's.
function M.page(name)
  if not name then return program_page() end
  local command = commands.load(name)
  local lines = { head("moonclave-" .. name, command.summary), ".B moonclave " .. dashed(name), text(command.usage),
    ".SH DESCRIPTION" }
  add_help(lines, command.help)
  if command.flags and command.flags[1] then
    lines[#lines + 1] = ".SH OPTIONS"
    add_flags(lines, command.flags)
  end
  if command.settings then
    lines[#lines + 1] = ".SH SETTINGS\nEach setting is an option as well. Its default and unit are in brackets."
    local rows = help.settings(false)
    for _, row in ipairs(rows) do row.value = "N" end
    add_flags(lines, rows)
  end
  add_exits(lines)
  lines[#lines + 1] = ".SH SEE ALSO\n.BR moonclave (1)"
  return table.concat(lines, "\n")
end

return M
