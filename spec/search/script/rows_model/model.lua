-- Returns a new model of ctx.sql. Each table is a list of rows in the order of their keys.
-- The model calls count(what) for each situation that the search must meet.
local indexes = require "search.script.rows_model.indexes"

local NULL = indexes.NULL

local function compare(columns, a, b)
  for i = 1, #columns do
    local x, y = a[columns[i]], b[columns[i]]
    if x ~= y then return x < y and -1 or 1 end
  end
  return 0
end

-- Returns a test of whether a row has the prefix, and its next column is within the range. Also
-- returns that column.
local function selector(columns, prefix, range)
  local fixed = {}
  for i, column in ipairs(columns) do
    fixed[i] = prefix[column] and column
  end
  local column = columns[#fixed + 1]
  local from, to = range.from ~= -math.huge and range.from, range.to ~= math.huge and range.to
  local function selects(row)
    return compare(fixed, row, prefix) == 0
      and not (from and row[column] < from)
      and not (to and row[column] > to)
  end
  return selects, column
end

local function stored(name, value) return name == "number" and value and value + 0.0 or value end

return function(count)
  local sql, tables, undo, entry = {}, {}, {}, nil
  local model = { sql = sql, null = NULL, schema = {} }
  local unchecked = {} -- The running deploy adds these unique indexes. The values are their rows.

  -- Returns the position of the first row that is not below the key, and the row with that key.
  local function find(name, key)
    local rows, columns = tables[name], model.schema[name].key
    local low, high = 1, #rows + 1
    while low < high do
      local middle = (low + high) // 2
      if compare(columns, rows[middle], key) < 0 then
        low = middle + 1
      else
        high = middle
      end
    end
    return low, rows[low] and compare(columns, rows[low], key) == 0 and rows[low] or nil
  end

  local function remove(rows, at)
    local row = table.remove(rows, at)
    undo[#undo + 1] = function() table.insert(rows, at, row) end
  end

  local function remove_all(rows, selects, what)
    for at = #rows, 1, -1 do
      if selects(rows[at]) then
        remove(rows, at)
        count(what)
      end
    end
  end

  local function reject(failure)
    count(failure.code)
    error(failure)
  end

  local function undo_to(length)
    while #undo > length do
      table.remove(undo)()
    end
  end

  local function is_orphan(row, column)
    return row[column] and not sql.get("t", { b = row[column] })
  end

  local function check_parents(name, row)
    for _, column in ipairs { "b", "parent" } do
      local declared = model.schema[name].columns[column] or {}
      if name == "t" and declared.references and row[column] then count "self_references" end
      local is_own = name == "t" and row[column] == row.b
      if declared.references and not is_own and is_orphan(row, column) then
        reject { code = "missing_parent", column = column }
      end
    end
  end

  -- Removes the rows that have lost a parent with this action. Returns true if there were any.
  local function remove_orphans(on_delete)
    local length = #undo
    for name, declared in pairs(model.schema) do
      for column, options in pairs(declared.columns) do
        if options.on_delete == on_delete then
          remove_all(tables[name], function(row) return is_orphan(row, column) end, on_delete)
        end
      end
    end
    return #undo > length
  end

  local function check_unique(name, row, old)
    local first
    for index_name, index in pairs(model.schema[name].indexes) do
      if
        index.unique
        and not unchecked[index]
        and indexes.is_duplicate(index, tables[name], row, old)
      then
        first = first and first < index_name and first or index_name
      end
    end
    if first then reject { code = "duplicate", index = first } end
  end

  local function index_range(source, prefix, options)
    local name, index = source:match "(.*)%.(.*)"
    local declared = model.schema[name]
    count "index_reads"
    local function last_change() return undo[#undo] or undo end
    return indexes.range(
      declared.indexes[index],
      declared.key,
      tables[name],
      prefix,
      options,
      last_change
    )
  end

  function sql.get(name, key)
    if not tables[name] then return index_range(name, key, {})() end
    return (select(2, find(name, key)))
  end

  function sql.put(name, values, only_if_absent)
    local rows, row = tables[name], { time = entry.time }
    for column, declared in pairs(model.schema[name].columns) do
      local value = values[column]
      if value == nil or value == NULL then value = declared.default end
      row[column] = stored(column, value)
    end
    local at, old = find(name, row)
    if old and only_if_absent then return end
    check_unique(name, row, old)
    check_parents(name, row)
    for _, index in pairs(model.schema[name].indexes) do
      if row[index[1]] == nil then count "indexed_nulls" end
      if old and old[index[1]] ~= row[index[1]] then count "indexed_changes" end
    end
    if old then remove(rows, at) end
    table.insert(rows, at, row)
    undo[#undo + 1] = function() table.remove(rows, at) end
  end

  function sql.update(name, key, values)
    local row = setmetatable({}, { __index = sql.get(name, key) or error "no such row" })
    for column, value in pairs(values) do
      row[column] = value
    end
    sql.put(name, row)
  end

  local function set_nulls()
    for name, declared in pairs(model.schema) do
      local sets_null = (declared.columns.parent or {}).on_delete == "set_null"
      for _, row in ipairs(sets_null and tables[name] or {}) do
        if is_orphan(row, "parent") then
          sql.update(name, row, { parent = NULL })
          count "set_null"
        end
      end
    end
  end

  function sql.delete(name, key, range)
    if key == "all" then
      key, range = {}, range or "all"
    end
    local selects = selector(model.schema[name].key, key, range ~= "all" and range or {})
    local length = #undo
    remove_all(tables[name], selects, range and "range_deleted" or "deleted")
    if name ~= "t" or #undo == length then return end
    repeat
    until not remove_orphans "cascade"
    local done, failure = pcall(function()
      if remove_orphans "reject" then reject { code = "has_children" } end
      set_nulls()
    end)
    if done then return end
    undo_to(length)
    error(failure, 0)
  end

  function sql.range(name, prefix, options)
    if prefix == "all" then prefix = {} end
    if not tables[name] then return index_range(name, prefix, options) end
    local selects, column = selector(model.schema[name].key, prefix, options)
    local left, step = options.limit or math.huge, options.reverse and -1 or 1
    local last = type(options.after) == "table" and options.after
    local skipped = not last and options.after and { [column] = options.after }
    return function()
      local rows = tables[name]
      local at = options.reverse and #rows or 1
      if last then
        local position, same = find(name, last)
        at = (options.reverse or same) and position + step or position
      end
      while left > 0 and rows[at] do
        last, at = rows[at], at + step
        if selects(last) and (not skipped or compare({ column }, last, skipped) == step) then
          left = left - 1
          return last
        end
      end
    end
  end

  function model.savepoint(f, handler, ...)
    local length, before = #undo, { tables, model.schema }
    local returned, result = pcall(f, ...)
    if returned then return true, result end
    if type(result) == "string" and not result:find "planned failure" then error(result, 0) end
    if handler and #undo > length then count "undone_savepoints" end
    undo_to(length)
    tables, model.schema = table.unpack(before)
    return false, nil, result
  end

  function model.begin(next_entry)
    entry, undo, unchecked = next_entry, {}, {}
  end

  ---Rows expire at multiples of 100 ms.
  function model.expire()
    for name, declared in pairs(entry.time % 100 == 0 and model.schema or {}) do
      if declared.keep_ms then
        remove_all(
          tables[name],
          function(row) return row.time + declared.keep_ms <= entry.time end,
          "expired"
        )
      end
    end
  end

  function model.declare(schema)
    local converted = {}
    for name, declared in pairs(schema) do
      converted[name] = {}
      for _, index in pairs(tables[name] and declared.indexes or {}) do
        unchecked[index] = index.unique and converted[name]
      end
      for _, index in pairs(tables[name] and model.schema[name].indexes or {}) do
        unchecked[index] = nil
      end
      for i, old in ipairs(tables[name] or {}) do
        local row = { time = old.time }
        for column, options in pairs(declared.columns) do
          row[column] = old[column]
          if not model.schema[name].columns[column] then
            row[column] = stored(column, options.default)
          end
        end
        converted[name][i] = row
      end
    end
    tables, model.schema = converted, schema
  end

  ---Ends a deploy. Raises an error if one of its new unique indexes has duplicates.
  function model.check_new_indexes()
    for index, rows in pairs(unchecked) do
      for _, row in ipairs(rows) do
        if indexes.is_duplicate(index, rows, row, row) then error { code = "duplicate" } end
      end
    end
  end

  return model
end
