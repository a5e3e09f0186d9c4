-- The tables that random SELECTs read, with their rows. They are small, because the oracle compares
-- all pairs of rows. But their values repeat often enough for statistics to change SQLite's plans.
local M = {}

local NAMES = { "ann", "Ann", "ANN", "bob", "Bob", "cy", "di", "zoë", "", "7" }
local STATUSES = { "done", "done", "done", "new", "open" }

local function pick(list) return list[math.random(#list)] end
local function often(value) return math.random(5) > 1 and value or nil end

-- Columns with the same name can be joined. `options` is the rest of the table's declaration.
local TABLES = {
  {
    name = "grants",
    columns = "team integer, doc integer, level integer, customer integer?, status string?",
    options = [[key = { "team", "doc", "level" },
      indexes = { { "status", "doc" }, { "customer" } }]],
    count = 240,
    row = function(i)
      local doc = i % 4 + 1
      local level = math.random(3) == 1 and math.random(4) or doc
      return { (i + 3) // 4, 10 * doc, level, often(math.random(30)), often(pick(STATUSES)) }
    end,
  },
  {
    name = "orders",
    columns = "id integer, customer integer, status string, level integer?, paid boolean, "
      .. "name string?, price number?",
    options = [[key = { "id" }, indexes = {
      { "customer", "id" }, { "status", "paid", "level" }, { "level" }, { "name" },
      open = { "customer", where = { status = { "new", "open" } } },
      priced = { "price", where = { paid = true } },
      by_name = { "name", ignore_case = true } }]],
    count = 120,
    row = function(i)
      local level, name, price = often(math.random(4)), often(pick(NAMES)), math.random(40) / 4
      return { i, math.random(8), pick(STATUSES), level, i > 80, name, often(price) }
    end,
  },
  {
    name = "customers",
    columns = "name string, customer integer, team integer?, doc integer?",
    options = [[key = { "name", "customer" }, large_rows = true,
      indexes = { by_number = { "customer", unique = true }, { "team", "doc" } }]],
    count = 20,
    row = function(i)
      return { pick(NAMES), i, often(math.random(8)), often(10 * math.random(5)) }
    end,
  },
  {
    name = "teams",
    columns = "team integer, name string?, level integer?",
    options = [[key = { "team" }]],
    count = 6,
    row = function(i) return { i, often(pick(NAMES)), often(math.random(4)) } end,
  },
  {
    name = "notes",
    columns = "name string, id integer, level integer?",
    options = [[key = { "name", "id" }]],
    count = 0,
  },
}

-- Returns the list of tables { name, options, count, columns, rows }. A column is
-- { name, type, is_optional, values }, with the values that it holds, and a row is a list with
-- gaps.
function M.generate(seed)
  math.randomseed(seed)
  local tables = {}
  for t, one in ipairs(TABLES) do
    local columns, rows = {}, {}
    for name, type, mark in one.columns:gmatch "(%a+) (%a+)(%??)" do
      table.insert(
        columns,
        { name = name, type = type, is_optional = mark == "?", values = {} }
      )
    end
    for i = 1, one.count do
      rows[i] = one.row(i)
      for c, column in ipairs(columns) do
        column.values[#column.values + 1] = rows[i][c]
      end
    end
    tables[t] = {
      name = one.name,
      options = one.options,
      count = one.count,
      columns = columns,
      rows = rows,
    }
  end
  return tables
end

-- Returns a value as a literal of SQL.
function M.literal(value)
  if value == nil then return "NULL" end
  if type(value) == "boolean" then return value and "1" or "0" end
  return type(value) == "string" and "'" .. value .. "'" or tostring(value)
end

-- Returns the source of an app that has these tables. Its command `fill` writes their rows.
-- `queries` is further Lua, or nil.
function M.app(tables, queries)
  local lines, puts = { 'local fsm = require "moonclave.fsm" { version = 1 }' }, {}
  for _, one in ipairs(tables) do
    local columns = {}
    for c, column in ipairs(one.columns) do
      columns[c] = ("%s = %q"):format(
        column.name,
        column.type .. (column.is_optional and "?" or "")
      )
    end
    local declare = "fsm.sql.tables.%s = { columns = { %s }, %s }"
    table.insert(lines, declare:format(one.name, table.concat(columns, ", "), one.options))

    for _, row in ipairs(one.rows) do
      local fields = {}
      for c, column in ipairs(one.columns) do
        fields[c] = ("%s = %q"):format(column.name, row[c])
      end
      table.insert(
        puts,
        ("ctx.sql.put(%q, { %s })"):format(one.name, table.concat(fields, ", "))
      )
    end
  end
  table.insert(lines, queries)
  return ("%s\nfunction fsm.commands.fill(_, _, ctx)\n%s\nend\nreturn fsm"):format(
    table.concat(lines, "\n"),
    table.concat(puts, "\n")
  )
end

local SQL_TYPES = { integer = "INTEGER", boolean = "BOOLEAN", number = "REAL", string = "TEXT" }

-- Statements read this list with json_each, and the oracle has it as the table `list`.
M.LIST = "json_each('[1, 3, 3, 10, 99, null]')"

-- Returns the SQL that stores the same rows in tables without keys, indexes or constraints.
function M.plain_sql(tables)
  local lines = { "CREATE TABLE list AS SELECT value FROM " .. M.LIST .. ";" }
  for _, one in ipairs(tables) do
    local columns = {}
    for c, column in ipairs(one.columns) do
      columns[c] = column.name .. " " .. SQL_TYPES[column.type]
    end
    table.insert(lines, ("CREATE TABLE %s (%s);"):format(one.name, table.concat(columns, ", ")))

    for _, row in ipairs(one.rows) do
      local values = {}
      for c = 1, #columns do
        values[c] = M.literal(row[c])
      end
      table.insert(
        lines,
        ("INSERT INTO %s VALUES (%s);"):format(one.name, table.concat(values, ","))
      )
    end
  end
  return table.concat(lines, "\n")
end

return M
