-- Makes random declared SELECTs on the tables of tables.lua, and calls of them. Most name one row
-- by its key, which a node answers without SQLite. The others come close to that form, or have a
-- value that SQLite converts.
local data = require "support.workloads.selects.tables"

local M = {}

local CALLS = 10 -- of each query
local NEAR_MISSES =
  { " OR 1 = 1", " + 1", " COLLATE ignore_case", " AND 0", " LIMIT 1 OFFSET 1" }
local SOME_VALUES = { boolean = true, integer = 1, number = 0.5, string = "cy" }
local SAME_ENDS = { "", "", " LIMIT 1", " /* OR 1 */" }

local function chance(percent) return math.random(100) <= percent end
local function pick(list) return list[math.random(#list)] end

local function spell(name) return pick({ "%s", "%s", '"%s"', "[%s]" }):format(name) end

local function columns_of(source)
  if chance(30) then return "*", source.columns end
  local names, columns = {}, {}
  for _, column in ipairs(source.columns) do
    if chance(50) or column == source.columns[#source.columns] and not columns[1] then
      local at = math.random(#columns + 1)
      table.insert(columns, at, column)
      table.insert(names, at, spell(chance(20) and column.name:upper() or column.name))
    end
  end
  return table.concat(names, ", "), columns
end

-- Returns a list of { position, parameter, type }, in random order, and whether it has the key.
local function conditions_of(source)
  local conditions, has_user, has_key = {}, false, true
  for position, column in ipairs(source.columns) do
    local is_in_key = source.options:match("key = (%b{})"):find(column.name)
    if chance(is_in_key and 2 or 94) then
      has_key = has_key and not is_in_key
    else
      local is_user = not has_user and chance(column.type == "string" and 50 or 2)
      has_user = has_user or is_user
      table.insert(conditions, math.random(#conditions + 1), {
        position = position,
        parameter = is_user and "user" or "p" .. position,
        type = chance(30) and column.type or "any",
      })
    end
  end
  return conditions, has_key
end

-- Returns a value for the condition. It is usually the row's, with the column's type.
local function value_for(condition, source, row)
  local value = row[condition.position]
  if chance(10) then
    value = (source.rows[math.random(source.count + 1)] or {})[condition.position]
  end
  if value == nil and chance(20) then return nil end
  if value == nil then value = SOME_VALUES[source.columns[condition.position].type] end
  if condition.parameter == "user" then return value ~= "" and tostring(value) or nil end
  if condition.type ~= "any" or chance(92) then return value end
  return pick {
    tostring(value),
    tostring(value),
    tonumber(value) or 7,
    (tonumber(value) or 7) + 0.0,
  }
end

local function add_query(tables, name, queries, calls)
  local source = pick(tables)
  local list, columns = columns_of(source)
  local conditions, is_one_row = conditions_of(source)
  local parts, types = {}, {}
  for i, condition in ipairs(conditions) do
    local column = spell(source.columns[condition.position].name)
    local operator = chance(98) and pick { " = ", "=", " == " } or pick { " >= ", " <> " }
    is_one_row = is_one_row and not operator:find ">"
    parts[i] = column .. operator .. ":" .. condition.parameter
    if condition.parameter ~= "user" then
      table.insert(types, ("%s = '%s?'"):format(condition.parameter, condition.type))
    end
  end
  local where = parts[1] and table.concat(parts, pick { " AND ", "\nand " }) or "1"
  local ending = pick(chance(10) and NEAR_MISSES or SAME_ENDS)
  if ending:find "LIMIT" and not is_one_row then ending = "" end -- It could keep any row.
  local sql = ("SELECT %s FROM %s WHERE %s%s"):format(list, spell(source.name), where, ending)
  local declare =
    "fsm.sql.queries.%s = %q fsm.declare.%s = { access = 'user', arguments = { %s } }"
  table.insert(queries, declare:format(name, sql, name, table.concat(types, ", ")))

  for _ = 1, CALLS do
    local row, values = source.rows[math.random(source.count + 1)] or {}, {}
    for _, condition in ipairs(conditions) do
      values[condition.parameter] = value_for(condition, source, row)
    end
    local plain = sql:gsub(
      ":(%w+)",
      function(parameter) return data.literal(values[parameter]) end
    )
    local user = values.user
    values.user = nil
    table.insert(calls, {
      sql = plain,
      plain = plain,
      query = name,
      arguments = values,
      user = user,
      columns = columns,
    })
  end
end

-- Returns the Lua that declares the queries, and about `count` calls. Each call is a statement for
-- the oracle, with the further fields { query, arguments, user, columns }.
function M.generate(tables, count)
  local queries, calls = {}, {}
  for i = 1, count // CALLS do
    add_query(tables, "q" .. i, queries, calls)
  end
  return table.concat(queries, "\n"), calls
end

return M
