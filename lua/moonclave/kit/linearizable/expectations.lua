-- Tracks the expectations of the remaining operations: the values that they must find, must not
-- find, and can still produce. The search in linearizable.lua uses this to skip hopeless orders.
local collections = require "moonclave.base.collections"

local M = {}

local NOTHING = {} -- stands for nil where a table's key is needed
local LONG = 256 -- prefixes of longer values are not counted, but looked up in a sorted list

---Stands for every value that no later operation can tell from others.
M.UNSEEN = {}
local UNSEEN = M.UNSEEN

local function key_of(value) return value == nil and NOTHING or value end

local function add(counts, key, n) counts[key] = (counts[key] or 0) + n end

-- Returns the value that an operation must find, and the value that it must not find. Both are nil
-- if its outcome is unknown.
local function expectation(op)
  if op.unknown or op.kind == "write" or op.kind == "append" then return nil, nil end
  if op.kind == "read" then return key_of(op.result) end
  if op.kind == "cas" then
    if op.result then return key_of(op.expected) end
    return nil, key_of(op.expected)
  end
  if op.result == false then return NOTHING end
  return nil, NOTHING
end

-- Returns all prefixes of a text, ending with the text itself.
local function beginnings(text)
  local list = {}
  for length = #text > LONG and #text or 0, #text do
    list[#list + 1] = text:sub(1, length)
  end
  return list
end

-- Returns true if one of the sorted texts begins with the prefix. This needs the C locale, in which
-- strings are compared byte by byte.
local function has_prefix(texts, prefix)
  local low, high = 1, #texts + 1
  while low < high do
    local middle = (low + high) // 2
    if texts[middle] < prefix then
      low = middle + 1
    else
      high = middle
    end
  end
  return low <= #texts and texts[low]:sub(1, #prefix) == prefix
end

-- Maps each operation to the values that it may produce. For an append, only the values that
-- another operation must find or must not find are listed.
local function makers_of(ops, expected)
  local makes, appends, lengths = {}, {}, {}
  for _, op in ipairs(ops) do
    makes[op] = {}
    if op.kind == "write" or op.kind == "cas" then makes[op][1] = op.value end
    if op.kind == "delete" then makes[op][1] = NOTHING end
    if op.kind == "append" then
      appends[op.value], lengths[#op.value] = appends[op.value] or {}, true
      table.insert(appends[op.value], op)
    end
  end

  for value in pairs(expected) do
    for length in pairs(value == NOTHING and {} or lengths) do
      local ending = length <= #value and appends[value:sub(#value - length + 1)]
      for _, op in ipairs(ending or {}) do
        table.insert(makes[op], value)
      end
    end
  end
  return makes
end

---@param completed moonclave.operation[]
---@param unknown moonclave.operation[]  of unknown outcome
function M.new(completed, unknown)
  local ops = table.move(completed, 1, #completed, 1, {})
  collections.append(ops, unknown)

  local finds, misses = {}, {} -- of each operation: the value it must find, or must not
  local begins = {} -- for each value: its prefixes
  -- For each value, the number of remaining operations that must find it (`seers`), can produce it
  -- (`makers`), must find or not find a value with this prefix (`wanted`), and must not find a
  -- value with this prefix (`avoided`).
  local seers, makers, wanted, avoided = {}, {}, {}, {}
  local guessed, long_values = {}, {}
  local has_appends, has_misses = false, false

  local function count(op, n)
    local found, missed = finds[op], misses[op]
    if found then add(seers, found, n) end
    for _, beginning in ipairs(begins[found or missed] or {}) do
      add(wanted, beginning, n)
      if missed then add(avoided, beginning, n) end
    end
  end

  local expected = {}
  for _, op in ipairs(ops) do
    finds[op], misses[op] = expectation(op)
    has_appends = has_appends or op.kind == "append"
    has_misses = has_misses or misses[op] ~= nil or op.kind == "delete"
    if op.unknown and op.kind == "cas" then guessed[#guessed + 1] = key_of(op.expected) end
    local value = finds[op] or misses[op]
    if value then
      expected[value] = true
      if value ~= NOTHING and #value > LONG then table.insert(long_values, value) end
      begins[value] = begins[value] or (value == NOTHING and {} or beginnings(value))
    end
    count(op, 1)
  end
  local guessed_begins = {}
  for _, value in ipairs(guessed) do
    if value ~= NOTHING and #value > LONG then table.insert(long_values, value) end
    for _, beginning in ipairs(value == NOTHING and {} or beginnings(value)) do
      guessed_begins[beginning] = true
    end
  end
  table.sort(long_values)
  local makes = makers_of(ops, expected)
  for _, values in pairs(makes) do
    for _, value in ipairs(values) do
      add(makers, value, 1)
    end
  end

  local self = {}

  ---Records that the search has taken an operation (n = -1), or has backtracked over it (n = 1).
  function self.take(op, n)
    count(op, n)
    for _, value in ipairs(makes[op]) do
      add(makers, value, n)
    end
  end

  ---Returns the value; or UNSEEN if no later operation can tell it from others, not even after
  ---appends.
  function self.settle(value)
    if value == nil or value == UNSEEN then return value end
    if (wanted[value] or 0) > 0 or guessed_begins[value] then return value end
    return has_prefix(long_values, value) and value or UNSEEN
  end

  ---Returns true if the value must still be found, and no remaining operation can produce it again.
  function self.needed(value)
    local key = key_of(value)
    return (seers[key] or 0) > 0 and (makers[key] or 0) == 0
  end

  ---Returns true if the value is needed, and this operation must find it.
  function self.waits_for(op, value) return self.needed(value) and finds[op] == key_of(value) end

  ---Returns true if a later operation can depend on an operation with an unknown outcome that
  ---changes `before` to `after` (settled). That requires that only appends come between the two.
  ---Otherwise the unknown operation can be treated as if it had not happened.
  function self.matters(before, after)
    if #long_values > 0 then return true end -- `avoided` lacks their prefixes.
    if after == nil then
      if has_appends or (seers[NOTHING] or 0) > 0 or #guessed > 0 then return true end
    elseif after ~= UNSEEN then
      return true
    end
    if before == nil then return has_misses end
    return before ~= UNSEEN and (avoided[before] or 0) > 0
  end

  return self
end

return M
