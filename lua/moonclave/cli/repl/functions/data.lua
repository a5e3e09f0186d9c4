-- The REPL's functions that read and change the app and its data. init.lua describes the rows.
local csv = require "moonclave.cli.csv"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local check_options = require("moonclave.base.names").check
local program = require "moonclave.program"
local shell = require "moonclave.cli.repl.shell"
local sql = require "moonclave.cli.sql"
local state = require "moonclave.cli.repl.state"

local CSV_OPTIONS = { "consistency", "timeout", "file", "verbatim" }

local function check_select(name, statement, arguments)
  if type(statement) ~= "string" then
    fail("usage", '%s takes a SELECT, as in %s "SELECT count(*) FROM entries"', name, name)
  end
  if arguments ~= nil and type(arguments) ~= "table" then
    local example = '("SELECT * FROM entries WHERE account = ?", { "ann" })'
    fail("usage", "%s takes the values in a table, as in %s%s", name, name, example)
  end
  for _, option in ipairs(CSV_OPTIONS) do
    if arguments and arguments[option] ~= nil and not statement:find("[:@$]" .. option) then
      local text = 'the options follow the values, as in %s("SELECT ...", {}, { %s = ... })'
      fail("usage", text, name, option)
    end
  end
end

local EXEC_OPTIONS = {
  "dry_run",
  "reason",
  "max_rows",
  "max_keys",
  "skip_compare",
  "each",
  "batch_size",
  "stable_keys",
  "resume",
  "accept_deploy",
  "restart",
  "abandon",
}

-- ---- commands of the program ----

-- Runs a command that shell.prepare has returned, and prints its text. With options.json, returns
-- its report instead.
local function run_command(session, options, run)
  local report, text = run()
  if options.json then return report end
  if text then session:print(text) end
end

-- ---- past states ----

-- Returns the state at a log index. The session caches the history that it has fetched, so that the
-- history stays available after the node has discarded it.
local function state_at(session, index)
  local backups, history = require "moonclave.cli.backups", require "moonclave.cli.history"
  local node, past = backups.one_node(session), session.past
  local status = node:rpc "status"
  local origin = status.cluster .. status.id
  if
    not past
    or past.origin ~= origin
    or index < math.max(past.index, 1)
    or index > past.last
  then
    past = history.fetch(node):fetch_records(node)
  end

  local first = math.max(past.index, 1)
  if index < first or index > past.last then
    fail(
      "not_found",
      "%s has no state at index %d: choose an index from %d to %d",
      status.id,
      index,
      first,
      past.last
    )
  end

  collectgarbage() -- Lua does not see how large the last call's replica is
  local copy = past:state(index)
  session.past, past.origin = past, origin
  return copy
end

-- ---- the functions ----

return {
  {
    "live",
    "live QUERY{ ... }",
    "show a query's result whenever it changes, until Ctrl-C",
    details = 'For example, type live get{ key = "a" }. Within Lua code, call live with the '
      .. "query's name, its arguments, and the number of results to show.",
    examples = { 'live("get", { key = "a" }, 5)' },
    arguments_max = 3,
    run = function(session, name, arguments, count)
      if type(name) ~= "string" then
        fail("usage", "live takes a query, as in live top{ n = 10 }")
      end
      local next_result =
        session.client:live(name, arguments, { node = session.target, user = session.user })
      for _ = 1, count or math.maxinteger do
        local result, err = next_result()
        session.print_line(session:render(err and { error = err } or result))
        io.stdout:flush()
      end
    end,
  },
  {
    "sql",
    'sql "SELECT ..."',
    "run a SELECT on the app's SQL tables; sql() lists them",
    details = "The result is a list of rows. Pass the values of the statement's parameters in a"
      .. " table. This needs the role `operate`. You can also type a statement directly, and "
      .. "end it with a semicolon.",
    examples = {
      'sql "SELECT count(*) FROM entries"',
      'sql("SELECT * FROM entries WHERE account = ?", { "ann" })',
    },
    arguments_max = 3,
    run = function(session, statement, arguments, options)
      check_select("sql", statement == nil and "" or statement, arguments)
      check_options("sql", options, { "consistency", "timeout" }, 0)

      local rows, columns = nil, sql.TABLE_COLUMNS
      if statement then
        rows, columns = sql.select(session, statement, state.plain(arguments), options or {})
      end
      rows = rows or sql.tables(session)

      local count = statement and not session.style.whole and sql.count(rows) or nil
      session:hint(
        rows,
        rows[1] and { columns = columns, remarks = { count } } or { text = sql.count }
      )
      return rows
    end,
  },
  {
    "csv",
    'csv "SELECT ..."',
    "write the result of a SELECT as CSV, with any number of rows",
    details = "The arguments are those of sql. A text that a spreadsheet would run as a formula "
      .. "gets an apostrophe, unless the option `verbatim` is true. With the option `file`, the "
      .. "rows go to a new file of that name. After `\\format csv`, statements write CSV too.",
    examples = {
      'csv "SELECT * FROM entries"',
      'csv("SELECT * FROM entries WHERE account = ?", { "ann" }, { file = "ann.csv" })',
    },
    arguments_max = 3,
    run = function(session, statement, arguments, options)
      check_select("csv", statement, arguments)
      check_options("csv", options, CSV_OPTIONS, 0)
      options = options or {}
      if options.file and program.path(options.file) then
        fail(
          "usage",
          "%s exists already: choose another name, or remove the file",
          options.file
        )
      end

      local file <close> = options.file and require "moonclave.cli.backups".create(options.file)
      local output = file and { path = options.file, file = file }
        or session.output and {
          path = session.output.path,
          file = { write = function(_, text) session:write_output(text) end },
        }
        or {}
      local writer = csv.new(options, output.path, output.file)
      -- Other results may precede this one, and the mark belongs only at the beginning of a file.
      local is_first = file or session.output and session.output.file:seek "end" == 0
      if not is_first then writer.has_mark = false end
      csv.check_imports(session, options)
      writer:select(session, statement, state.plain(arguments))
      writer:report_formulas "the option `verbatim` of csv()"
      if not file then return end
      file:keep()
      session:print(("%s: %s"):format(options.file, format.plural(writer.rows, "row")))
    end,
  },
  {
    "transaction",
    'transaction ["REASON"] ... end',
    "change data with Lua that runs as one command, after confirmation",
    details = "The block runs on the cluster, with state, ctx, command and query, and without the "
      .. "REPL's variables. Its effect is shown first. This "
      .. 'needs the role `admin`. See help "data/repair-data-by-hand".',
  },
  {
    "exec",
    'exec "CODE"',
    "run a text as a transaction, and return the report",
    details = "The options are dry_run, reason, max_rows, max_keys, skip_compare, each, "
      .. "batch_size, stable_keys, resume, accept_deploy, restart and abandon (with empty code). "
      .. "See `moonclave help exec`.",
    examples = { 'exec("state.count = 0", { dry_run = true }).total_keys' },
    arguments_max = 2,
    run = function(session, code, options)
      if type(code) ~= "string" then
        fail("usage", 'exec takes Lua code, as in exec "state.count = 0"')
      end
      if session.user then fail("usage", "a transaction cannot run as a user of the app") end
      check_options("exec", options, EXEC_OPTIONS, 0)
      session:warn_without_leader "the transaction waits for one: see health()"

      -- A script that reads JSON must not get the text of the preview.
      local is_quiet = session.style.format == "json" and not session.ask_person
      local caller = is_quiet
        and setmetatable({ print = function() end }, { __index = session })
      local exec = require "moonclave.cli.exec"
      local report, text =
        exec.run(caller or session, code, state.plain(options or {}), session:variables())
      session:hint(report, { text = function() return format.printable(text) end })
      return report
    end,
  },
  {
    "deploy",
    'deploy "APP"',
    "deploy a new version of the app, after confirmation",
    details = "The new version is first tested on a copy of the state, and is not sent if it "
      .. "fails. With dry_run = true, the function only shows what would change. The other "
      .. "options are the flags in `moonclave help deploy` too.",
    examples = { 'deploy "examples/kv"', 'deploy("examples/kv", { dry_run = true })' },
    arguments_max = 2,
    run = function(session, app, options)
      if type(app) ~= "string" then
        fail("usage", 'deploy takes the path of an app, as in deploy "examples/kv"')
      end

      local given, run = shell.prepare(session, "deploy", app, options or {})
      local dry = given.dry_run
      if not dry and not session.ask_person then
        session:confirm("all nodes will switch to the app in " .. app)
      end

      given.json = given.json or session.style.format == "json" and (dry or session.yes)
      local report = run_command(session, given, run)
      if not dry then session:ask_app { timeout = 2.0 } end
      if report then return report end
    end,
  },
  {
    "backup",
    'backup "FILE"',
    "write the cluster's state to a file",
    details = "This replaces a backup of the same cluster. Without a leader, add "
      .. '{ consistency = "stale" } to get what one node has. See `moonclave help backup`.',
    examples = { 'backup "kv.backup"', 'backup("kv.backup", { history = true })' },
    arguments_max = 2,
    run = function(session, file, options)
      if type(file) ~= "string" then
        fail("usage", 'backup takes the name of a file, as in backup "kv.backup"')
      end
      local given, run = shell.prepare(session, "backup", file, options or {})
      if given.consistency ~= "stale" then
        session:warn_without_leader 'the backup waits for one: see help "backup"'
      end

      given.json = given.json or session.style.format == "json"
      return run_command(session, given, run)
    end,
  },
  {
    "export",
    'export "FILE"',
    "write the state, or one table, as JSON lines",
    details = "See `moonclave help export`.",
    examples = { 'export "state.jsonl"', 'export("items.jsonl", { table = "items" })' },
  },
  {
    "import",
    'import "FILE"',
    "load CSV, JSON, SQLite or an export, after confirmation",
    details = "See `moonclave help import`.",
    examples = { 'import "state.jsonl"', 'import("people.csv", { table = "people" })' },
  },
  {
    "state",
    "state",
    "read the cluster's state, as in state.items.a",
    details = "A table is shown in pages of 20 keys. You can use pairs, #, range, count, at, "
      .. "rank and copy as in fsm.lua, but the last three fetch the whole table. Each "
      .. "access is a request to the leader, or to the node chosen with `\\use`, so the "
      .. "state may change during a loop. For a consistent view, use at(INDEX) or export. "
      .. "If there is no leader, any node returns its own state. This needs the role "
      .. "`operate`.",
    examples = {
      "state.items.a",
      "count(state.items)",
      'for k, v in range(state.items, { prefix = "user/", limit = 5 }) do print(k, v.value) end',
    },
    value = state.root,
  },
  {
    "more",
    "more()",
    "show the next page of a table of the state",
    examples = { "state.items", "more" },
    arguments_max = 0,
    run = state.more,
  },
  {
    "at",
    "at(INDEX)",
    "return the state as it was after a log entry",
    details = "The REPL fetches the recent history of the leader, or of the node chosen with "
      .. "`\\use`, and replays it. The result is a copy in plain tables. This needs the "
      .. "role `operate`. If the first argument is a table, at(t, n) returns its nth key "
      .. "and value, as in fsm.lua.",
    examples = { "at(120).items.a", "old = at(status().applied_index - 10)" },
    run = function(session, index, ...)
      if type(index) == "table" and ... then return state.ranges.at(index, ...) end
      if type(index) == "number" and math.tointeger(index) then
        return state_at(session, math.tointeger(index))
      end
      fail("usage", "at takes an index of the log, as in at(120)")
    end,
  },
  {
    "as",
    'as("ann", "rooms{}")',
    "call commands and queries as a user of the app",
    details = "The first argument is a user's id, or the table that becomes ctx.user. The "
      .. "second is a function or an expression, which can call only the names that "
      .. "the app opens to users or to the public. This needs the role `admin`, and is "
      .. "audited.",
    examples = { 'as({ id = "ann", team = "red" }, "live rooms{}")' },
    arguments_max = 2,
    run = function(session, user, what) return session:as(user, what) end,
  },
  {
    "command",
    'command["NAME"]{ ... }',
    "send a command whose name is not a Lua name",
    examples = { 'command["sign-up"]{ name = "ann" }' },
    value = function() return {} end,
  },
  {
    "query",
    'query["NAME"]{ ... }',
    "run a query whose name is not a Lua name",
    examples = { 'query["top-ten"]{}' },
    value = function() return {} end,
  },
}
