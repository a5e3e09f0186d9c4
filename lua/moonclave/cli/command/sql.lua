local csv = require "moonclave.cli.csv"
local fail = require "moonclave.base.errors".fail
local files = require "moonclave.cli.archive.files"
local flags = require "moonclave.cli.shell.flags"
local names = require "moonclave.base.names"
local offline = require "moonclave.cli.archive.offline"
local printable = require "moonclave.base.format".printable
local printer = require "moonclave.base.printer"
local sql = require "moonclave.cli.sql"
local statements = require "moonclave.cli.statements"
local terminal = require "moonclave.cli.shell.terminal"

-- Returns the value that a word of the command line stands for. A column of strings takes a number
-- as its plain text, so a number that is written in another way could mean either.
local function value_of(word)
  if word == "true" or word == "false" then return word == "true" end
  local number = word:find "^[-+]?[%d.]+[eE]?[-+]?%d*$" and tonumber(word)
  if not number then return word:match "^'(.*)'$" or word end
  for _, format in ipairs { "%s", "%.15g", "%.16g", "%.17g" } do
    if
      format:format(number) == word and (math.type(number) == "integer" or word:find "[.e]")
    then
      return number
    end
  end
  flags.usage(
    [[%s may be a number or text: write %s for the number, or "'%s'" for the text]],
    word,
    number,
    word
  )
end

-- Returns the copy of the SQL tables of a backup (../archive/offline.lua).
local function tables_of(backup)
  sql.describe(backup.sql_tables) -- raises an error if the app has no SQL tables
  backup:check_rows()
  return backup.rows
end

-- Returns the statement of one of the app's invariants.
local function invariant_of(cluster, backup, name)
  local declared = (backup and backup.machine:sql() or not backup and cluster:rpc "app".sql)
    or {}
  local all = declared.invariants or {}
  return all[name]
    or fail("not_found", "the app has no invariant %s%s", name, names.hint(name, names.of(all)))
end

local function write_csv(cluster, backup, statement, options)
  csv.check_imports(cluster, options, backup)
  local writer = csv.new(options)
  if backup then
    writer:select_copy(tables_of(backup), statement, options.values, backup.sql_tables)
  else
    writer:select(cluster, statement, options.values)
  end
  writer:report_formulas()
end

-- Returns the rows of a statement, and their text.
local function run_statement(cluster, backup, statement, options)
  local result, code, text
  if backup then
    result, code, text = tables_of(backup):select(statement, options.values)
    if not result then text = sql.suggest(text, backup.sql_tables, statement) end
  else
    result = sql.run(cluster, statement, options.values, options)
  end
  local rows, columns = sql.records(result or fail(code, "%s", sql.advise(text)))
  if options.json then return rows end
  local count = sql.count(rows)
  return rows,
    rows[1] and printer.columns(rows, { columns = columns }) .. "\n" .. count or count
end

return {
  summary = "run a SELECT on the app's SQL tables",
  usage = "[STATEMENT [VALUE...]] [--csv] [flags]",
  help = [[
Runs a SELECT, in SQLite's dialect, on the tables that the app declares in fsm.sql. A SELECT may run
for up to a minute, and does not delay other requests. Several statements run one after the other.
The STATEMENT `-` is read from stdin. Without a STATEMENT, the command reads a redirected stdin, or
else lists the tables.

Each VALUE is bound to the next `?` in the statement. It is read as a number, true or false if
possible, and otherwise as text. To force text, put it in single quotes, as in "'007'". Write `--`
before a negative number.

  moonclave sql
  moonclave sql "SELECT account, sum(cents) FROM entries GROUP BY account ORDER BY account"
  moonclave sql "SELECT * FROM entries WHERE account = ? ORDER BY n" ann --json
  moonclave sql --csv < report.sql > report.csv

--csv writes any number of rows, all from one moment, in UTF-8 with a header. NULL is an empty cell,
and empty text is "". Bytes are written as in \x00ff, documents as JSON, and numbers with all their
digits. To print a time in UTC, select datetime(at / 1000, 'unixepoch'). If the result is too large
for one reply, the statement runs on a copy of all tables, which needs enough free space in TMPDIR.

A text that a spreadsheet would run as a formula, such as =1+1 or +49 30 1234, gets an apostrophe
before it, and stderr says how many cells did. This also applies after a semicolon, a tab or a line
break within a text, but not to a plain negative number. Except on a terminal, the output begins
with the byte order mark that Excel needs. For programs, --verbatim writes exact values and no mark.
A spreadsheet drops the leading zero of 01067 unless you open that column as text.

Querying a cluster needs the role `operate`. With --backup, the command reads a backup or an archive
instead. It then needs no running node, but enough free space in TMPDIR for a copy of the tables.

  moonclave sql --backup /mnt/archive/bank --to 2026-12-26T14:30:05Z "SELECT count(*) FROM entries"
]],
  connects = function(options) return not options.backup end,
  arguments = { "STATEMENT", "VALUE..." },
  flags = {
    { "csv", "write the rows as CSV, with a header", unstable = true },
    csv.VERBATIM,
    { "invariant", "show the rows that break this invariant", value = "NAME", unstable = true },
    flags.CONSISTENCY,
    offline.BACKUP,
    offline.TO,
    offline.IGNORE_HASHES,
    files.VIA,
  },
  excludes = { backup = "consistency", csv = "json", invariant = "STATEMENT" },
  requires = { ["ignore-hashes"] = "to", verbatim = "csv" },
  check = function(options)
    offline.check(options)
    options.values = {}
    if options.invariant then return end
    for i = 2, #options do
      options.values[i - 1] = value_of(options[i])
    end

    local flag = options.csv and "--csv" or options.consistency == "stale" and "--consistency"
    options.statements = statements.read(options[1])
    if flag and not options.statements then flags.usage("%s needs STATEMENT", flag) end
    if #(options.statements or {}) > 1 and (options.csv or options[2]) then
      flags.usage("give one statement at a time with %s", options.csv and "--csv" or "values")
    end
  end,
  run = function(options, cluster)
    local backup <close> = options.backup
      and offline.open(terminal.alone(options), options, "-")
    if options.invariant then
      options.statements = { invariant_of(cluster, backup, options.invariant) }
    elseif not options.statements then
      local tables = backup and sql.describe(backup.sql_tables) or sql.tables(cluster)
      return tables, printer.columns(tables, { columns = sql.TABLE_COLUMNS })
    end
    if options.csv then return write_csv(cluster, backup, options.statements[1], options) end

    local last = table.remove(options.statements)
    for _, statement in ipairs(options.statements) do
      local rows, text = run_statement(cluster, backup, statement, options)
      io.stdout:write(text and printable(text) .. "\n" or printer.json(rows), "\n")
    end
    return run_statement(cluster, backup, last, options)
  end,
}
