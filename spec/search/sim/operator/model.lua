-- Follows the journal of the app in fsm.lua, and raises an error where the cluster has lost a value
-- or broken a rule. The model knows nothing of dormant data: its rows always have all columns, and
-- a version reads and writes those that it declares.
local null = require "moonclave.simcore".null

local M = {}
M.__index = M

local COLUMNS = { "email", "euros", "note", "size", "cents", "item" }
local DEFAULT_SIZE = 7

local function fail(format, ...) error(format:format(...), 0) end

-- `count(situation)` is called for the situations that a search should reach.
function M.new(count)
  local self = { rows = { items = {}, parts = {} }, added = {}, rung = {}, count = count }
  self.unique_since = {} -- by table: the version in which its unique index was first usable
  return setmetatable(self, M)
end

-- `cents` is in the model only if a command has written it. Otherwise it must agree with `euros`,
-- or be missing while the fill may still be running.
local function compare_row(own, id, row, found, has, is_filled)
  if (row == nil) ~= (found == nil) then
    fail("a value is wrong: the row %d of %s is %s", id, own, row and "missing" or "back")
  end
  for column in pairs(found or {}) do
    if column ~= "id" and not has[column] then fail("the app sees %s.%s", own, column) end
  end
  for _, column in ipairs(row and COLUMNS or {}) do
    local wanted, value = row[column], found[column]
    if column == "cents" and not wanted and (value or is_filled) then
      wanted = row.euros * 100
    end
    if has[column] and value ~= wanted then
      fail("a value is wrong: %s.%s of row %d is %s, not %s", own, column, id, value, wanted)
    end
  end
end

local function store(self, op)
  local rows, has, given = self.rows[op.table], self.version[op.table], op.row
  local row = rows[given.id] or { size = DEFAULT_SIZE }
  if given.euros and given.euros ~= row.euros then row.cents = nil end
  for _, column in ipairs(COLUMNS) do
    if has[column] and (op.kind == "put" or given[column] ~= nil) then
      row[column] = given[column] ~= null and given[column] or nil
    end
  end
  rows[given.id], row.size = row, row.size or DEFAULT_SIZE
end

local function has_duplicate(rows, given, ignores_case)
  for id, row in pairs(given.email and rows or {}) do
    local is_same = row.email == given.email
      or ignores_case and row.email:lower() == given.email:lower()
    if is_same and id ~= given.id then return true end
  end
  return false
end

local function children_of(self, op)
  local parts, ids = self.version.parts, {}
  if op.table ~= "items" or not (parts and parts.reference) then return ids end
  for id, part in pairs(self.rows.items[op.row.id] and self.rows.parts or {}) do
    if part.item == op.row.id then ids[#ids + 1] = id end
  end
  return ids
end

-- Returns the rejection that the write must get, or nil, and the set of those that it may get. A
-- write that keeps a value need not be rejected for a violation that is older than the rule.
local function rejections_of(self, op)
  local rows, has, given = self.rows[op.table], self.version[op.table], op.row
  local old, may, must = rows[given.id], {}, nil
  if op.kind == "delete" then
    local parts = op.table == "items" and self.version.parts
    may.has_children = parts and parts.reference == "reject" and children_of(self, op)[1]
    return may.has_children and "has_children", may
  end
  if op.kind == "update" and not old then return "not_found", { not_found = true } end
  old = old or {}
  may.duplicate = has.unique and has_duplicate(rows, given, has.unique == "ignore_case")
  may.missing_parent = has.reference and given.item and not self.rows.items[given.item]
  if may.missing_parent and given.item ~= old.item then must = "missing_parent" end
  local is_new = given.email and given.email:lower() ~= (old.email or ""):lower()
  if self.unique_since[op.table] and is_new and has_duplicate(rows, given) then
    if self.unique_since[op.table] ~= self.version then
      self.count "a duplicate after a deploy"
    end
    must = "duplicate"
  end
  return must, may
end

local function write(self, op, seen)
  local rows, has, id = self.rows[op.table], self.version[op.table], op.row.id
  compare_row(op.table, id, rows[id], seen.before, has)
  local must, may = rejections_of(self, op)
  if seen.rejection then
    if not may[seen.rejection] then fail("a correct write was rejected: %s", seen.rejection) end
    return self.count(seen.rejection)
  end
  if must then
    fail("a rule is broken: a %s of %s %d escaped %s", op.kind, op.table, id, must)
  end
  if op.kind ~= "delete" then return store(self, op) end
  for _, child in ipairs(children_of(self, op)) do
    self.rows.parts[child].item = nil
    if self.version.parts.reference == "cascade" then self.rows.parts[child] = nil end
  end
  rows[id] = nil
end

function M:deploy(version)
  self.version = version
  for own in pairs(self.rows) do
    if not (version[own] and version[own].unique) then self.unique_since[own] = nil end
  end
end

-- `seen` is the entry of the journal for the operation.
function M:run(op, seen)
  if op.kind == "tally" or op.kind == "ring" then
    local numbers = op.kind == "tally" and self.added or self.rung
    if self.version[op.kind] then numbers[#numbers + 1] = op.number end
  elseif op.kind == "lookup" then
    self.unique_since[op.table] = self.unique_since[op.table] or seen.has_index and self.version
  elseif self.version[op.table] and op.kind == "load" then
    for id = op.first, op.last do
      local row = { id = id, email = "bulk" .. id, euros = id, note = "n" .. id }
      store(self, { kind = "put", table = op.table, row = row })
    end
  elseif self.version[op.table] then
    write(self, op, seen)
  end
end

local function compare_numbers(what, wanted, found)
  table.sort(wanted)
  table.sort(found)
  wanted, found = table.concat(wanted, " "), table.concat(found, " ")
  if wanted ~= found then
    fail("a value is wrong: %s has [%s], not [%s]", what, found, wanted)
  end
end

-- Compares everything, once the complete version runs, and its timers and fills have finished.
function M:compare(state, rows_of)
  compare_numbers("the module", self.added, state.tally.added)
  compare_numbers("the module's timer", self.added, state.tally.fired)
  compare_numbers("the app's timer", self.rung, state.rung)
  for _, own in ipairs { "items", "parts" } do
    local rows, found = self.rows[own], {}
    for _, row in ipairs(rows_of(own)) do
      found[row.id] = row
      compare_row(own, row.id, rows[row.id], row, self.version[own], true)
    end
    for id, row in pairs(rows) do
      if not found[id] then compare_row(own, id, row, nil) end
    end
  end
end

return M
