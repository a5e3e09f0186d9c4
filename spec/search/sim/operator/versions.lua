-- Random versions of the app in fsm.lua. A version is
--
--   { number, items?, parts?, ring?, tally?, mistake? }
--
-- `items` and `parts` describe SQL tables, `ring` is a command for timers, and `tally` a module.
local shell = require "support.shell"

local M = {}

local FSM = shell.read "spec/search/sim/operator/fsm.lua"

local COLUMN, OPTIONAL = { true, "renamed" }, { false, true, "renamed" }
local CHOICES = {
  { "renamed", { false, true } },
  { "email", COLUMN },
  { "euros", COLUMN },
  { "note", OPTIONAL },
  { "size", OPTIONAL },
  { "cents", OPTIONAL },
  { "search", { false, true } },
  { "unique", { false, "exact", "exact", "ignore_case", "ignore_case" } },
  { "item", OPTIONAL, only = "parts" },
  { "reference", { false, "reject", "cascade" }, only = "parts" },
}

local function changed_table(random, own, was)
  local has = {}
  for _, choice in ipairs(CHOICES) do
    local name = choice[1]
    if (choice.only or own) == own then
      has[name] = was and was[name]
      if not was or random:boolean(0.3) then has[name] = random:choice(choice[2]) end
    end
  end
  return has
end

-- Returns a version that differs from `was` in some of its declarations.
function M.after(random, was, number)
  local version = { number = number, mistake = was.mistake }
  version.ring, version.tally = random:boolean(0.7), random:boolean(0.7)
  for _, own in ipairs { "items", "parts" } do
    version[own] = random:boolean(0.85) and changed_table(random, own, was[own])
  end
  if version.parts and not (version.items and version.parts.item) then
    version.parts.reference = false
  end
  return version
end

-- Returns the version that declares all data under its first names, and has no rules.
function M.complete(number)
  local version = { number = number, ring = true, tally = true }
  for _, own in ipairs { "items", "parts" } do
    version[own] = { email = true, euros = true, note = true, size = true, cents = true }
  end
  version.parts.item = true
  return version
end

local function source_of(value)
  if type(value) ~= "table" then return ("%q"):format(value) end
  local fields = {}
  for name, field in pairs(value) do
    fields[#fields + 1] = name .. " = " .. source_of(field)
  end
  table.sort(fields)
  return "{ " .. table.concat(fields, ", ") .. " }"
end

function M.files(version)
  return { ["fsm.lua"] = FSM, ["version.lua"] = "return " .. source_of(version) }
end

return M
