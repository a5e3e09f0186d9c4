-- Makes the help texts from the commands' tables: the overview, the help of a command or group, and
-- the settings.
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.command"
local flags = require "moonclave.cli.shell.flags"
local guide = require "moonclave.cli.docs.guide"
local settings = require "moonclave.cli.command.help.settings"
local text = require "moonclave.cli.docs.text"

local M = {}

local WIDTH = 120
local FLAG_COLUMN = 28 -- the description of a flag begins in this column
local FOUND_MAX = 10

M.EXIT_CODES = {
  { 0, "success" },
  { 1, "failed; the last line says why" },
  { 2, "wrong usage" },
  {
    70,
    "damaged data or an internal error; a node stops, so that it gives no wrong answers",
  },
  { 74, "a file could not be read or written, or the disk failed" },
}

-- Returns the topics of the guide as `help` takes them. A topic that is named like a command, or
-- like `help settings`, has the prefix "guide/".
function M.topic_names()
  local names = {}
  for i, topic in ipairs(guide.topics()) do
    local is_taken = commands.load(topic.name) or topic.name == "settings"
    names[i] = (is_taken and "guide/" or "") .. topic.name
  end
  return names
end

-- Returns the list of the guide's topics with their titles, at most `width` columns wide.
function M.topics(width)
  local head = "The guide: `%s help TOPIC` shows a topic, TOPIC/SECTION a section, and other words "
    .. "search it. The first four pages have all that you need for a service with SQL tables, "
    .. "routes, a workflow and backups. The others are for looking things up."
  local lines = { text.entry("", head:format(arg[0]), width) }
  local names, part = M.topic_names(), nil
  for i, topic in ipairs(guide.topics()) do
    if topic.part ~= part then
      part = topic.part
      lines[#lines + 1] = "\n" .. part
    end
    lines[#lines + 1] = text.entry(("  %-19s"):format(names[i]), topic.title, width)
  end
  return table.concat(lines, "\n")
end

-- Searches the guide and the help of the commands. Returns the best section followed by a list of
-- all matches, or nil. how(name) returns the text that a user types to see a section or a command.
-- With `has_setting`, the caller shows the setting of that name, so its row is not repeated.
function M.search(words, width, colours, how, has_setting)
  local search = require "moonclave.cli.docs.search"
  local found, lines, names = search.find(words), {}, {}
  if has_setting and found[1] and found[1]:find "^settings/" then table.remove(found, 1) end
  if found[1] then
    lines = {
      text.render(search.blocks(found[1], words), width, colours),
      "\nThis section, and others that match:",
    }
  end
  for i = 1, math.min(#found, FOUND_MAX) do
    lines[#lines + 1] = "  " .. how(found[i])
  end

  for _, name in ipairs(commands.names()) do
    if #names < FOUND_MAX and search.has_words(M.command(name), words) then
      names[#names + 1] = "  " .. how(name)
    end
  end
  if names[1] then
    lines[#lines + 1] = (lines[1] and "\n" or "") .. "Commands whose help has these words:"
  end

  return lines[1] and table.concat(collections.append(lines, names), "\n")
end

local function add_commands(lines, heading, names, prefix)
  lines[#lines + 1] = ("\n%s:"):format(heading)
  for _, name in ipairs(names) do
    lines[#lines + 1] = ("  %-10s  %s"):format(name, commands.load(prefix .. name).summary)
  end
end

local function add_flags(lines, heading, rows)
  lines[#lines + 1] = ("\n%s:"):format(heading)
  for _, row in ipairs(rows) do
    if not row.hidden then
      local head = "  --" .. row[1]:gsub("_", "-") .. (row.value and " " .. row.value or "")
      if #head > FLAG_COLUMN - 2 then
        lines[#lines + 1], head = head, ""
      end
      lines[#lines + 1] =
        text.entry(head .. (" "):rep(FLAG_COLUMN - #head), flags.describe(row), WIDTH)
    end
  end
end

-- Returns the text of `moonclave help`.
function M.overview()
  local lines =
    { "moonclave: a replicated state machine in Lua\n\nusage: moonclave COMMAND [flags]" }
  for _, section in ipairs(commands.sections()) do
    add_commands(lines, section.heading, section, "")
  end
  lines[#lines + 1] = ([[

`%s help COMMAND` explains a command, and `help settings` lists the settings of a node.
`help guide` lists the pages of the guide. If you are new, start with `help tutorial`.]]):format(
    arg[0]
  )
  lines[#lines + 1] = "\nExit codes:"
  for _, exit in ipairs(M.EXIT_CODES) do
    lines[#lines + 1] = ("  %-2d  %s"):format(exit[1], exit[2])
  end
  return table.concat(lines, "\n")
end

-- Returns the help of the command or group with that full name.
function M.command(name)
  local command = commands.load(name)
  local lines = {
    ("usage: moonclave %s%s\n"):format(
      name,
      command.usage ~= "" and " " .. command.usage or ""
    ),
    (command.help:gsub("\n$", "")),
  }

  local topic = command.topic or name
  if guide.has_topic(topic) then
    lines[#lines + 1] = ("\nThe guide has more: `moonclave help guide/%s`."):format(topic)
  end

  if command.subcommands then
    add_commands(lines, "Commands", command.subcommands, name .. " ")
    lines[#lines + 1] = ("\n`%s help %s COMMAND` explains a command."):format(arg[0], name)
  end

  if command.flags and command.flags[1] then add_flags(lines, "Flags", command.flags) end
  if command.settings then
    lines[#lines + 1] = string.format(
      "\nEach setting of a node is a flag, too: `%s help settings` lists them.",
      arg[0]
    )
  end
  return table.concat(lines, "\n")
end

-- Returns the description of one setting, or nil if there is no such setting.
function M.setting(name)
  local section, lines = settings.section_of(name), {}
  if not section then return nil end
  add_flags(lines, section.heading, section)
  return (table.concat(lines, "\n"):gsub("^\n", ""))
end

-- Returns the text of `moonclave help settings`.
function M.settings()
  local lines = { (settings.INTRODUCTION:gsub("\n$", "")) }
  for _, section in ipairs(settings.sections()) do
    add_flags(lines, section.heading, section)
  end
  return table.concat(lines, "\n")
end

return M
