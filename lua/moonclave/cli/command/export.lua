local backups = require "moonclave.cli.backups"
local csv = require "moonclave.cli.csv"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local fail = require "moonclave.base.errors".fail
local files = require "moonclave.cli.archive.files"
local flags = require "moonclave.cli.shell.flags"
local format = require "moonclave.base.format"
local modules = require "moonclave.cli.stored.modules"
local offline = require "moonclave.cli.archive.offline"
local order = require "moonclave.cli.export.order"
local outputs = require "moonclave.base.outputs"
local parse_path = require "moonclave.cli.export.path"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"
local rows = require "moonclave.cli.backups.rows"
local terminal = require "moonclave.cli.shell.terminal"
local tty = require "moonclave.tty"
local writer = require "moonclave.cli.export.writer"

-- Returns { name, declared } for each SQL table of a schema that is to be exported, sorted by name.
-- An export is for an app that has the same declarations, so it leaves out what is dormant.
local function select_tables(stored, options)
  local selected, keys, schema = {}, options.keys
  schema, options.omits_dormant = dormant.declared(stored)
  if options.without_rows then return selected end
  for _, name in ipairs(printer.sorted_keys(schema)) do
    if #keys == 0 or #keys == 1 and keys[1] == name then
      selected[#selected + 1] = { name = name, declared = schema[name] }
    end
  end
  return selected
end

-- The next two functions call begin(the cluster's id, index, app), where `app` has the app's
-- `version`, and the versions and `kinds` of its `modules`. They then call feed(data) for each
-- piece of the state, and return the result of select_tables.

local function read_cluster(cluster, options, tables, begin, feed)
  local node = backups.one_node(cluster)
  if (options[1] or "-") == "-" and tty.isatty(1) then
    node = setmetatable({ wait_text = function() end }, { __index = node })
  end

  local function describe_app()
    local app = node:rpc "app"
    return {
      selected = select_tables((app.sql or {}).tables or {}, options),
      version = app.version,
      modules = app.modules,
      kinds = app.kinds,
    }
  end

  local status = node:rpc "status"
  node.require_app(status)
  local app = describe_app()
  local selected = app.selected
  if selected[1] and status.tables_indexes and status.tables_indexes.failed > 0 then
    cluster:print(
      "warning: rows of the cluster break a unique index or a reference, so an app with that rule "
        .. "cannot import them. `moonclave health` names the rule"
    )
  end

  local _ <close> = backups.fetch(node, {
    what = "export",
    consistency = options.consistency,
    timeout = options.timeout,
    stream = feed,
    tables = selected[1] ~= nil,
    rows = function(bytes) tables:feed(bytes) end,
    begin = function(index) begin(status.cluster, index, app) end,
  })

  -- No migration converts imported data, so the first line must have the versions of this data.
  if printer.json(describe_app()) == printer.json(app) then return selected end
  fail(
    "conflict",
    "a deploy or a restore has changed the SQL tables or a version during the export: "
      .. "repeat the command"
  )
end

local function read_backup(backup, options, begin, feed)
  local selected = select_tables(backup.sql_tables, options)
  if selected[1] then backup:check_rows() end
  backup.rows:protect()
  begin(backup.about.cluster, backup.about.index, {
    version = backup.machine:version(),
    modules = modules.versions(backup.machine),
    kinds = modules.kinds(backup.machine),
  })
  feed(writer.before_state(backup.reader:system().fence_offset))
  backup.reader:state(feed)
  return selected
end

-- A file with one of these extensions would not be what its name says.
local OTHER_FORMATS =
  " xlsx xlsm xlsb xls ods fods numbers parquet db sqlite sqlite3 sql xml html pdf "

-- Returns the format that the name of the file asks for.
local function format_of(path)
  local name = path:lower()
  local extension = name:match "%.(%w+)$" or ""
  if extension == "csv" or extension == "tsv" then return extension end
  if
    name:find "%.[ct]sv%.[gx]z$"
    or name:find "%.[ct]sv%.zst$"
    or name:find "%.[ct]sv%.zip$"
  then
    flags.usage("%s: export does not compress: use --format csv in a pipe, as with gzip", path)
  end
  if not OTHER_FORMATS:find(" " .. extension .. " ", 1, true) then return "export" end
  flags.usage(
    "%s: export writes JSON lines, CSV and TSV, but no .%s files: for a spreadsheet, name a "
      .. "FILE.csv and add --table. --format overrides the extension",
    path,
    extension
  )
end

local function check_format(options, path)
  options.format = options.format or format_of(path)
  if options.format == "export" then
    if options.verbatim then
      flags.usage "--verbatim is for CSV: JSON lines are always exact"
    end
    if path ~= "-" then outputs.check_replaceable(path, "export") end
  elseif not options.table then
    flags.usage "CSV holds one SQL table: add --table NAME. `moonclave sql` lists them"
  elseif options.without_rows then
    flags.usage "--without-rows cannot be used with CSV or TSV"
  end
end

return {
  topic = "data",
  summary = "write the state as JSON lines, or an SQL table as CSV",
  usage = "[FILE] [--table PATH] [--addr HOST:PORT] [flags]",
  help = [[
Writes the state and the SQL tables as of one log index as JSON lines, one for each record, expiry
and row. Without FILE, or with `-`, it writes to stdout. The node keeps serving. `moonclave import`
reads the lines back exactly. Timers, the app and the settings are only in a backup.
`moonclave help data/the-export-format` describes the lines. An existing FILE is replaced only if
it is an export, or empty. Only its owner can read the file, even if you redirect the output.

  moonclave export state.jsonl
  moonclave export --table items | jq -c 'select(.value.revision > 100)'

A FILE that ends in .csv or .tsv gets the one SQL table that --table names, with a header. For
spreadsheets, it begins with a byte order mark, and a text that would run as a formula, such as
=1+1, gets an apostrophe before it. --verbatim writes exact values and no mark, which
`moonclave import --verbatim` reads back. An existing FILE is replaced only if it has the same
header, and never by an empty table. The key's columns come first, and the others follow by name.
A table that an unfinished import has locked is rejected. A table that is too
large for one reply needs enough free space beside FILE for a copy of all tables.
`moonclave help sql` describes the cells.

  moonclave export people.csv --table people
  moonclave export --format csv --table people --verbatim | gzip > people.csv.gz

Exporting from a cluster needs the role `operate`. With --backup, the command reads a backup or an
archive instead, and needs no running node. No time passes in a backup, so the export includes data
that timers, expiries or keep_ms have removed since. `moonclave help backups/recover-deleted-data`
shows how to put such data back.

  moonclave export lost.jsonl --backup /mnt/archive/kv --to 81233 --table items
]],
  connects = function(options) return not options.backup end,
  arguments = { "FILE" },
  flags = {
    { "table", "only this table: items, or dbs[1].keys", value = "PATH" },
    {
      "format",
      "csv, tsv, or export for JSON lines; the default depends on the extension of FILE",
      value = "WORD",
      one_of = { "csv", "tsv", "export" },
      unstable = true,
    },
    csv.VERBATIM,
    flags.CONSISTENCY,
    offline.BACKUP,
    offline.TO,
    offline.IGNORE_HASHES,
    files.VIA,
    { "json", "print the summary as JSON; needs a FILE" },
    {
      "timeout",
      "how long the node may take to begin (60)",
      value = "SECONDS",
      min = 1,
      max = 86400,
      default = 60,
    },
    { "without-rows", "leave out the rows of the SQL tables; works even if they are damaged" },
  },
  excludes = { backup = "consistency" },
  requires = { ["ignore-hashes"] = "to" },
  check = function(options)
    offline.check(options)
    local path = options[1] or "-"
    options.keys = parse_path(options.table)
    if options.backup and (program.path(path) or path) == program.path(options.backup) then
      flags.usage("%s is the backup itself: name another file for the lines", path)
    end
    if program.folder(path) then
      flags.usage("%s is a folder: name a file, as in %s/state.jsonl", path, path)
    end
    if path == "-" and options.json then
      flags.usage "--json needs a FILE, because the lines would go to stdout"
    end
    check_format(options, path)
  end,
  run = function(options, cluster)
    -- Large, short-lived strings pass through a small heap. The incremental collector would
    -- traverse all of the program's code again after every few of them.
    collectgarbage "generational"

    local path, size = options[1] or "-", 0
    local first, feed, counts
    cluster = cluster or terminal.alone(options)
    local backup <close> = options.backup and offline.open(cluster, options, path)
    if options.format ~= "export" then
      return require "moonclave.cli.export.table".run(options, cluster, backup)
    end
    local file <close> = backups.create(path)

    local function begin(id, index, app)
      first = {
        cluster = id,
        index = index,
        version = app.version,
        modules = next(app.modules or {}) and app.modules,
        kinds = next(app.kinds or {}) and app.kinds,
        table = options.keys[1] and options.keys,
      }
    end

    local function write(text) -- the first line waits until the table is found
      if text == "" then return end
      if size == 0 then
        first.fence_offset = counts.fence_offset > 0 and counts.fence_offset or nil
        text = printer.json { export = first } .. "\n" .. text
      end
      text = format.printable_json(text)
      size = size + #text
      file:write(text)
    end

    feed, counts = writer.new(options.keys, write)
    local fetched <close> = not backup and rows.new(path)
    local tables = fetched or backup.rows
    local selected = backup and read_backup(backup, options, begin, feed)
      or read_cluster(cluster, options, tables, begin, feed)
    feed(nil)
    counts.rows = selected[1] and order.write(tables, selected, write)
    if options.table and counts.value == 0 and not selected[1] then
      fail(
        "not_found",
        "the state has no %s: `state` in the REPL shows what it has",
        printer.path(options.keys)
      )
    end

    local timers, by_module = counts.timers, counts.module_timers
    local ending = timers > 0 and { timers = timers, modules = next(by_module) and by_module }
      or {}
    ending.during_import = (counts.imports or 0) > 0 or nil
    write(printer.json { ["end"] = next(ending) and ending or true } .. "\n")
    file:keep()
    if ending.during_import then
      io.stderr:write "warning: an import was unfinished, so the exported data may be incomplete\n"
    end

    local text = ("%s: index %d, %s, %s, %s%s"):format(
      path == "-" and "export" or path,
      first.index,
      format.plural(counts.value, "value"),
      format.plural(counts.expires, "expiry", "expiries"),
      counts.rows and format.plural(counts.rows, "row") .. ", " or "",
      format.bytes(size)
    )
    if timers > 0 then
      text = ("%s; not exported: %s"):format(text, format.plural(timers, "timer"))
    end
    if options.omits_dormant then text = text .. "; dormant data is not exported" end

    if path == "-" then return cluster:print(text) end
    return {
      index = first.index,
      values = counts.value,
      expiries = counts.expires,
      timers = counts.timers,
      rows = counts.rows,
      bytes = size,
    },
      text
  end,
}
