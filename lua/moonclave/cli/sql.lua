-- Ad hoc SQL, for `moonclave sql` and the REPL. `cluster` is the object of cluster.lua, and the
-- functions raise the same errors.
local collections = require "moonclave.base.collections"
local contents_of = require "moonclave.sandbox.indexes".contents_of
local describe_search = require "moonclave.sandbox.indexes".describe_search
local errors = require "moonclave.base.errors"
local nearest = require "moonclave.program".nearest
local normalized = require "moonclave.cli.statements".normalized
local null = require "moonclave.channel".null
local object = require "moonclave.fsmcore".object
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local without_tombstones = require "moonclave.sandbox.schema".without_tombstones

local M = {}

local SELECT_S = 65 -- a node ends a SELECT after a minute
local SCHEMA_S = 2 -- how long a suggestion waits for the names of the tables

M.TABLE_COLUMNS = { "table", "key", "columns", "indexes" }

-- Returns a record with M.TABLE_COLUMNS for each table of a schema (src/replicated/rows/schema.h).
function M.describe(schema)
  local list = {}
  for name, declared in pairs(without_tombstones(schema)) do
    local columns, indexes = {}, {}
    for i, one in ipairs(declared.columns) do
      columns[i] = one.name .. " " .. (one.json or one.type) .. (one.optional and "?" or "")
      if one.default ~= nil then
        columns[i] = columns[i] .. " = " .. printer.line(one.default)
      end
      if one.references then
        local action = one.on_delete and " (" .. one.on_delete .. ")" or ""
        columns[i] = columns[i] .. " references " .. one.references .. action
      end
    end

    for i, index in ipairs(declared.indexes) do
      indexes[i] = table.concat(index, ", ")
    end
    for _, index in ipairs(declared.named_indexes or {}) do
      local unique = index.unique and "unique " or ""
      indexes[#indexes + 1] = ("%s: %s%s"):format(index.name, unique, contents_of(index))
    end
    if declared.search then indexes[#indexes + 1] = "search " .. describe_search(declared) end

    list[#list + 1] = {
      table = name,
      key = table.concat(declared.key, ", "),
      columns = table.concat(columns, ", "),
      indexes = indexes[1] and table.concat(indexes, "; "),
    }
  end

  if not list[1] then
    errors.fail(
      "not_found",
      "the app has no SQL tables: `moonclave help guide/sql` says how to declare them"
    )
  end
  table.sort(list, function(a, b) return a.table < b.table end)
  return list
end

-- Returns the schema of the app's tables. With `name`, raises an error unless it has that table.
function M.schema(cluster, name)
  local schema = (cluster:rpc "app".sql or {}).tables or {}
  if not name or schema[name] then return schema end
  local meant = nearest(name, printer.sorted_keys(schema))
  if meant then
    errors.fail("not_found", "there is no table %s: did you mean %s?", name, meant)
  end
  local names = next(schema) and table.concat(printer.sorted_keys(schema), ", ")
    or "no SQL tables"
  errors.fail("not_found", "there is no table %s: the app has %s", name, names)
end

-- Returns the result of M.describe for the app's tables.
function M.tables(cluster) return M.describe(M.schema(cluster)) end

-- Converts a result with `columns` and `rows`. Returns its rows as records, and the names of its
-- columns in order. A name that several columns have is numbered, as in n, n:2.
function M.records(result)
  local columns, taken, rows = {}, {}, {}
  for i, name in ipairs(result.columns) do
    columns[i] = taken[name] and name .. ":" .. i or name
    taken[name] = true
  end
  for r, values in ipairs(result.rows) do
    rows[r] = object {}
    for i, name in ipairs(columns) do
      if values[i] ~= null then rows[r][name] = values[i] end
    end
  end
  return rows, columns
end

-- Returns the names of the columns of the tables that a statement mentions, or else of all tables,
-- and the names of those tables. With `qualifier`, only the table with that name or alias counts.
function M.names_in(schema, statement, qualifier)
  local text = normalized(statement):gsub(" as ", " ")
  local all, mentioned, columns = printer.sorted_keys(schema), {}, {}
  for _, name in ipairs(all) do
    local alias = qualifier and qualifier ~= name and "%s+" .. qualifier or ""
    if text:find("%f[%w_]" .. name .. alias .. "%f[^%w_]") then
      mentioned[#mentioned + 1] = name
    end
  end

  local tables = mentioned[1] and mentioned or all
  for _, name in ipairs(tables) do
    collections.append(columns, collections.pluck(schema[name].columns, "name"))
  end
  return columns, tables
end

-- Adds a near name to SQLite's message about an unknown table or column.
function M.suggest(message, schema, statement)
  local kind, path = message:lower():match 'no such (%a+): "?([%w_.]+)'
  if kind ~= "table" and kind ~= "column" then return message end
  local wrong = path:match "[%w_]*$"
  local names = kind == "table" and printer.sorted_keys(schema)
    or M.names_in(schema, statement, path:match "([%w_]+)%.[%w_]*$")
  local meant = nearest(wrong, names)
  if not meant or meant == wrong then return message end
  return ("%s: did you mean %s?"):format(
    message:gsub(" %- should this be a string.*", ""),
    meant
  )
end

-- Sends the query "$sql". Returns its result, or nil and an error. `options` may have `consistency`
-- and `timeout`.
function M.ask(cluster, request, options)
  local result, err = cluster.client:query("$sql", request, {
    node = cluster.target,
    address = cluster.address,
    consistency = options.consistency,
    timeout = options.timeout or SELECT_S,
  })
  if err and tostring(err.message):find "no such " then
    local where = { node = cluster.target, address = cluster.address, timeout = SCHEMA_S }
    local app = cluster.client:rpc("app", nil, where) or {}
    err.message = M.suggest(err.message, (app.sql or {}).tables or {}, request.sql)
  end
  return result, err and errors.of(err)
end

-- Adds CSV to the advice in the error message of a result that is too large.
function M.advise(message)
  return (
    message:gsub("read it in pages.*", "%0, or use `moonclave sql --csv`, or csv() in the REPL")
  )
end

-- Runs a SELECT, and returns { columns, rows }.
function M.run(cluster, statement, arguments, options)
  local request = { sql = statement, arguments = arguments, columns = true }
  local result, err = M.ask(cluster, request, options)
  if err and err.code == "too_large" then err.message = M.advise(err.message) end
  return result or error(err, 0)
end

-- Returns a text such as "3 rows".
function M.count(rows) return plural(#rows, "row") end

-- Like M.run, but returns the results of M.records.
function M.select(...) return M.records(M.run(...)) end

return M
