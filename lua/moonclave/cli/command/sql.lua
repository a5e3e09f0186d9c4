local flags = require "moonclave.cli.shell.flags"
local sql = require "moonclave.cli.sql"
local printer = require "moonclave.cli.printer"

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

return {
  summary = "run a SELECT on the app's SQL tables",
  usage = "[STATEMENT [VALUE...]] [flags]",
  help = [[
Runs one SELECT, in SQLite's dialect, on the tables that the app declares in fsm.sql. Each VALUE is bound to the next
`?`. It is a number, true, false, or else text. A value in single quotes is always text, as in "'007'". Write `--`
before a negative number. Without a statement, the command lists the tables. Other requests do not wait for a SELECT,
which may run for a minute at most.

  moonclave sql
  moonclave sql "SELECT account, sum(cents) FROM entries GROUP BY account ORDER BY account"
  moonclave sql "SELECT * FROM entries WHERE account = ? ORDER BY n" ann --json

This needs the role `operate`.
]],
  connects = true,
  arguments = { "STATEMENT", "VALUE..." },
  flags = {
    {
      "consistency",
      "linearizable: it sees everything that was acknowledged before (the default); "
        .. "stale: what the "
        .. "node has, even without a leader",
      value = "WORD",
      one_of = { "linearizable", "stale" },
      default = "linearizable",
    },
  },
  check = function(options)
    if options[1] == "" then flags.usage "the statement is empty" end
    options.values = {}
    for i = 2, #options do
      options.values[i - 1] = value_of(options[i])
    end
  end,
  run = function(options, cluster)
    if not options[1] then
      local tables = sql.tables(cluster)
      return tables, printer.columns(tables, { columns = sql.TABLE_COLUMNS })
    end
    local rows, columns = sql.select(cluster, options[1], options.values, options)
    local count = ("%d row%s"):format(#rows, #rows == 1 and "" or "s")
    return rows,
      rows[1] and printer.columns(rows, { columns = columns }) .. "\n" .. count or count
  end,
}
