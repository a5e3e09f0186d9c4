-- Random versions of the app in fsm.lua. A version is
--
--   { number, items?, parts?, ring?, tally?, raises?, expects?, writes_cents?,
--     demands?, work?, module?, reuses?, forgets?, mistake? }
--
-- `items` and `parts` describe SQL tables, `ring` is a command for timers, and `tally` a module.
-- With `raises`, timers raise the errors that their arguments name, and with `expects` one of those
-- is declared as expected. In a table, `paid` has a fill if `fills` is set, and `cents` is computed
-- unless `writes_cents` is. Both functions multiply `euros` by `rate`.
--
-- A version without `ring` lacks that command, or `demands` an argument that no caller passes.
-- `work` names the built-in module of a run, and `module` is its full name if this version uses it.
--
-- `reuses` is the same in all versions of a run. With it, the table `items` and the column `note`
-- are always renamed, and `parts` and `size` are declared under the names that this has freed. A
-- version that lacks the new owner of a name lists that name in `renamed_from`, except that with
-- `forgets` it does not do so for the column.
local shell = require "support.shell"

local M = {}

M.COLUMNS = { "email", "euros", "note", "size", "paid", "cents", "item" }

local FSM = shell.read "spec/search/sim/operator/fsm.lua"

local COLUMN, OPTIONAL = { true, "renamed" }, { false, true, "renamed" }
local CHOICES = {
  { "renamed", { false, true } },
  { "email", COLUMN },
  { "euros", COLUMN },
  { "note", OPTIONAL },
  { "size", OPTIONAL },
  { "cents", OPTIONAL },
  { "paid", { false, true, true, "renamed" } },
  { "fills", { false, true, true } },
  { "rate", { 10, 100, 1000 } },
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
end

-- Gives each table the `name` under which it is declared, and the `names` of its columns.
local function with_names(version, reuses)
  if reuses then reuse_names(version) end
  for _, own in ipairs { "items", "parts" } do
    local has = version[own] or {}
    has.name, has.names = has.renamed and own .. "_2" or own, { id = "id" }
    for _, column in ipairs(M.COLUMNS) do
      has.names[column] = has[column] == "renamed" and column .. "_2"
        or has[column] and column
        or nil
    end
    if reuses and own == "parts" then has.name = "items" end
    if reuses and has.size then has.names.size = "note" end
  end
  return version
end

-- Returns a version that differs from `was` in some of its declarations.
function M.after(random, was, number)
  local version = { number = number, mistake = was.mistake, work = was.work }
  version.ring, version.tally = random:boolean(0.7), random:boolean(0.7)
  version.demands = not version.ring and random:boolean()
  version.module = was.work and random:boolean(0.8) and "moonclave." .. was.work or nil
  version.raises, version.expects = random:boolean(0.7), random:boolean()
  version.writes_cents = random:boolean(was.writes_cents and 0.9 or 0.08)
  for _, own in ipairs { "items", "parts" } do
    version[own] = random:boolean(0.85) and changed_table(random, own, was[own])
  end
  if was.parts and was.parts.reference and version.parts and random:boolean(0.3) then
    version.parts.item = false -- The reference becomes dormant.
  end
  if version.parts and not (version.items and version.parts.item) then
    version.parts.reference = false
  end
  return with_names(version, was.reuses)
end

-- Returns the version that declares all data, and has no rules. `is_written[table]` says whether
-- commands could write its `cents`. If only one table has such values, the other omits the column.
function M.complete(number, was, is_written)
  local version = { number = number, ring = true, tally = true, work = was.work }
  version.module = was.work and "moonclave." .. was.work
  version.writes_cents = is_written.items or is_written.parts
  for _, own in ipairs { "items", "parts" } do
    local has = { email = true, euros = true, note = true, size = true, paid = true }
    has.cents, has.fills, has.rate = is_written[own] or not version.writes_cents, true, 100
    version[own] = has
  end
  version.parts.item = true
  return with_names(version, was.reuses)
end

-- Returns the version that precedes the complete one if names are reused, because a dormant column
-- must return before another can take its former name.
function M.reviving(number, was, is_written)
  local version = M.complete(number, was, is_written)
  version.forgets, version.items.size, version.parts.size = true, false, false
  return with_names(version, true)
end

-- Returns the statement that selects all rows of the table `has`, with the columns' first names.
function M.select_all(has)
  local list = { "id" }
  for _, column in ipairs(M.COLUMNS) do
    if has[column] then list[#list + 1] = has.names[column] .. " AS " .. column end
  end
  return ("SELECT %s FROM %s"):format(table.concat(list, ", "), has.name)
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

-- The mistakes that are planted in built-in modules: the file, its text, and the replacement.
-- The app uses the module `work`, which by default is the one that has the file.
M.PATCHES = {
  ["wrong arguments fail a workflow"] = {
    "failures",
    " or blames_code(err)",
    "",
    work = "workflows",
  },
  ["a deploy resumes no workflow"] = {
    "workflows/deploy",
    "next(world.state.runs.suspended)",
    "false",
  },
  ["a rejection deletes a job"] = { "queue/init", "ctx.is_expected(err)", "err.code" },
  ["a schedule forgets an error"] = { "scheduler/init", "ctx.is_expected(err)", "err.status" },
}

function M.files(version)
  local files = { ["fsm.lua"] = FSM, ["version.lua"] = "return " .. source_of(version) }
  local file, right, wrong = table.unpack(M.PATCHES[version.mistake] or {})
  if file then -- The app's own files come before the program's.
    local text = shell.read("lua/moonclave/modules/" .. file .. ".lua")
    local from, to = assert(text:find(right, 1, true))
    files["moonclave/" .. file .. ".lua"] = text:sub(1, from - 1) .. wrong .. text:sub(to + 1)
  end
  return files
end

return M
