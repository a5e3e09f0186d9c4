-- Reads the tables of a SQLite database into the app's tables of the same names.
--
-- What the database derives from its own rows is imported only if the app declares it: views,
-- full-text indexes that keep no text, shadow tables, and generated columns. Any other data that
-- the app lacks is an error, except for a framework's list of its migrations.
local backups = require "moonclave.cli.backups"
local catalog = require "moonclave.cli.import.catalog"
local collections = require "moonclave.base.collections"
local contents = require "moonclave.cli.import.contents"
local databases = require "moonclave.database"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local formats = require "moonclave.cli.import.formats"
local names = require "moonclave.cli.import.names"
local numbering = require "moonclave.cli.import.numbering"
local order = require "moonclave.cli.export.order"
local printer = require "moonclave.base.printer"
local problem_lists = require "moonclave.cli.import.problems"
local program = require "moonclave.program"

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
---@field found SourceTable
---@field declared table
---@field select? string
---@field sources? table<string, string> for each declared column that is read, its name in SQL
---@field is_numbered? boolean whether the database lacks its key
---@field absent? string[] the declared columns that are not read
---@field first? integer the position of its first row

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

---@param sink ImportSink
---@param texts string[] names in the database
---@param first integer
---@param second integer
---@param flag string
local function reject_rivals(sink, texts, first, second, flag)
  local why = "%s and %s have the same name in the app: declare the second as %s, or add %s %s"
  local a, b, name = texts[first], texts[second], names.propose(texts)[second]
  sink.reject(
    nil,
    why:format(printer.quote(a), printer.quote(b), name, flag, format.argument(b))
  )
end

--- Returns the tables to import, with parents before their children. Raises an error with their
--- declaration if the app lacks some.
---@param database table
---@param schema table<string, table>
---@param options table
---@param sink ImportSink
---@return ImportedTable[]
local function choose_tables(database, schema, options, sink)
  local found = catalog.tables(database)
  local texts = collections.pluck(found, "name")
  local ignored = names.select(texts, formats.names(options.ignore_tables))
  local matched, rivals = names.match(texts, collections.keys(schema), ignored)
  local is_named = options.table and names.select(texts, { options.table })

  local chosen, sources, lacking, skipped, needs_table = {}, {}, {}, {}, false
  for i, each in ipairs(found) do
    local name = matched[i]
    local is_wanted = not ignored[i] and (not is_named or is_named[i] or name == options.table)
    if name then sources[name] = each end
    if is_wanted and name then
      table.insert(chosen, { name = name, declared = schema[name] })
    elseif is_wanted and rivals[i] and not each.is_derived then
      reject_rivals(sink, texts, rivals[i], i, "--ignore-tables")
    elseif is_wanted and (is_named and not rivals[i] or not each.is_derived) then
      -- The module of a virtual table may exist only in the database's own program.
      local is_readable, count = pcall(catalog.count_rows, database, each)
      each.obstacle = not is_readable and tostring(count) or nil
      needs_table = needs_table or is_named ~= nil or count ~= 0
      lacking[#lacking + 1], skipped[#skipped + 1] = each, each.name
    elseif is_wanted and each.type ~= "shadow" then
      table.insert(skipped, each.name)
    end
  end

  if needs_table then
    local propose = require "moonclave.cli.import.proposal.sqlite"
    propose {
      database = database,
      found = found,
      lacking = lacking,
      sources = sources,
      schema = schema,
      options = options,
    }
  elseif options.table and not chosen[1] then
    local why = "it has no table %s. Its tables are: %s"
    sink.reject(nil, why:format(options.table, table.concat(texts, ", ")))
  elseif skipped[1] then
    local text = "skips: the empty, derived or bookkeeping tables that the app does not have: "
    sink.note(text .. table.concat(skipped, ", "))
  end

  local sorted = {}
  for i, each in ipairs(order.sort_tables(chosen)) do
    sorted[i] = { name = each.name, declared = each.declared, found = sources[each.name] }
  end
  return sorted
end

--- Sets the fields that say how a table's declared columns are read. Adds its other columns to
--- `unknown`.
---@param database table
---@param each ImportedTable
---@param options table
---@param unknown string[]
---@param sink ImportSink
local function choose_columns(database, each, options, unknown, sink)
  local columns, ignored =
    catalog.columns(database, each.found, options.ignore_columns, each.name)
  local texts = collections.pluck(columns, "name")
  local declared = collections.pluck(each.declared.columns, "name")
  local matched, rivals = names.match(texts, declared, ignored)
  each.sources, each.absent = {}, {}
  for i, column in ipairs(columns) do
    if matched[i] then
      each.sources[matched[i]] = catalog.quoted(column.name)
    elseif rivals[i] and not column.is_generated then
      reject_rivals(sink, texts, rivals[i], i, "--ignore-columns")
    elseif not (ignored[i] or column.is_generated) then
      table.insert(unknown, each.name .. "." .. column.name)
    end
  end

  -- A rowid may be what other tables refer to, especially that of a full-text table.
  local key = numbering.column_of(each.declared, each.name)
  if key and not each.sources[key] then
    each.sources[key] = each.found.has_rowid and "_rowid_" or "row_number() OVER ()"
    each.is_numbered = true
  end
  for _, name in ipairs(declared) do
    each.absent[#each.absent + 1] = not each.sources[name] and name or nil
  end
  each.select = catalog.select(each.found, each.declared, each.sources)
end

--- Passes on the ids that AUTOINCREMENT has issued, because their rows may have been deleted. A
--- view may show any table.
---@param database table
---@param tables ImportedTable[]
---@param sink ImportSink
local function pass_used_ids(database, tables, sink)
  if not database:select "SELECT 1 FROM sqlite_master WHERE name = 'sqlite_sequence'"[1] then
    return
  end
  for _, row in ipairs(database:select "SELECT name, seq + 0 AS seq FROM sqlite_sequence") do
    for _, each in ipairs(tables) do
      if each.found.name == row.name or each.found.type == "view" then
        sink.used_id(math.tointeger(row.seq) or 0)
      end
    end
  end
end

--- Returns a SELECT that puts parents first, or nil if the table needs none. A user cannot sort a
--- table as easily as a file.
---@param database table
---@param each ImportedTable
---@return string?
local function sorted_select(database, each)
  local key, parents = each.declared.key[1], {}
  for _, column in ipairs(each.declared.columns) do
    local is_parent = column.references == each.name and each.sources[column.name]
    parents[#parents + 1] = is_parent or nil
  end
  if #parents ~= 1 or not each.sources[key] then return nil end

  local words = { key = each.sources[key], parent = parents[1], table = each.found.source }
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
  local places, absent, unknown, total = {}, {}, {}, 0
  for i, each in ipairs(tables) do
    choose_columns(database, each, options, unknown, sink)
    each.first = total + 1
    local count = catalog.count_rows(database, each.found)
    local sorted = count > UNSORTED_ROWS_MAX and sorted_select(database, each)
    places[i] =
      { name = each.name .. (sorted and " (parents first)" or ""), first = each.first }
    each.select, absent[each.name], total = sorted or each.select, each.absent, total + count
  end
  local problems = problem_lists.new(options)
  if unknown[1] then
    local text = "the app lacks %s of this database. Declare what is missing, or add "
      .. "--ignore-columns %s"
    local value = table.concat(unknown, ",")
    problems:add(nil, text:format(format.plural(#unknown, "column"), format.argument(value)))
    problems:add_flag("--ignore-columns", value)
  end
  sink.places { unit = "row", tables = places }
  for _, each in ipairs(tables) do
    if each.is_numbered and problems:is_empty() then
      sink.numbered(each.name)
      if each.found.has_rowid then sink.note "takes those numbers from SQLite's rowids" end
    end
  end
  sink.tables(absent)
  pass_used_ids(database, tables, sink)

  local function show(count) return format.plural(count, "row") end
  local progress <close> = backups.progress(sink.display, "checking", total, show)
  for _, each in ipairs(tables) do
    local function take(rows, last)
      if problems:is_empty() then sink.rows(each.name, rows) end
      progress(last)
    end
    local fault, cells, times =
      database:read(each.select, { [each.name] = each.declared }, options, each.first, take)
    problems:add_cells(cells)
    if fault then
      problems:add(fault.number, fault.why)
      break
    end
    formats.note_times(sink, each.name, times)
  end
  problems:raise(sink, "row")
end
