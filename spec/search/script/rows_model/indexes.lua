-- The model's indexes. They store nothing: each read filters and sorts the rows of the table.
local M = { NULL = {} }

local function normal(index, column, value)
  if value == M.NULL then return nil end
  if type(value) == "boolean" then return value and 1 or 0 end
  local folds = value and index.ignore_case and (column == "a" or column == "string")
  return folds and value:lower():gsub("É", "é"):gsub("\u{212A}", "k") or value
end

-- Returns the values by which an index orders a row, as a list in which NULL is nil.
local function values_of(index, key, row)
  local values = { row = row }
  for i, column in ipairs(index) do
    values[i] = normal(index, column, row[column])
  end
  for i, column in ipairs(key) do
    values[#index + i] = row[column]
  end
  return values
end

local function compare(a, b, count)
  for i = 1, count do
    local x, y = a[i], b[i]
    if x ~= y then return (x == nil or y ~= nil and x < y) and -1 or 1 end
  end
  return 0
end

local function satisfies(value, condition)
  if condition == "IS NULL" then return value == nil end
  if condition.except then return value ~= nil and not satisfies(value, condition.except) end
  for _, listed in ipairs(condition) do
    if value == listed then return true end
  end
  return false
end

local function has_row(index, row)
  if not index.where then return true end
  local column, condition = next(index.where)
  return satisfies(row[column], condition)
end

local function has_prefix(index, row, prefix, count)
  for i = 1, count do
    if normal(index, index[i], row[index[i]]) ~= prefix[i] then return false end
  end
  return has_row(index, row)
end

---Returns true if `row` has the same indexed values as one of the rows other than `ignored`.
function M.is_duplicate(index, rows, row, ignored)
  if not has_row(index, row) then return false end
  local values = values_of(index, {}, row)
  for i = 1, #index do
    if values[i] == nil then return false end
  end
  for _, other in ipairs(rows) do
    if other ~= ignored and has_prefix(index, other, values, #index) then return true end
  end
  return false
end

---Returns the iterator of ctx.sql.range. version() must change whenever the rows do.
function M.range(index, key, rows, prefix, options, version)
  local count, all = 0, #index + #key
  while prefix[index[count + 1]] ~= nil do
    count = count + 1
  end
  local function bound(value)
    if value == nil or type(value) == "table" then return nil end
    local values = values_of(index, {}, prefix)
    values[count + 1] = normal(index, index[count + 1], value)
    return values
  end
  local from, to, skipped = bound(options.from), bound(options.to), bound(options.after)
  local last = type(options.after) == "table" and values_of(index, key, options.after)
  local left, step = options.limit or math.huge, options.reverse and -1 or 1
  local function remaining()
    local list, fixed = {}, values_of(index, {}, prefix)
    for _, row in ipairs(rows) do
      local values = has_prefix(index, row, fixed, count) and values_of(index, key, row)
      if
        values
        and not (from and compare(values, from, count + 1) < 0)
        and not (to and compare(values, to, count + 1) > 0)
        and not (skipped and compare(values, skipped, count + 1) ~= step)
        and not (last and compare(values, last, all) ~= step)
      then
        list[#list + 1] = values
      end
    end
    table.sort(list, function(a, b) return compare(a, b, all) == step end)
    return list
  end
  local returned, list, listed = {}, nil, nil
  return function()
    if left == 0 then return nil end
    if listed ~= version() then
      list, listed = remaining(), version()
    end
    while list[1] do
      last = table.remove(list)
      local id = ("%q,"):rep(#key):format(table.unpack(last, #index + 1, all))
      if not returned[id] then
        returned[id], left = true, left - 1
        return last.row
      end
    end
  end
end

return M
