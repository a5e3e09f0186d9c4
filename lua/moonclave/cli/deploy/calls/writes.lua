-- Compares what the running version and the new one write in the repeated commands (commands.lua).
-- It compares the data after each call, so the order and the form of the writes do not matter.
--
-- A *place* is a kind of change at a path without its data, such as a changed accounts.*.balance.
-- A difference stays in the machines, so only the first one in each place is reported. The places
-- in which the migration has made a difference count as reported, because it may have given the
-- values there another form. A table, a column or a field that only the new version knows is no
-- difference, and neither is the order in which the versions draw their ids.
local by_name = require "moonclave.sandbox.declaration".by_name
local changes = require "moonclave.cli.stored.changes"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local fsm = require "moonclave.fsmcore"
local masks = require "moonclave.cli.deploy.report.mask"
local printer = require "moonclave.base.printer"
local rows = require "moonclave.cli.deploy.trial.rows"
local schema = require "moonclave.sandbox.schema"
local system_root = require "moonclave.cli.stored.system_root"

local M = {}
M.__index = M

-- A state that differs is walked again after each call, until the walks have passed as many keys.
M.KEYS_MAX = 100000
local MIGRATED_MAX = 10000 -- The state is not compared if the migration has changed more items.

-- Returns the tables of `new` that `old` has too, with the columns that mean the same in both.
local function shared_tables(old, new)
  local tables, passes = dormant.declared(rows.schema(new)), new:fills()
  local before = schema.with_names_of(dormant.declared(rows.schema(old)), tables)
  for name, declared in pairs(tables) do
    local was = before[name] and by_name(before[name].columns)
    tables[name] = was and declared
    declared.columns = collections.filter(declared.columns, function(column)
      local is_shared = was and (was[column.name] or {}).type == column.type
      return is_shared and not passes[name .. "." .. column.name]
    end)
  end
  return tables
end

-- Returns a copy of a value without the parts that may differ between two correct versions: new
-- ids, lines of the source in messages, and the hash by which a module notes which app has run.
local function neutral(self, value)
  if type(value) == "string" then return (value:gsub("%.lua:%d+", ".lua")) end
  if math.type(value) == "integer" then
    local is_id = value > self.base_id and value <= self.last_id
    return (is_id or self.is_app[value]) and self.base_id or value
  end
  if type(value) ~= "table" or value == channel.null then return value end
  local copy = {}
  for _, key in ipairs(printer.sorted_keys(value)) do
    copy[math.type(key) and neutral(self, key) or key] = neutral(self, value[key])
  end
  return copy
end

-- Returns the items of a list that have no equal counterpart in `others`.
local function unmatched(list, others)
  local left = {}
  for _, value in ipairs(others) do
    local bytes = channel.pack(value)
    left[bytes] = (left[bytes] or 0) + 1
  end
  return collections.filter(list, function(value)
    local bytes = channel.pack(value)
    left[bytes] = (left[bytes] or 0) - 1
    return left[bytes] < 0
  end)
end

-- Returns the differences in the rows of `written` (rows.lua) and in the state, as from
-- changes.between_values. Items whose paths differ only in new ids are compared as a set.
local function differences(self, written)
  local groups, list = {}, {}
  local function add(path, before, after)
    path = neutral(self, path)
    local key = channel.pack(path)
    if not groups[key] then
      groups[key] = { path = path, old = {}, new = {} }
      groups[#groups + 1] = groups[key]
    end
    collections.append(groups[key].old, { (neutral(self, before)) })
    collections.append(groups[key].new, { (neutral(self, after)) })
  end

  rows.each_written(written, self.old, self.new, self.tables, add)
  if self.keys <= M.KEYS_MAX and self.migrated <= MIGRATED_MAX then
    local function is_whole(key) return math.type(key) and neutral(self, key) ~= key end
    self.keys = self.keys + changes.each(self.old, self.new, is_whole, add)
  end

  for _, group in ipairs(groups) do
    local old, new = unmatched(group.old, group.new), unmatched(group.new, group.old)
    for i = 1, math.max(#old, #new) do
      changes.between_values(group.path, old[i], new[i], list)
    end
  end
  return list
end

-- Returns the place of a difference, or nil for a new field. The names in the source of the two
-- versions tell fields from data.
local function place_of(self, one)
  local old, new, keys = self.old_source:vocabulary(), self.new_source:vocabulary(), one.keys
  local place = { one.before == nil and "+" or one.after == nil and "-" or "~", keys[1] }
  for i = 2, #keys do
    place[i + 1] = (old.own_names[keys[i]] or new.own_names[keys[i]]) and keys[i] or "*"
  end
  for _, names in ipairs { "names", "own_names" } do
    local last = keys[#keys]
    if one.before == nil and new[names][last] and not old[names][last] then return nil end
  end
  return table.concat(place, " ")
end

-- Returns the first difference in each place that is not known yet. Without `counts`, it returns
-- none, and only the values that differ now become known instead of their whole places.
local function note(self, written, counts)
  return collections.filter(differences(self, written), function(one)
    local path = channel.pack(one.keys)
    local place = not self.known[path] and place_of(self, one)
    if not place or self.known[place] then return false end
    self.known[counts and place or path] = true
    return counts
  end)
end

---Begins the comparison after the migration, which has written the rows in `written` (rows.lua),
---and has changed `migrated` items of the state. `running` and `bundle` are the two apps.
---@param deploy { old: any, new: any, running: string, bundle: string, migrated: integer }
---@param written table
---@return table
function M.begin(deploy, written)
  local self = collections.merge({ known = {}, keys = 0, base_id = 0, last_id = 0 }, deploy)
  self.tables = shared_tables(self.old, self.new)
  self.old_source, self.new_source = masks.new { self.running }, masks.new { self.bundle }
  self.is_app =
    collections.set { select(2, fsm.files(self.running)), select(2, fsm.files(self.bundle)) }
  note(self, written, true)
  return setmetatable(self, M)
end

---Lets both machines draw the same next id at `entry`, even if one of them has drawn more so far.
---@param entry table
function M:align(entry)
  local old, new = system_root.last_id(self.old), system_root.last_id(self.new)
  self.base_id = self.base_id > 0 and self.base_id or entry.fence_offset
  if old ~= new then entry.fence_offset = math.max(entry.fence_offset, old, new) end
end

---Returns the new differences after both machines have run a call at `index`. If it has succeeded
---with only one of them, `is_shared` must be false: its replies then explain all differences.
---@param index integer
---@param is_shared boolean
---@return { keys: table, before: any, after: any }[]
function M:compare(index, is_shared)
  local written = {}
  self.last_id = math.max(system_root.last_id(self.old), system_root.last_id(self.new))
  if select(2, self.old:changes(index)) ~= select(2, self.new:changes(index)) then
    rows.note_writes(written, self.old, index, rows.schema(self.old))
    rows.note_writes(written, self.new, index, rows.schema(self.new))
  end
  return note(self, written, is_shared)
end

---Returns the differences in the state that M.KEYS_MAX has kept M:compare from finding.
---@return table[]
function M:catch_up()
  self.keys = 0
  return note(self, {}, true)
end

return M
