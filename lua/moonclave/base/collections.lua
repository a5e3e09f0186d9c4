-- Functions on lists and maps that Lua's `table` library lacks.
local M = {}

-- Adds the items of `more`, which may be nil, to the end of `list`. Returns `list`.
function M.append(list, more)
  return more and table.move(more, 1, #more, #list + 1, list) or list
end

-- Sets the keys of `more`, which may be nil, in `map`. Returns `map`.
function M.merge(map, more)
  for key, value in pairs(more or {}) do
    map[key] = value
  end
  return map
end

-- Returns a list with one field of each item. Items that lack the field are left out.
function M.pluck(list, field)
  local values = {}
  for _, item in ipairs(list) do
    values[#values + 1] = item[field]
  end
  return values
end

-- Returns a list of all matches of a pattern, or of its first capture.
function M.matches(text, pattern)
  local values = {}
  for value in text:gmatch(pattern) do
    values[#values + 1] = value
  end
  return values
end

-- Returns a table that maps each item of `list`, which may be nil, to true.
function M.set(list)
  local set = {}
  for _, item in ipairs(list or {}) do
    set[item] = true
  end
  return set
end

-- Returns true if `list`, which may be nil, has the item.
function M.contains(list, item) return M.set(list)[item] == true end

-- Returns the keys of a map, sorted by `<` or by the function `is_before`.
function M.keys(map, is_before)
  local keys = {}
  for key in pairs(map) do
    keys[#keys + 1] = key
  end
  table.sort(keys, is_before)
  return keys
end

-- Returns the values of a map, in the order of their keys.
function M.values(map)
  local list = M.keys(map)
  for i, key in ipairs(list) do
    list[i] = map[key]
  end
  return list
end

-- Returns the sum of the values of a list or map, or of one field of those values.
function M.sum(values, field)
  local total = 0
  for _, value in pairs(values) do
    total = total + (field and value[field] or value)
  end
  return total
end

-- Returns true if two values are deeply equal. As in Lua, 1 equals 1.0.
function M.equal(a, b)
  if a == b then return true end
  if type(a) ~= "table" or type(b) ~= "table" then return false end
  for key, value in pairs(a) do
    if not M.equal(value, b[key]) then return false end
  end
  for key in pairs(b) do
    if a[key] == nil then return false end
  end
  return true
end

--- Returns the items of a list for which `accepts` returns true.
function M.filter(list, accepts)
  local accepted = {}
  for _, item in ipairs(list) do
    if accepts(item) then accepted[#accepted + 1] = item end
  end
  return accepted
end

---Returns the first item of a list, which may be nil, for which `accepts` returns true.
---@generic T
---@param list? T[]
---@param accepts fun(item: T): any
---@return T?
function M.find(list, accepts)
  for _, item in ipairs(list or {}) do
    if accepts(item) then return item end
  end
end

---Returns the results of `convert` for the items of a list, which may be nil. Results that are nil
---are left out.
---@param list? any[]
---@param convert fun(item: any): any
---@return any[]
function M.map(list, convert)
  local results = {}
  for _, item in ipairs(list or {}) do
    results[#results + 1] = convert(item)
  end
  return results
end

---Adds an item to the list that `lists` has for a key, and creates that list if necessary.
---@param lists table<any, any[]>
---@param key any
---@param item any
function M.add_to(lists, key, item)
  local list = rawget(lists, key) or {}
  lists[key], list[#list + 1] = list, item
end

return M
