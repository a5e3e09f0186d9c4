-- The page on the settings, with the sections and descriptions of `moonclave help settings`.
local c_docs = require "support.source.c_docs"
local markdown = require "scripts.docs.support.markdown"
local program = require "moonclave.program"
local settings = require "moonclave.cli.command.help.settings"

local INTRODUCTION = [[
# Settings

This page is generated from the program's table of settings. Each setting is a key in a
[config file](capacity.md#config-files), and a flag of `moonclave start` and `moonclave dev` with `-`
in place of `_`. A value is a whole number, or has a unit: `B`, `KiB`, `MiB`, `GiB`, `TiB`, `ms`, `s`,
`min`, `h` or `d`. [Change a setting](capacity.md#change-a-setting) explains the two scopes, and the
experimental settings.]]

local MEMORY = [[
## Defaults that depend on memory

With little memory, these settings have lower defaults, and `moonclave config` shows the values in
effect. A node chooses its own at each start. A new cluster chooses the others once, for its smallest
node, as it does [`state_bytes_max`](capacity.md#plan-memory).]]

local function add_section(blocks, section)
  local rows = {}
  for _, flag in ipairs(section) do
    local row = flag.setting
    local text = row.help:gsub("^%l", string.upper) .. "."
    table.insert(rows, { "`" .. row.name .. "`", row.text, row.scope, text })
  end
  table.insert(blocks, "## " .. section.heading)
  table.insert(blocks, markdown.table({ "Setting", "Default", "Scope", "Description" }, rows))
end

local function number(expression)
  return load("return " .. expression, "=settings.c", "t", { MIB = 1 << 20 })()
end

local function fractions()
  local rows = {}
  local pattern = "{SETTING_INDEX_([%l_]+), ([^,]+), [^,]+, ([^}]+)}"
  for _, row in ipairs(c_docs.rows("src/base/settings/settings.c", pattern)) do
    local name, divisor, min = row[1], number(row[2]), number(row[3])
    local setting = settings.section_of(name)[1].setting
    local part = setting.unit == "bytes" and "1/" .. divisor
      or ("One for each %d KiB"):format(divisor // 1024)
    local range = ("%s to %s"):format(program.format(name, min), setting.text)
    table.insert(rows, { "`" .. name .. "`", setting.scope, part, range })
  end
  return markdown.table(
    { "Setting", "Scope", "Part of the memory", "Range of the default" },
    rows
  )
end

---@return string
return function()
  local blocks = { INTRODUCTION }
  for _, section in ipairs(settings.sections()) do
    add_section(blocks, section)
  end
  table.insert(blocks, MEMORY)
  table.insert(blocks, fractions())
  return markdown.page(blocks)
end
