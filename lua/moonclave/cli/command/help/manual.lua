-- Creates manual pages in man(7) from the commands' tables. Lines of the help that begin with two
-- spaces are examples, and are not filled. The pages have no date, so that the same version always
-- gives the same bytes.
local channel = require "moonclave.channel"
local commands = require "moonclave.cli.command"
local flags = require "moonclave.cli.shell.flags"
local guide = require "moonclave.cli.docs.guide"
local help = require "moonclave.cli.command.help.text"
local markdown = require "moonclave.cli.docs.markdown"
local settings = require "moonclave.cli.command.help.settings"

local M = {}

local ESCAPES = {
  ["\\"] = "\\e",
  ["-"] = "\\-",
  ["`"] = "\\(ga",
  ["'"] = "\\(aq",
  ["^"] = "\\(ha",
  ["~"] = "\\(ti",
}

-- Escapes a line, so that it is printed as it is, and dashes can be copied into a shell.
local function text(line)
  return (line:find "^[.']" and "\\&" or "") .. line:gsub("[\\%-`'^~]", ESCAPES)
end

local function dashed(name) return (name:gsub("[-_]", "\\-")) end

-- The page of "member add" is named moonclave-member-add.
local function page_name(name) return "moonclave-" .. name:gsub(" ", "-") end

local function head(name, summary, section)
  return ([[
.\" Made by `moonclave help --man`.
.TH %s %d "" "moonclave %s" "Moonclave"
.SH NAME
%s \- %s
.SH %s]]):format(
    name:upper(),
    section or 1,
    channel.version,
    dashed(name),
    text(summary),
    section and "DESCRIPTION" or "SYNOPSIS"
  )
end

local function add_exits(lines)
  lines[#lines + 1] = '.SH "EXIT STATUS"'
  for _, exit in ipairs(help.EXIT_CODES) do
    lines[#lines + 1] = (".TP\n.B %d\n%s"):format(exit[1], exit[2])
  end
end

local function add_flags(lines, rows)
  for _, row in ipairs(rows) do
    if not row.hidden then
      local value = row.value and " \\fI" .. text(row.value) .. "\\fR" or ""
      lines[#lines + 1] = ".TP\n.B \\-\\-" .. dashed(row[1]) .. value
      lines[#lines + 1] = text(flags.describe(row))
    end
  end
end

local function add_commands(lines, names, prefix)
  for _, name in ipairs(names) do
    local summary = commands.load(prefix .. name).summary
    lines[#lines + 1] = (".TP\n.BR %s (1)\n%s"):format(
      dashed(page_name(prefix .. name)),
      text(summary)
    )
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
  local lines = {
    head("moonclave", "a replicated state machine in Lua"),
    [[
.B moonclave
.I COMMAND
.RI [ flags ]
.SH DESCRIPTION
Moonclave makes an ordinary Lua module a linearizable service that survives the loss of machines:
it runs the Raft protocol, keeps its log in SQLite and a journal, and loads the replicated state machine and the
API for clients from Lua scripts.
.SH COMMANDS]],
  }

  for _, section in ipairs(commands.sections()) do
    lines[#lines + 1] = ".SS " .. section.heading
    add_commands(lines, section, "")
  end

  lines[#lines + 1] = ".SH GUIDE\n.TP\n.BR moonclave\\-settings (7)\nThe settings of a node."
  for _, topic in ipairs(guide.topics()) do
    lines[#lines + 1] = (".TP\n.BR moonclave\\-%s (7)\n%s"):format(
      topic.name,
      text(topic.title)
    )
  end

  add_exits(lines)
  lines[#lines + 1] = [[
.SH ENVIRONMENT
.TP
.B MOONCLAVE_SECRET_FILE
the file with the cluster's secret, unless a flag or a config file names one.
.TP
.B MOONCLAVE_TOKEN
a token with which commands connect; it takes precedence over MOONCLAVE_SECRET_FILE.
.TP
.B MOONCLAVE_INSECURE
if 1, a node that listens only on loopback addresses may start without a secret.
.TP
.B MOONCLAVE_TEMPORARY_DATA
if set, a data folder on tmpfs or on a container's overlay draws no warning.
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

-- Returns the page of the command or group with that full name. Without a name, returns the page of
-- the program.
function M.page(name)
  if not name then return program_page() end

  local command = commands.load(name)
  local lines = {
    head(page_name(name), command.summary),
    ".B moonclave " .. dashed(name),
    text(command.usage),
    ".SH DESCRIPTION",
  }
  add_help(lines, command.help)

  if command.subcommands then
    lines[#lines + 1] = ".SH COMMANDS"
    add_commands(lines, command.subcommands, name .. " ")
  end
  if command.flags and command.flags[1] then
    lines[#lines + 1] = ".SH OPTIONS"
    add_flags(lines, command.flags)
  end
  if command.settings then
    lines[#lines + 1] =
      ".SH SETTINGS\nEach setting is an option as well; see\n.BR moonclave\\-settings (7)."
  end

  add_exits(lines)
  lines[#lines + 1] = ".SH SEE ALSO\n.BR moonclave (1)"
  return table.concat(lines, "\n")
end

-- Returns the page of the settings, for section 7.
function M.settings()
  local lines = { head("moonclave-settings", "the settings of a node", 7) }
  add_help(lines, settings.INTRODUCTION)
  for _, section in ipairs(settings.sections()) do
    lines[#lines + 1] = ".SS " .. section.heading
    add_flags(lines, section)
  end
  lines[#lines + 1] = ".SH SEE ALSO\n.BR moonclave (1)"
  return table.concat(lines, "\n")
end

-- ---- the guide ----

local function bold(inner) return "\\fB" .. inner .. "\\fR" end
local STYLE = {
  text = text,
  strong = bold,
  code = function(code) return bold(text(code)) end,
  link = require "moonclave.cli.docs.text".link,
}

-- A row of a table becomes a tagged paragraph, which fits any width.
local function add_row(lines, row, names)
  lines[#lines + 1] = ".TP\n\\&" .. markdown.inline(row[1], STYLE)
  local cells = {}
  for i = 2, #row do
    local label = #row > 2 and names[i][1] and markdown.inline(names[i], STYLE) .. ": " or ""
    if row[i][1] then cells[#cells + 1] = label .. markdown.inline(row[i], STYLE) end
  end
  lines[#lines + 1] = table.concat(cells, "\n.br\n")
end

local function add_blocks(lines, blocks)
  for i, block in ipairs(blocks) do
    local kind = block.kind
    local follows = i > 1 and not blocks[i - 1].level
    if follows and (kind == "paragraph" or block.text) then lines[#lines + 1] = ".PP" end
    if block.level then lines[#lines + 1] = block.level == 2 and ".SH" or ".SS" end
    if block.level or kind == "paragraph" then
      lines[#lines + 1] = markdown.inline(block, STYLE)
    end

    if block.text then add_help(lines, (block.text:gsub("[^\n]+", "  %0"))) end
    if kind == "block_quote" then add_blocks(lines, block) end

    for n = 2, kind == "table" and #block or 0 do
      add_row(lines, block[n], block[1])
    end
    for n, item in ipairs(kind == "list" and block or {}) do
      lines[#lines + 1] = (".IP %s 3"):format(
        block.start and block.start + n - 1 .. "." or "\\(bu"
      )
      add_blocks(lines, item)
    end
  end
end

-- Returns the page of a topic, for section 7, or nil if there is no such topic.
function M.topic(name)
  local blocks = guide.blocks(name)
  if not blocks then return nil end
  local lines = {
    head("moonclave-" .. name:gsub("^guide/", ""), markdown.plain(table.remove(blocks, 1)), 7),
  }
  add_blocks(lines, blocks)
  lines[#lines + 1] = ".SH SEE ALSO\n.BR moonclave (1)"
  return table.concat(lines, "\n")
end

return M
