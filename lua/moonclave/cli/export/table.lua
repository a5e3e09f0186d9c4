-- Exports one SQL table as CSV or TSV, in a form that `moonclave import` reads back.
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local csv = require "moonclave.cli.csv"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local order = require "moonclave.cli.export.order"
local outputs = require "moonclave.base.outputs"
local printer = require "moonclave.base.printer"
local rows = require "moonclave.cli.backups.rows"
local sql = require "moonclave.cli.sql"

local M = {}

local PAGE_ROWS = 32

---Returns the declaration of the table that --table names.
---@param stored table  the stored schema
---@param options table
---@return table
local function find_table(stored, options)
  local schema = dormant.declared(stored)
  local declared = schema[options.keys[1]]
  if not declared or options.keys[2] then
    fail(
      "not_found",
      "%s is not an SQL table, and the app has %s. A table of the state has no fixed columns: "
        .. "export it to a FILE.jsonl",
      options.table,
      next(schema) and table.concat(printer.sorted_keys(schema), ", ") or "none"
    )
  end
  return declared
end

---@param declared table
---@return string[]  the names of the key's columns, and then those of the others
local function columns_of(declared)
  local columns = { table.unpack(declared.key) }
  for _, column in ipairs(declared.columns) do
    if not collections.contains(declared.key, column.name) then
      columns[#columns + 1] = column.name
    end
  end
  return columns
end

---@param names string[]
---@return string
local function quoted(names) return '"' .. table.concat(names, '", "') .. '"' end

---Writes the rows of a table that refers to itself, each after its parents.
---@param writer csv.Writer
---@param copy table  see backups/rows.lua
---@param name string
---@param declared table
local function write_parents_first(writer, copy, name, declared)
  local columns = columns_of(declared)
  local page = { columns = columns, rows = {} }
  copy.hex_blobs = true
  order.each_row(copy, name, declared, function(row)
    local values = {}
    for i, column in ipairs(columns) do
      values[i] = row[column] == nil and channel.null or row[column]
    end
    table.insert(page.rows, values)
    if #page.rows < PAGE_ROWS then return end
    writer:add(page)
    page.rows = {}
  end)
  writer:add(page)
end

---Runs `moonclave export` for a format other than JSON lines.
---@param options table
---@param cluster table
---@param backup table?  see archive/offline.lua; if given, it is read instead of the cluster
---@return table? summary
---@return string? text
function M.run(options, cluster, backup)
  local path, name = options[1] or "-", options.keys[1]
  local declared = find_table(backup and backup.sql_tables or sql.schema(cluster), options)
  local columns = columns_of(declared)
  local header = table.concat(columns, options.format == "tsv" and "\t" or ",") .. "\n"
  local replaces_rows = path ~= "-" and outputs.check_replaceable_table(path, header)

  csv.check_imports(cluster, options, backup, name)
  local file <close> = backups.create(path)
  local writer = csv.new(options, path, file)
  if backup then
    backup:check_rows()
    backup.rows:protect()
  end

  local statement = ('SELECT %s FROM "%s" ORDER BY %s'):format(
    quoted(columns),
    name,
    quoted(rows.order_of(declared))
  )
  if collections.contains(collections.pluck(declared.columns, "references"), name) then
    local function write(copy) write_parents_first(writer, copy, name, declared) end
    if backup then
      write(backup.rows)
    else
      writer:with_copy(cluster, write)
    end
  elseif backup then
    writer:select_copy(backup.rows, statement)
  else
    writer:select(cluster, statement)
  end

  -- The user may have typed `export` for the first `import`, and have no other copy of the file.
  if replaces_rows and writer.rows == 0 then
    fail(
      "usage",
      "%s has rows, and the table %s has none: to load them, use `moonclave import`. "
        .. "Otherwise remove the file, or write to stdout with --format %s",
      path,
      name,
      options.format
    )
  end
  file:keep()

  writer:report_formulas()
  local text = ("%s: %s, %s"):format(
    path == "-" and "export" or path,
    format.plural(writer.rows, "row"),
    format.bytes(writer.bytes)
  )
  if path == "-" then return cluster:print(text) end
  return { rows = writer.rows, bytes = writer.bytes, apostrophes = writer.formulas }, text
end

return M
