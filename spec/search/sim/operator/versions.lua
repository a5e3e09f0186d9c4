-- Random versions of the app in fsm.lua. A version is
--
--   { number, items?, parts?, ring?, tally?, reuses?, forgets?, mistake? }
--
-- `items` and `parts` describe SQL tables, `ring` is a command for timers, and `tally` a module.
--
-- `reuses` is the same in all versions of a run. With it, the table `items` and the column `note`
-- are always renamed, and `parts` and `size` are declared under the names that this has freed. A
-- version that lacks the new owner of a name lists that name in `renamed_from`, except that with
-- `forgets` it does not do so for the column.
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
  { "search", { false, false, true, "ignore_accents" } },
  { "unique", { false, "exact", "exact", "ignore_case", "ignore_case" } },
  { "item", OPTIONAL, only = "parts" },
  { "reference", { false, "reject", "cascade", "set_null" }, only = "parts" },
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

-- A version with the new owner of a name also needs the former owner. Otherwise its deploy would
-- mean that the rename is undone.
local function reuse_names(version)
  version.reuses, version.parts = true, version.items and version.parts
  for _, own in ipairs { "items", "parts" } do
    local has = version[own] or {}
    has.renamed, has.note = own == "items", has.note and "renamed"
    has.size = has.note and has.size ~= false
  end
  return version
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
  return was.reuses and reuse_names(version) or version
end

-- Returns the version that declares all data, and has no rules.
function M.complete(number, reuses)
  local version = { number = number, ring = true, tally = true }
  for _, own in ipairs { "items", "parts" } do
    version[own] = { email = true, euros = true, note = true, size = true, cents = true }
  end
  version.parts.item = true
  return reuses and reuse_names(version) or version
end

-- Returns the version that precedes the complete one if names are reused, because a dormant column
-- must return before another can take its former name.
function M.reviving(number)
  local version = M.complete(number, true)
  version.forgets, version.items.size, version.parts.size = true, false, false
  return version
end

-- Returns the rows of a table with the first names of its columns, while `complete` runs on `c`.
function M.rows(c, complete, own)
  local name = complete.reuses and ({ items = "items_2", parts = "items" })[own] or own
  local rows = assert(c:sql("SELECT * FROM " .. name))
  for _, row in ipairs(complete.reuses and rows or {}) do
    row.note, row.size, row.note_2 = row.note_2, row.note, nil
  end
  return rows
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
