local archive = require "moonclave.archive"
local fail = require "moonclave.base.errors".fail
local files = require "moonclave.cli.archive.files"
local flags = require "moonclave.cli.shell.flags"
local offline = require "moonclave.cli.archive.offline"
local printer = require "moonclave.base.printer"
local sql = require "moonclave.cli.sql"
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

-- Runs the statement on the SQL tables of a backup (../archive/offline.lua).
local function select_offline(backup, options)
  sql.describe(backup.sql_tables) -- raises an error if the app has no SQL tables
  backup:check_rows()
  if options[1]:lower():find "_search" then backup.rows:complete { portable = false } end
  local result, code, text = archive.select(
    backup.rows.folder,
    { sql = options[1], arguments = options.values, columns = true }
  )
  return sql.records(result or fail(code, "%s", text))
end

return {
  summary = "run a SELECT on the app's SQL tables",
  usage = "[STATEMENT [VALUE...]] [flags]",
  help = [[
Runs one SELECT, in SQLite's dialect, on the tables that the app declares in fsm.sql. Without a
statement, the command lists the tables. A SELECT may run for up to a minute, and does not delay
other requests.

Each VALUE is bound to the next `?` in the statement. It is read as a number, true or false if
possible, and otherwise as text. To force text, put it in single quotes, as in "'007'". Write `--`
before a negative number.

  moonclave sql
  moonclave sql "SELECT account, sum(cents) FROM entries GROUP BY account ORDER BY account"
  moonclave sql "SELECT * FROM entries WHERE account = ? ORDER BY n" ann --json

Querying a cluster needs the role `operate`. With --backup, the command reads a backup or an archive
instead. It then needs no running node, but enough free space in TMPDIR for a copy of the tables.

  moonclave sql --backup /mnt/archive/bank --to 2026-12-26T14:30:05Z "SELECT count(*) FROM entries"
]],
  connects = function(options) return not options.backup end,
  arguments = { "STATEMENT", "VALUE..." },
  flags = {
    flags.CONSISTENCY,
    offline.BACKUP,
    offline.TO,
    offline.IGNORE_HASHES,
    files.VIA,
  },
  excludes = { backup = "consistency" },
  requires = { ["ignore-hashes"] = "to", consistency = "STATEMENT" },
  check = function(options)
    if options[1] == "" then flags.usage "the statement is empty" end
    offline.check(options)
    options.values = {}
    for i = 2, #options do
      options.values[i - 1] = value_of(options[i])
    end
  end,
  run = function(options, cluster)
    local backup <close> = options.backup
      and offline.open(terminal.alone(options), options, "-")
    if not options[1] then
      local tables = backup and sql.describe(backup.sql_tables) or sql.tables(cluster)
      return tables, printer.columns(tables, { columns = sql.TABLE_COLUMNS })
    end
    local rows, columns
    if backup then
      rows, columns = select_offline(backup, options)
    else
      rows, columns = sql.select(cluster, options[1], options.values, options)
    end
    if options.json then return rows end
    local count = sql.count(rows)
    return rows,
      rows[1] and printer.columns(rows, { columns = columns }) .. "\n" .. count or count
  end,
}
