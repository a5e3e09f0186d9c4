-- Random schemas and programs. Each column outside the key is named after its type, except
-- `parent`. That column and `b` may refer to the table `t`.
local random = math.random
local M = {}

local KEYS = { t = { "b" }, t2 = { "a", "b" }, u = { "b", "a", "c" }, recent = { "c", "a" } }
local NAMES, TYPES =
  { "t", "t2", "u", "recent" }, { "boolean", "bytes", "integer", "number", "string" }
local INDEXES = { "i", "i2", "j" }
local VALUES = {
  a = { "", "a", "a\1", "ab", "B", "b", "10", "9", "é" },
  boolean = { true, false },
  bytes = { "", "text", "\0\255", "\0", "\1", "\255", "12" },
  integer = { 0, -1, 255, 1 << 40, math.mininteger, math.maxinteger },
  -- Only the first four can be defaults.
  number = { 0, -3, 2.0 ^ 53, 7.0, 0.1, -0.5, 1e300, -0.0, 5e-324, 2.0 ^ 63, (1 << 53) - 1 },
  string = { "", "it's", "IT'S", "007", "_", "é", "É", "k", "\u{212A}", ("x"):rep(300) },
}

local function any(list) return list[random(#list)] end
local function sometimes(one_in, value)
  if random(one_in) == 1 then return value end
end

-- While this is set, most operations are on a few rows or on new highest keys, and few affect many
-- rows. The machine then keeps what it knows of the file across writes.
local highest
function M.set_steady(is_steady) highest = is_steady and 3 or nil end

local function steady_key_value(column)
  if column == "a" then return any { "a", "a", ("b"):rep(70) } end
  if column == "c" or random(4) > 1 then return random(column == "c" and 2 or 3) end
  if random(3) == 1 then highest = highest + 1 end
  return highest + random(-1, 1)
end

local function key_value(column)
  if highest then return steady_key_value(column) end
  if column == "a" then return any(VALUES.a) end
  if random(20) == 1 then return any(VALUES.integer) end
  return column == "c" and random(3) or random(-5, 30)
end

local function draw_column(kind)
  if random(2) == 1 then return { type = kind .. "?" } end
  return {
    type = kind,
    default = kind == "number" and VALUES.number[random(4)] or any(VALUES[kind]),
  }
end

local function column_value(column)
  if VALUES[column] then return any(VALUES[column]) end
  return key_value(column)
end

local function draw_index(columns)
  local names, index = {}, { unique = sometimes(4, true) }
  for name in pairs(columns) do
    names[#names + 1] = name
  end
  table.sort(names)
  local tested = sometimes(3, any(names))
  if tested and columns[tested].type:find "?" and random(2) == 1 then
    index.where = { [tested] = "IS NULL" } -- The app's source has null instead.
  elseif tested then
    index.where = {
      [tested] = tested == "number" and { 0, -3, 7 }
        or { column_value(tested), column_value(tested) },
    }
  end
  if tested and random(3) == 1 then index.where[tested] = { except = index.where[tested] } end
  for i = 1, math.min(#names, random(3) + (index.unique and 1 or 0)) do
    index[i] = table.remove(names, random(#names))
    if index[i] == "a" or index[i] == "string" then index.ignore_case = sometimes(2, true) end
  end
  return index
end

local function fits(index, columns)
  for _, column in ipairs(index) do
    if not columns[column] then return false end
  end
  return not index.where or columns[next(index.where)] ~= nil
end

-- An index that stays is the same Lua table as before, but may get the name of another one.
local function draw_indexes(columns, old)
  local indexes, seen, shift = {}, {}, sometimes(4, 1) or 0
  for _, index in pairs(old) do
    seen[table.concat(index, " ")] = index
  end
  for i, name in ipairs(INDEXES) do
    local index = old[INDEXES[(i - 1 + shift) % #INDEXES + 1]]
    if not (index and fits(index, columns)) or random(5) == 1 then
      index = draw_index(columns)
    end
    local text = table.concat(index, " ")
    if (seen[text] or index) == index and random(4) > 1 then
      indexes[name], seen[text] = index, index
    end
  end
  return indexes
end

-- Only a new column gets a reference, so that no row lacks its parent.
local function draw_reference(column, was, one_in)
  if was and was.references and random(8) > 1 or not was and random(one_in) == 1 then
    local actions = { "reject", "cascade", column.type:find "?" and "set_null" }
    column.references, column.on_delete = "t", any(actions)
  end
end

---Returns tables for fsm.sql that may follow `old`.
function M.schema(old)
  local tables, kept = {}, any(NAMES)
  for _, name in ipairs(NAMES) do
    local columns = {}
    for _, column in ipairs(KEYS[name]) do
      columns[column] = { type = column == "a" and "string" or "integer" }
    end
    for _, kind in ipairs(TYPES) do
      local was = old[name] and old[name].columns[kind]
      local stays = was and (was.default == nil or random(3) > 1)
      if random(4) > 1 then columns[kind] = stays and was or draw_column(kind) end
    end
    local before = old[name] and old[name].columns or {}
    columns.parent = random(4) > 1 and { type = "integer?" } or nil
    if columns.parent and (tables.t or name == "t") then
      draw_reference(columns.parent, before.parent, 1)
    end
    if columns.b and tables.t then draw_reference(columns.b, before.b, 3) end
    if name == kept or random(8) > 1 then
      tables[name] = {
        key = KEYS[name],
        columns = columns,
        keep_ms = name == "recent" and (highest and 5000 or 700) or nil,
        indexes = draw_indexes(columns, old[name] and old[name].indexes or {}),
      }
    end
  end
  return tables
end

local function draw_key(declared, count)
  local key = {}
  for i = 1, count or #declared.key do
    key[declared.key[i]] = key_value(declared.key[i])
  end
  return key
end

local function add_values(row, declared)
  for _, kind in ipairs(TYPES) do
    if declared.columns[kind] then row[kind] = sometimes(2, any(VALUES[kind])) end
  end
  row.parent = declared.columns.parent and sometimes(4, key_value "parent")
  return row
end

---Returns the name of a table: mostly `likely`, if that is given.
function M.table(schema, likely)
  local name = random(5) > 1 and likely or any(NAMES)
  return schema[name] and name or M.table(schema)
end

function M.row(declared) return add_values(draw_key(declared), declared) end

-- Adds values for the first columns of an index. run.lua replaces "NULL" by null.
local function add_indexed(row, declared, index, count, has_nulls)
  for i = 1, count do
    local is_null = has_nulls and declared.columns[index[i]].type:find "?" and random(3) == 1
    row[index[i]] = is_null and "NULL" or column_value(index[i])
  end
  return row
end

local function draw_get(declared)
  local name = any(INDEXES)
  local index = declared.indexes[name]
  if not (index and index.unique) then return { kind = "get", key = draw_key(declared) } end
  return { kind = "get", index = name, key = add_indexed({}, declared, index, #index) }
end

local function draw_index_range(declared, name)
  local index = declared.indexes[name]
  local count = random(0, random(#index))
  local prefix = add_indexed({}, declared, index, count, true)
  local after = add_indexed(draw_key(declared), declared, index, #index, true)
  for column, value in pairs(random(4) > 1 and prefix or {}) do
    after[column] = value
  end
  local options = {
    after = sometimes(4, after),
    limit = sometimes(2, any { 1, 1, 2, 16, 17, 50 }),
    reverse = random(2) == 1,
  }
  local column = index[count + 1] or not declared.key[2] and declared.key[1]
  for _, option in ipairs(column and { "from", "to", "after" } or {}) do
    if random(5) == 1 then options[option] = column_value(column) end
  end
  if options.to ~= nil and options.from == nil and declared.columns[column].type:find "?" then
    options.from = "NULL" -- Only an optional column needs it.
  end
  return {
    kind = "range",
    index = name,
    prefix = count == 0 and "all" or prefix,
    options = options,
  }
end

local function draw_range(declared)
  local index = any(INDEXES)
  if declared.indexes[index] and random(4) > 1 then return draw_index_range(declared, index) end
  local count = random(0, #declared.key - 1)
  local column = declared.key[count + 1]
  local prefix, after = draw_key(declared, count), draw_key(declared)
  for name, value in pairs(random(4) > 1 and prefix or {}) do
    after[name] = value
  end
  return {
    kind = "range",
    prefix = count == 0 and "all" or prefix,
    options = {
      from = sometimes(3, key_value(column)),
      to = sometimes(3, key_value(column)),
      after = sometimes(3, any { after, key_value(column) }),
      limit = sometimes(2, any { 0, 1, 2, 16, 17, 50 }),
      reverse = random(2) == 1,
    },
  }
end

local function draw_deletion(declared)
  local count = random(0, #declared.key - 1)
  local column = declared.key[count + 1]
  local range = sometimes(8, "all")
    or {
      from = sometimes(8, -math.huge) or key_value(column),
      to = sometimes(8, math.huge) or key_value(column),
    }
  if count > 0 and count + 1 < #declared.key then
    if range == "all" then range = { from = -math.huge, to = math.huge } end
    range.column = column
  end
  local prefix = draw_key(declared, count)
  return { kind = "delete", key = count == 0 and "all" or prefix, range = range }
end

local function draw_operation(schema, name, depth)
  local declared, choice = schema[name], random(depth < 3 and 100 or 85)
  local is_wide = choice == 74 or choice == 75 or choice > 78 and choice <= 85 or choice > 93
  if highest and (is_wide and random(8) > 1 or random(3) == 1) then choice = 55 end
  if choice <= 35 then return { kind = "put", row = M.row(declared) } end
  if choice <= 55 then return draw_get(declared) end
  if choice <= 67 then
    local kind = any(TYPES)
    local clears = declared.columns[kind] and sometimes(3, kind)
    return {
      kind = "update",
      key = draw_key(declared),
      values = add_values({}, declared),
      clears = clears,
    }
  end
  if choice <= 73 then return { kind = "delete", key = draw_key(declared) } end
  if choice <= 75 then return draw_deletion(declared) end
  if choice <= 78 then return { kind = "fail" } end
  if choice <= 85 then return draw_range(declared) end
  local program = M.program(schema, name, depth + 1)
  if choice <= 93 then
    program[#program + 1] = sometimes(2, { kind = "fail" })
    return { kind = "savepoint", program = program }
  end
  local op = draw_range(declared)
  op.program, op.at = program, any { 1, 1, 2, 15, 16, 17 }
  op.each = sometimes(5, "put") or sometimes(20, "delete")
  return op
end

function M.program(schema, likely, depth)
  local program = {}
  for i = 1, random(4) do
    likely = M.table(schema, likely)
    program[i] = draw_operation(schema, likely, depth or 1)
    program[i].table = likely
  end
  return program
end

---Returns a program that only reads.
function M.query(schema)
  local name = M.table(schema)
  local range = draw_range(schema[name])
  range.table = name
  return { { kind = "get", table = name, key = draw_key(schema[name]) }, range }
end

return M
