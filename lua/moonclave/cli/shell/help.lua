-- The help texts, made from the commands' tables: the list of commands, and the help of each.
local commands = require "moonclave.cli.shell.commands"
local program = require "moonclave.program"

local M = {}

local COLUMN = 28

-- Exit codes.
M.exits = {
  { 0, "done" },
  { 1, "failed; the last line says why" },
  { 2, "wrong usage" },
  { 70, "damaged data or an internal error: the node stopped to keep its promises" },
  { 74, "the disk failed" },
}

-- The topics of the guide, as `help` takes them.
function M.topic_names()
  local names = {}
  for i, topic in ipairs(require "moonclave.cli.docs.guide".topics()) do
    names[i] = (commands.load(topic.name) and "guide/" or "") .. topic.name
  end
  return names
end

function M.topics(width)
  local lines = { ("The guide: `%s help TOPIC` shows a topic, and other words search it."):format(arg[0]) }
  local names = M.topic_names()
  for i, topic in ipairs(require "moonclave.cli.docs.guide".topics()) do
    lines[i + 1] = require "moonclave.cli.docs.text".entry(("  %-14s"):format(names[i]), topic.summary, width)
  end
  return table.concat(lines, "\n")
end

function M.list()
  local widest, lines = 0, { "moonclave: a replicated state machine in Lua\n\nusage: moonclave COMMAND [flags]\n" }
  for _, name in ipairs(commands.names()) do widest = math.max(widest, #name) end
  local row = "  %-" .. widest .. "s  %s"
  for _, name in ipairs(commands.names()) do lines[#lines + 1] = row:format(name, commands.load(name).summary) end
  lines[#lines + 1] = ("\n`%s help COMMAND` explains a command. Exit codes:"):format(arg[0])
  for _, exit in ipairs(M.exits) do lines[#lines + 1] = row:format(exit[1], exit[2]) end
  lines[#lines + 1] = "\n" .. M.topics(100)
  return table.concat(lines, "\n")
end

local function flag(name, value, help)
  local head = "  --" .. name:gsub("_", "-") .. (value and " " .. value or "")
  local gap = #head > COLUMN - 2 and "\n" .. (" "):rep(COLUMN) or (" "):rep(COLUMN - #head)
  return head .. gap .. help
end

-- The settings as flags: { name, help with default and unit }. `written`: the default with a unit, as in 64MiB.
function M.settings(written)
  local rows = {}
  for i, row in ipairs(program.settings()) do
    rows[i] = { row.name, ("%s (%s; %s)"):format(row.help, written and row.text or row.initial, row.unit) }
  end
  return rows
end

function M.command(name)
  local command = commands.load(name)
  local lines = { ("usage: moonclave %s%s\n"):format(name, command.usage ~= "" and " " .. command.usage or ""),
    (command.help:gsub("\n$", "")) }
  if require "moonclave.library".read("moonclave/guide/" .. name .. ".md") then
    lines[#lines + 1] = ("\nThe guide has more: `moonclave help guide/%s`."):format(name)
  end
  for i, row in ipairs(command.flags or {}) do
    if i == 1 then lines[#lines + 1] = "\nFlags:" end
    if not row.hidden then lines[#lines + 1] = flag(row[1], row.value, row[2]) end
  end
  if command.settings then
    lines[#lines + 1] =
      "\nSettings, which are flags too (default; unit), as in --waiting-bytes-max 64MiB or --http-idle-ms 30s:"
    for _, row in ipairs(M.settings(true)) do lines[#lines + 1] = flag(row[1], "N", row[2]) end
  end
  return table.concat(lines, "\n")
end

return M
