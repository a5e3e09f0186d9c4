-- Reads the tables of a SQLite database into the app's tables of the same names.
--
-- What the database derives from its own rows is imported only if the app declares it: views,
-- virtual tables, the shadow tables that hold their data, and generated columns. Any other data
-- that the app lacks is an error, except for a framework's list of its migrations.
local backups = require "moonclave.cli.backups"
local collections = require "moonclave.base.collections"
local contents = require "moonclave.cli.import.contents"
local databases = require "moonclave.database"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local formats = require "moonclave.cli.import.formats"
local order = require "moonclave.cli.export.order"
local program = require "moonclave.program"

local TABLES = [[SELECT name, type FROM pragma_table_list
  WHERE schema = 'main' AND name NOT LIKE 'sqlite\_%' ESCAPE '\' ORDER BY name]]
-- Frameworks describe the database's own schema in these tables.
local BOOKKEEPING = collections.set {
  "__diesel_schema_migrations",
  "__drizzle_migrations",
  "__efmigrationshistory",
  "_prisma_migrations",
  "_sqlx_migrations",
  "alembic_version",
  "android_metadata",
  "ar_internal_metadata",
  "django_migrations",
  "flyway_schema_history",
  "goose_db_version",
  "knex_migrations",
  "knex_migrations_lock",
  "room_master_table",
  "schema_migrations",
  "sequelizemeta",
}
local ORDINARY, HIDDEN = "0", "1" -- in table_xinfo; other columns are generated
local UNSORTED_ROWS_MAX = 1000 -- These fit into a batch, where children may precede their parents.

-- These statements list the keys of a table that refers to itself, with parents first. The rows of
-- cycles are never reached. A + removes a column's affinity, which could keep SQLite from using an
-- index.
local RANKING = {
  "CREATE TEMP TABLE _links AS SELECT +{key} AS child, +{parent} AS parent FROM {table}",
  "CREATE INDEX temp._by_parent ON _links (parent, child)",
  "CREATE TEMP TABLE {ranks} (_key UNIQUE)",
  [[WITH RECURSIVE reached(id) AS (
      SELECT child FROM _links
        WHERE parent IS NULL OR parent = child OR parent NOT IN (SELECT child FROM _links)
      UNION SELECT child FROM reached CROSS JOIN _links ON parent = +id)
    INSERT INTO {ranks} SELECT id FROM reached]],
  "DROP TABLE _links",
}
local BY_RANK = " ORDER BY (SELECT rowid FROM {ranks} WHERE _key = +{key}) NULLS LAST"

---@class ImportedTable
---@field name string in the app
---@field source string in the database, quoted
---@field declared table
---@field select? string
---@field is_present? table<string, boolean> whether a column is read
---@field absent? string[] the declared columns that are not read
---@field first? integer the position of its first row

---@param name string
---@return string
local function quoted(name) return '"' .. name:gsub('"', '""') .. '"' end

--- Returns names as the value of a flag, for a shell.
---@param names string[]
---@return string
local function as_value(names)
  local value = table.concat(names, ",")
  return value:find "^[%w_.,]+$" and value or format.shell_word(value)
end

--- Returns the absolute path of a database, which SQLite cannot take for a URI.
---@param path string
---@param sink ImportSink
---@return string
local function check_file(path, sink)
  if path == "-" or program.is_special(path) then
    sink.reject(nil, "a SQLite database must be a regular file")
  end
  local file <close>, why, number = io.open(path, "rb")
  if not file then fail(number == 2 and "not_found" or "io_error", "%s", why) end
  why = contents.objection(assert(file):read(100) or "", "sqlite")
  if why then sink.reject(nil, why) end
  return assert(program.path(path))
end

--- The index that SQLite would choose may need a collation that only the database's program has.
---@param database table
---@param source string
---@return integer
local function count_rows(database, source)
  local sql = ("SELECT count(*) AS n FROM %s NOT INDEXED"):format(source)
  return tonumber(database:select(sql)[1].n) --[[@as integer]]
end

--- Returns the tables to import, with parents before their children.
---@param database table
---@param schema table<string, table>
---@param options table
---@param sink ImportSink
---@return ImportedTable[]
local function choose_tables(database, schema, options, sink)
  local ignored = collections.set(formats.names(options.ignore_tables))
  local found, chosen, names, unknown, skipped = database:select(TABLES), {}, {}, {}, {}
  for _, each in ipairs(found) do
    local name = each.name:lower()
    local is_wanted = not ignored[name] and name == (options.table or name)
    if is_wanted and schema[name] then
      table.insert(chosen, { name = name, declared = schema[name] })
      names[name] = each.name
    elseif is_wanted and each.type == "table" and not BOOKKEEPING[name] then
      table.insert(
        count_rows(database, quoted(each.name)) > 0 and unknown or skipped,
        each.name
      )
    elseif is_wanted and each.type ~= "shadow" then
      table.insert(skipped, each.name)
    end
  end
  if skipped[1] then
    local text = "skips: the empty, derived or bookkeeping tables that the app does not have: "
    sink.note(text .. table.concat(skipped, ", "))
  end

  if options.table and not chosen[1] then
    local all = table.concat(collections.pluck(found, "name"), ", ")
    sink.reject(nil, ("it has no table %s. Its tables are: %s"):format(options.table, all))
  elseif unknown[1] then
    local text = "the app lacks %s of this database. Declare what is missing, choose one table "
      .. "with --table, or add --ignore-tables %s. %s"
    local count = format.plural(#unknown, "table")
    sink.reject(nil, text:format(count, as_value(unknown), formats.describe_tables(schema)))
  end

  local sorted = {}
  for i, each in ipairs(order.sort_tables(chosen)) do
    sorted[i] =
      { name = each.name, declared = each.declared, source = quoted(names[each.name]) }
  end
  return sorted
end

--- Returns the SELECT of a table's declared columns. Adds its other columns to `unknown`.
---@param database table
---@param each ImportedTable
---@param ignored table<string, boolean>
---@param unknown string[]
---@return string
local function select_of(database, each, ignored, unknown)
  local names, values = collections.pluck(each.declared.columns, "name"), {}
  local is_declared, is_present = collections.set(names), {}
  for _, column in ipairs(database:select(("PRAGMA table_xinfo(%s)"):format(each.source))) do
    local name = column.name:lower()
    if not (ignored[name] or ignored[each.name .. "." .. name] or column.hidden == HIDDEN) then
      is_present[name] = true
      if column.hidden == ORDINARY and not is_declared[name] then
        table.insert(unknown, each.name .. "." .. column.name)
      end
    end
  end

  each.is_present, each.absent = is_present, {}
  for i, name in ipairs(names) do
    values[i] = is_present[name] and quoted(name) or "NULL"
    each.absent[#each.absent + 1] = not is_present[name] and name or nil
  end
  -- An index would give the rows another order than a user sees in the table.
  return ("SELECT %s FROM %s NOT INDEXED"):format(table.concat(values, ", "), each.source)
end

--- Returns a SELECT that puts parents first, or nil if the table needs none. A user cannot sort a
--- table as easily as a file.
---@param database table
---@param each ImportedTable
---@return string?
local function sorted_select(database, each)
  local key, parents = each.declared.key[1], {}
  for _, column in ipairs(each.declared.columns) do
    local is_parent = column.references == each.name and each.is_present[column.name]
    parents[#parents + 1] = is_parent and column.name or nil
  end
  if #parents ~= 1 or not each.is_present[key] then return nil end

  local words = { key = quoted(key), parent = quoted(parents[1]), table = each.source }
  words.ranks = "_ranks_" .. each.name
  local function filled(sql) return (sql:gsub("{(%l+)}", words)) end
  if not database:select(filled "SELECT 1 FROM {table} WHERE {parent} > {key} LIMIT 1")[1] then
    return nil
  end
  for _, sql in ipairs(RANKING) do
    database:select(filled(sql))
  end
  return each.select .. filled(BY_RANK)
end

---@type ImportReader
return function(path, schema, options, sink)
  local database <close> = databases.open(check_file(path, sink))
  local tables = choose_tables(database, schema, options, sink)
  local ignored, unknown = collections.set(formats.names(options.ignore_columns)), {}
  local places, absent, total = {}, {}, 0
  for i, each in ipairs(tables) do
    each.select, each.first = select_of(database, each, ignored, unknown), total + 1
    local count = count_rows(database, each.source)
    local sorted = count > UNSORTED_ROWS_MAX and sorted_select(database, each)
    places[i] =
      { name = each.name .. (sorted and " (parents first)" or ""), first = each.first }
    each.select, absent[each.name], total = sorted or each.select, each.absent, total + count
  end
  if unknown[1] then
    local text = "the app lacks %s of this database. Declare what is missing, or add "
      .. "--ignore-columns %s"
    sink.reject(nil, text:format(format.plural(#unknown, "column"), as_value(unknown)))
  end
  sink.places { unit = "row", tables = places }
  sink.tables(absent)

  local function show(count) return format.plural(count, "row") end
  local progress <close> = backups.progress(sink.display, "checking", total, show)
  for _, each in ipairs(tables) do
    local function take(rows, last)
      sink.rows(each.name, rows)
      progress(last)
    end
    local fault, times =
      database:read(each.select, { [each.name] = each.declared }, options, each.first, take)
    if fault then sink.reject(fault.number, ("column %s: %s"):format(fault.key, fault.why)) end
    formats.note_times(sink, each.name, times)
  end
end
