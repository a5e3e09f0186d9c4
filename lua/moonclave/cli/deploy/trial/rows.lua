-- The differences between the rows of machines that began as copies of each other. Only the keys
-- that the machines have written or deleted are compared, so the size of a table does not matter.
--
-- `written` has those keys: for each name of a table, a map from the low bound of a range to its
-- high bound. The bounds lack the table's name, which a deploy may change.
local collections = require "moonclave.base.collections"
local json = require "moonclave.json"
local printer = require "moonclave.base.printer"
local row_formats = require "moonclave.rows"
local schema = require "moonclave.sandbox.schema"

local M = {}

M.ROWS_MAX = 100000 -- compared in each table
M.BYTES_MAX = 256 << 20 -- fetched from the cluster
local VISITED_MAX = 20000 -- in each table, by M.each_written

-- Returns the schema of a machine's app, which is empty if the app has no tables.
function M.schema(machine) return (machine:sql() or {}).tables or {} end

-- Returns the names of the SELECTs that have a check in the machine `old`, and none in `new`.
function M.unchecked(old, new)
  local after, found = new:sql() or { queries = {} }, {}
  local is_checked = collections.set(after.checked)
  for _, name in ipairs((old:sql() or {}).checked or {}) do
    if after.queries[name] and not is_checked[name] then found[#found + 1] = name end
  end
  return found
end

-- Adds the keys that the machine's newest entry has changed to `written`. `index` is the index of
-- that entry, and `tables` is the schema before it.
function M.note_writes(written, machine, index, tables)
  local _, bytes = machine:changes(index)
  for _, range in ipairs(row_formats.changed_keys(next(tables) and tables, bytes)) do
    local ranges = written[range.table] or {}
    local low, high = range.low:sub(#range.table + 1), range.high:sub(#range.table + 1)
    written[range.table] = ranges
    if high > (ranges[low] or low) then ranges[low] = high end
  end
end

-- A *side* is one table in one machine: { machine, name, positions }. `positions` says where its
-- rows have each column. Returns the side that `machine` has for the table `name` of the schema
-- `tables`, and uses the names of that schema for the columns. A missing table has no `name`.
local function side_of(machine, tables, name)
  local declared = schema.with_names_of(M.schema(machine), tables)[name]
  local side = { machine = machine, name = declared and declared.old_name, positions = {} }
  for position, column in ipairs(declared and declared.columns or {}) do
    side.positions[column.name] = position
  end
  return side
end

-- Returns the key and the values of the first row between the bounds, or nil.
local function first_row(side, low, high)
  if not side.name or low >= high then return nil end
  local key, row = side.machine:first_row(side.name .. low, side.name .. high)
  return key and key:sub(#side.name + 1), row
end

local function value_of(side, row, column)
  local position = side.positions[column.name]
  if position then return row[position] end
  return column.default
end

-- Calls visit(key, old row, new row) for each key in the ranges that has a row on either side, in
-- order. Stops and returns true if `visit` returns true.
local function each_pair(ranges, old, new, visit)
  local reached = ""
  for _, low in ipairs(collections.keys(ranges)) do
    local from, high = low > reached and low or reached, ranges[low]
    local old_key, old_row = first_row(old, from, high)
    local new_key, new_row = first_row(new, from, high)

    while old_key or new_key do
      local key = old_key and old_key <= (new_key or old_key) and old_key or new_key
      if visit(key, old_key == key and old_row, new_key == key and new_row) then return true end
      from = key .. row_formats.ABOVE
      if old_key == key then
        old_key, old_row = first_row(old, from, high)
      end
      if new_key == key then
        new_key, new_row = first_row(new, from, high)
      end
    end

    if high > reached then reached = high end
  end
end

-- Returns "added" or "removed", or "changed" and the first column that differs, or nil.
local function change_of(job, key, before, after)
  local back = job.back
  local kept = back and select(2, first_row(back, key, key .. row_formats.ABOVE))
  if back and (not back.name or not kept ~= not before) then return nil end
  if not before then return "added" end
  for _, column in ipairs(job.declared.columns) do
    local value = value_of(job.old, before, column)
    local counts = not back
      or back.positions[column.name] and value_of(back, kept, column) == value
    if not after and not counts then return nil end
    if after and counts and value_of(job.new, after, column) ~= value then
      return "changed", column
    end
  end
  return not after and "removed" or nil
end

-- Returns a difference in the form of ../../stored/changes.lua. Its path is the table, the key and
-- the column.
local function describe(job, change, column, before, after)
  local function record(side, row)
    if not row then return nil end
    local fields = {}
    for name, position in pairs(side.positions) do
      fields[name] = row[position]
    end
    return fields
  end

  local one = { change = change, path = { job.new.name } }
  one.before, one.after = record(job.old, before), record(job.new, after)
  for i, name in ipairs(job.declared.key) do
    one.path[i + 1] = (one.before or one.after)[name]
  end

  if column then
    table.insert(one.path, column.name)
    one.before, one.after = value_of(job.old, before, column), value_of(job.new, after, column)
  end
  return one
end

-- Returns the ranges that any of the sides has in `written`.
local function ranges_of(written, ...)
  local ranges = {}
  for _, side in ipairs { ... } do
    for low, high in pairs(written[side.name] or {}) do
      if high > (ranges[low] or low) then ranges[low] = high end
    end
  end
  return ranges
end

local function compare_table(job, written, cache)
  local ranges, count = ranges_of(written, job.old, job.new, job.back), 0
  local found = { table = job.new.name, added = 0, removed = 0, changed = 0, first = {} }
  found.incomplete = each_pair(ranges, job.old, job.new, function(key, before, after)
    count = count + 1
    if count > M.ROWS_MAX or cache.bytes > M.BYTES_MAX then return true end
    local change, column = change_of(job, key, before, after)
    if not change then return false end
    found[change] = found[change] + 1
    found.first[1] = found.first[1] or describe(job, change, column, before, after)
  end)
  return found
end

-- Compares the rows of two machines that read from `cache` (../../rows/cache.lua). With the machine
-- `back`, a difference counts only where `back` has the same value as `old`. Tables and columns
-- that `new` lacks are left out. Returns a sorted list of the tables that differ, each with:
--   table                    its name in `new`
--   added, removed, changed  numbers of rows
--   first                    a list with the first difference, as in ../../stored/changes.lua
--   incomplete               true if the comparison has stopped at ROWS_MAX or BYTES_MAX
function M.between(written, cache, old, new, back)
  local list, tables = {}, M.schema(new)
  for _, name in
    ipairs(next(written) and printer.sorted_keys(schema.without_tombstones(tables)) or {})
  do
    local job = {
      declared = tables[name],
      old = side_of(old, tables, name),
      new = side_of(new, tables, name),
      back = back and side_of(back, tables, name),
    }
    local found = compare_table(job, written, cache)
    if found.first[1] or found.incomplete then list[#list + 1] = found end
  end
  return list
end

-- Calls visit(path, old row, new row) for the keys in `written`. `tables` is a part of the schema
-- of `new`, and a row has only the columns in it. The path is the table's name and the row's key.
function M.each_written(written, old, new, tables, visit)
  for _, name in ipairs(next(written) and printer.sorted_keys(tables) or {}) do
    local declared, count = tables[name], 0
    local sides = { side_of(old, tables, name), side_of(new, tables, name) }
    each_pair(ranges_of(written, table.unpack(sides)), sides[1], sides[2], function(_, ...)
      local path, records = { name }, {}
      for i, row in ipairs { ... } do
        records[i] = row and {} or nil
        for _, column in ipairs(row and declared.columns or {}) do
          local value = value_of(sides[i], row, column)
          records[i][column.name] = column.json and value and json.decode(value) or value
        end
      end
      for i, column in ipairs(declared.key) do
        path[i + 1] = (records[1] or records[2])[column]
      end
      visit(path, records[1], records[2])
      count = count + 1
      return count == VISITED_MAX
    end)
  end
end

return M
