-- Random schemas and programs. Each column outside the key is named after its type.
local random = math.random
local M = {}

local KEYS = { t = { "b" }, t2 = { "a", "b" }, u = { "b", "a", "c" }, recent = { "c", "a" } }
local NAMES, TYPES =
  { "t", "t2", "u", "recent" }, { "boolean", "bytes", "integer", "number", "string" }
local VALUES = {
  a = { "", "a", "a\1", "ab", "B", "10", "9", "é" },
  boolean = { true, false },
  bytes = { "", "text", "\0\255", "12" },
  integer = { 0, -1, 255, 1 << 40, math.mininteger, math.maxinteger },
  number = { 0, -3, 2.0 ^ 53, 7.0, 0.1, 1e300 }, -- Only the first four can be defaults.
  string = { "", "it's", "007", "é", ("x"):rep(300) },
}

local function any(list) return list[random(#list)] end
local function sometimes(one_in, value)
  if random(one_in) == 1 then return value end
end

local function key_value(column)
  if column == "a" then return any(VALUES.a) end
  if random(20) == 1 then return any(VALUES.integer) end
  return column == "b" and random(-5, 30) or random(3)
end

local function draw_column(kind)
  if random(2) == 1 then return { type = kind .. "?" } end
  return {
    type = kind,
    default = kind == "number" and VALUES.number[random(4)] or any(VALUES[kind]),
  }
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
    if name == kept or random(8) > 1 then
      tables[name] =
        { key = KEYS[name], columns = columns, keep_ms = name == "recent" and 700 or nil }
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
  return row
end

---Returns the name of a table: mostly `likely`, if that is given.
function M.table(schema, likely)
  local name = random(5) > 1 and likely or any(NAMES)
  return schema[name] and name or M.table(schema)
end

function M.row(declared) return add_values(draw_key(declared), declared) end

local function draw_range(declared)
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
  return { kind = "delete", key = draw_key(declared, count), range = { [column] = range } }
end

local function draw_operation(schema, name, depth)
  local declared, dice = schema[name], random(depth < 3 and 100 or 85)
  if dice <= 35 then return { kind = "put", row = M.row(declared) } end
  if dice <= 55 then return { kind = "get", key = draw_key(declared) } end
  if dice <= 67 then
    local kind = any(TYPES)
    local clears = declared.columns[kind] and sometimes(3, kind)
    return {
      kind = "update",
      key = draw_key(declared),
      values = add_values({}, declared),
      clears = clears,
    }
  end
  if dice <= 73 then return { kind = "delete", key = draw_key(declared) } end
  if dice <= 75 then return draw_deletion(declared) end
  if dice <= 78 then return { kind = "fail" } end
  if dice <= 85 then return draw_range(declared) end
  local program = M.program(schema, name, depth + 1)
  if dice <= 93 then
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
