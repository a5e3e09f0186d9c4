-- The differences between two states. Both trees are walked side by side in the order of their
-- keys. In the states of machines, tables with equal hashes are skipped, so the time depends only
-- on the sizes of the tables that differ.
--
-- Items are counted and shown. An item is a value that is not a table, an empty table, or a record:
-- a table of at most RECORD_MAX plain values, two or more levels below the root. So `items.k1` is
-- one item with all its fields, and so is each key of a flat `settings`.
local differences = require "moonclave.cli.differences"
local null = require "moonclave.channel".null
local printer = require "moonclave.base.printer"
local system_root = require "moonclave.cli.stored.system_root"

local M = {}

local RECORD_MAX, RECORD_DEPTH = 8, 2
local ENCODED_MAX = 8192 -- for a larger table only the number of its keys is shown

-- A *side* is the position of the walk in one table. Its `count` is nil unless the value at that
-- position is a table.

local function advance(side)
  side.key, side.value, side.count, side.height, side.is_object = side.next()
  return side
end

-- Returns the side for the first key of the table at which `side` is.
local function begin(side)
  return advance { machine = side.machine, next = side.machine:scan(side.value) }
end

-- `depth` is the number of keys in the path of the side's value.
local function is_item(side, depth)
  local count = side.count or 0
  return count == 0 or depth >= RECORD_DEPTH and count <= RECORD_MAX and side.height == 1
end

local function count_items(side, depth)
  if is_item(side, depth) then return 1 end
  local count, inner = 0, begin(side)
  while inner.key do
    count = count + count_items(inner, depth + 1)
    advance(inner)
  end
  return count
end

-- Returns true if the key of `one` comes before that of `other`. Integers come before strings, and
-- the end of a table comes last.
local function precedes(one, other)
  if not one.key or not other.key then return one.key ~= nil end
  if type(one.key) ~= type(other.key) then return type(one.key) == "number" end
  return one.key < other.key
end

-- Compares as the state's hash does: 2 is not 2.0, and a NaN is equal to itself.
local function are_equal(old, new)
  if old.count ~= new.count or math.type(old.value) ~= math.type(new.value) then
    return false
  end
  if old.count then
    return old.machine:table_hash(old.value) == new.machine:table_hash(new.value)
  end
  if math.type(old.value) == "float" then
    return ("d"):pack(old.value) == ("d"):pack(new.value)
  end
  return old.value == new.value
end

-- Calls visit(path, old side, new side) for each key whose values differ between two tables. The
-- side of a missing key is false. If `visit` returns true, both values must be tables, and the walk
-- enters them. `path` has the keys of the two tables, and is modified during the walk. Returns the
-- number of keys that it has passed.
local function walk(path, old, new, visit)
  local depth, count = #path + 1, 0
  old, new = begin(old), begin(new)
  while old.key or new.key do
    local before, after = not precedes(new, old) and old, not precedes(old, new) and new
    path[depth], count = (before or after).key, count + 1
    if not (before and after and are_equal(old, new)) and visit(path, before, after) then
      count = count + walk(path, old, new, visit)
    end
    if before then advance(old) end
    if after then advance(new) end
  end
  path[depth] = nil
  return count
end

-- ---- a third machine ----

-- Returns the side for a key in the table at which `side` is. Its `value` is nil for a missing key.
local function child(side, key)
  local value, count = side.machine:get(side.value, key)
  return { machine = side.machine, value = value, count = count }
end

-- Returns true if a value that differs between `old` and `new`, or a field of it that differs, is
-- the same in `old` and `back`.
local function is_kept(old, new, back)
  if are_equal(old, new) then return false end
  if are_equal(old, back) then return true end
  if not (old.count and new.count and back.count) then return false end
  for _, side in ipairs { old, new } do
    for key in side.machine:scan(side.value) do
      if is_kept(child(old, key), child(new, key), child(back, key)) then return true end
    end
  end
  return false
end

local function is_kept_at(machine, path, old, new)
  local back = { machine = machine, count = 0 }
  for _, key in ipairs(path) do
    if not back.count then return false end
    back = child(back, key)
  end
  return is_kept(old or {}, new or {}, back)
end

-- ---- differences ----

-- Replaces the machine's handle of a table in a difference with its value, or its number of keys.
local function read_table(difference, name, machine)
  local handle = difference[name]
  if difference[name .. "_keys"] then
    difference[name] = nil
    if machine:encode(handle, ENCODED_MAX) then
      difference[name], difference[name .. "_keys"] = machine:state(handle), nil
    end
  end
end

-- Counts a difference, and returns it. It is kept while it is among the first or the last ones.
local function note(found, path, change, old, new)
  if found.back and not is_kept_at(found.back, path, old, new) then return end
  found[change] = found[change] + (change == "changed" and 1 or count_items(old or new, #path))
  local difference = { change = change, path = { table.unpack(path) } }
  if old then
    difference.before, difference.before_keys = old.value, old.count
  end
  if new then
    difference.after, difference.after_keys = new.value, new.count
  end

  found.more = #found.first == differences.FIRST
  table.insert(found.more and found.last or found.first, difference)
  if #found.last > differences.LAST then
    table.remove(found.last, 1)
    found.skipped = found.skipped + 1
  end
  return difference
end

-- A new {} and an object that has lost its keys have different hashes, because only the former can
-- still become an array. They look the same to the app and its clients.
local function are_empty_alike(old, new)
  return old.count == 0 and new.count == 0 and old.is_object == new.is_object
end

-- Notes a difference, or returns true if its two tables must be compared key by key. They are
-- compared as items only if both are items: one may have just become too large for a record.
local function visit_item(found, path, old, new)
  if not (old and new) then
    note(found, path, old and "removed" or "added", old, new)
  elseif old.count and new.count and not (is_item(old, #path) and is_item(new, #path)) then
    -- Clients notice when an object becomes an array, even if its items stay the same.
    local difference = old.is_object ~= new.is_object and note(found, path, "changed")
    if difference then difference.becomes = new.is_object and "object" or "array" end
    return true
  elseif not are_empty_alike(old, new) then
    note(found, path, "changed", old, new)
  end
end

---Compares the states of two machines. The result has these fields:
---  added, removed, changed          numbers of items
---  expiries_before, expiries_after  the expiries of the old and the new machine
---  first                            the first differences: { change, path = keys, before, after }
---  more                             true if `first` is truncated
---  last, skipped                    the last differences, and how many are in neither list
---A new or removed table is one difference. A large table has `before_keys` or `after_keys` instead
---of its value. If a table changes its JSON type, the difference has only the new type, as
---`becomes`. With the machine `back`, a difference counts only where `back` has the same value as
---`old`. The top-level keys in the set `except` are not compared.
function M.between(old, new, back, except)
  local found = {
    back = back,
    added = 0,
    removed = 0,
    changed = 0,
    first = {},
    more = false,
    last = {},
    skipped = 0,
    expiries_before = system_root.count_expiries(old),
    expiries_after = system_root.count_expiries(new),
  }
  walk(
    {},
    { machine = old },
    { machine = new },
    function(path, ...) return not (except or {})[path[1]] and visit_item(found, path, ...) end
  )

  for _, list in ipairs { found.first, found.last } do
    for _, difference in ipairs(list) do
      read_table(difference, "before", old)
      read_table(difference, "after", new)
    end
  end
  return found
end

-- Returns the decoded value of a side, or for a large table a text with the number of its keys.
local function value_of(side)
  if not side.count then return side.value end
  local fits = side.machine:encode(side.value, ENCODED_MAX)
  return fits and side.machine:state(side.value) or side.count .. " keys"
end

---Calls visit(path, before, after) for each value that differs between the states of two machines.
---A path begins with "state". Two tables are compared key by key, unless is_whole(key) is true for
---their own key. Returns the number of keys that it has passed.
function M.each(old, new, is_whole, visit)
  if old:table_hash() == new:table_hash() then return 0 end
  return walk({ "state" }, { machine = old }, { machine = new }, function(path, before, after)
    before, after = before or {}, after or {}
    if before.count and after.count and not is_whole(path[#path]) then return true end
    visit({ table.unpack(path) }, value_of(before), value_of(after))
  end)
end

-- ---- decoded values ----

-- Stands in for a machine, so that the walk can read Lua tables. They have no hashes, so a table is
-- skipped only if both sides have the very same one. The number of their keys is not needed.
local decoded = {}

function decoded.table_hash(_, value) return value end

function decoded.scan(_, value)
  local keys, i = printer.sorted_keys(value), 0
  return function()
    i = i + 1
    local inner = value[keys[i]]
    return keys[i], inner, type(inner) == "table" and inner ~= null and 0 or nil
  end
end

---Compares two decoded values at the path `keys`, apart from the JSON types of their tables.
---Appends { keys, before, after } to `list` for each difference, and returns the list. A missing
---value is nil, and a new or removed table is one difference.
function M.between_values(keys, before, after, list)
  -- Each value is wrapped in a table, whose key the reported paths omit.
  local function wrapped(value) return { machine = decoded, value = { value } } end
  walk({}, wrapped(before), wrapped(after), function(path, old, new)
    old, new = old or {}, new or {}
    if old.count and new.count then return true end
    local whole = table.move(path, 2, #path, #keys + 1, { table.unpack(keys) })
    list[#list + 1] = { keys = whole, before = old.value, after = new.value }
  end)
  return list
end

return M
