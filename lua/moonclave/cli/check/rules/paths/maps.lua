-- Maps that never change, so that a path is copied without copying what it knows. A changed map
-- shares most of its tables with the original, and a join looks only at the tables that differ.
--
-- Each key is a table, and gets a number. A map is a tree in which each level consumes four bits of
-- that number, and whose leaves map the keys to their values. The empty map is `{}`.
local merge = require "moonclave.base.collections".merge

local M = {}

local TOP, BITS, EMPTY = 12, 4, {}

local numbers, count = setmetatable({}, { __mode = "k" }), 0

---@param map table
---@param key table
---@return any
function M.get(map, key)
  local number = numbers[key] or 0
  for shift = TOP, BITS, -BITS do
    map = map[number >> shift] or EMPTY
  end
  return map[key]
end

---Returns a map that has another value for one key.
---@param map table
---@param key table
---@param value any
---@param shift? integer  only for the recursion
---@return table
function M.with(map, key, value, shift)
  if not numbers[key] then
    numbers[key], count = count, count + 1
  end
  shift = shift or TOP
  local copy, slot = merge({}, map), shift > 0 and numbers[key] >> shift or key
  if shift > 0 then value = M.with(map[slot] or EMPTY, key, value, shift - BITS) end
  copy[slot] = value
  return copy
end

---Returns a map with the keys of both maps. `choose` gets the two values of a key where they
---differ. Without it, the result has only the keys whose values are equal in both maps.
---@param a any
---@param b any
---@param choose? fun(of_a: any, of_b: any): any
---@param shift? integer  only for the recursion
---@return any
function M.join(a, b, choose, shift)
  if a == b then return a end
  shift = shift or TOP
  if shift < 0 or a == nil or b == nil then
    if not choose then return nil end
    if a == nil then return b end
    if b == nil then return a end
    return choose(a, b)
  end

  local joined = merge(merge({}, a), b)
  for slot in pairs(joined) do
    joined[slot] = M.join(a[slot], b[slot], choose, shift - BITS)
  end
  return joined
end

---Calls `visit` for each key and its value, in no particular order.
---@param map table
---@param visit fun(key: table, value: any)
function M.each(map, visit)
  for slot, value in pairs(map) do
    if type(slot) == "table" then
      visit(slot, value)
    else
      M.each(value, visit)
    end
  end
end

return M
