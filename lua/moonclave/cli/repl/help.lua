-- The help texts: a row for each function and command of the REPL. Help for the app's commands and
-- queries comes from the node.
local LUA_FUNCTIONS = require "moonclave.base.names".LUA_FUNCTIONS
local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local printer = require "moonclave.base.printer"
local types = require "moonclave.sandbox.types"
local workflows = require "moonclave.cli.repl.workflows"

local M = {}

-- Each row has the name, how to call it, a summary, and optionally details and examples.
M.functions = {
  {
    "status",
    "status()",
    "show the status of the leader, or of the node chosen with `\\use`",
    "The REPL prints a summary, as `moonclave status` does. The value has many more fields, "
      .. "such as the node's role, log indexes and app. `\\format lua` shows them all.",
    { "status().term", 'on("n2", status).applied_index' },
  },
  {
    "members",
    "members()",
    "list the cluster's members with their roles and progress",
    "The column match is the last log index that a member has stored, lag is the "
      .. "number of entries that it is behind, and contact is the time since the leader "
      .. "last heard from it. These columns are empty when there is no leader.",
    { "members()", "#members()" },
  },
  {
    "leader",
    "leader()",
    "return the leader's id and address",
    nil,
    { "on(leader(), status)" },
  },
  {
    "health",
    "health()",
    "show whether each member is ready, and any problems",
    nil,
    { "health()", "\\watch 1 health()" },
  },
  {
    "member.add",
    'member.add{ id = "n4", address = "127.0.0.1:5004" }',
    "add a node to the cluster",
    "Start the node with --join and an empty data folder. It joins as a learner, and "
      .. "the policy decides whether it votes, unless you give learner = true. A node "
      .. "that is started with --join also asks to be added by itself.",
    { 'member.add{ id = "n4", address = "127.0.0.1:5004", learner = true }' },
  },
  {
    "member.remove",
    'member.remove "n4"',
    "remove a node, after confirmation",
    "The node stops when it learns that it was removed.",
  },
  {
    "member.promote",
    'member.promote "n4"',
    "make a node a voter, and pin that role",
    "The function returns when the node has caught up and is a voter.",
  },
  { "member.demote", 'member.demote "n4"', "pin a node as a learner, after confirmation" },
  { "member.unpin", 'member.unpin "n4"', "let the policy choose a node's role again" },
  {
    "member.drain",
    'member.drain "n2"',
    "prepare a node or a zone for being stopped",
    "The function returns when a majority would remain with all drained nodes stopped.",
    { 'member.drain "n2"', 'member.drain{ zone = "b" }' },
  },
  { "member.undrain", 'member.undrain "n2"', "end the drain of a node or a zone" },
  { "member.pause", "member.pause()", "stop the policy from changing roles and the leader" },
  { "member.resume", "member.resume()", "end the pause of the policy" },
  {
    "member.set_voters",
    'member.set_voters{ "n1", "n4", "n5" }',
    "replace the set of voters in one step, after confirmation",
    "The named nodes are pinned as voters, and the others become learners.",
  },
  {
    "member.transfer",
    'member.transfer "n2"',
    "transfer leadership to another node",
    "Without an id, the most up-to-date node becomes the leader.",
    { 'member.transfer "n2"', "member.transfer()" },
  },
  {
    "repair.choose",
    'repair.choose "n2"',
    "choose the correct state when the nodes disagree",
    "This is needed only when no majority has the same state. Every node whose state "
      .. "differs replaces it with the state of the chosen node.",
  },
  {
    "snapshot",
    "snapshot()",
    "take a snapshot on the leader, or on the node chosen with `\\use`",
    "A node restarts faster after a snapshot, because it has less of the log to " .. "replay.",
    { "snapshot()", 'on("n2", snapshot)', "all(snapshot)" },
  },
  {
    "config",
    "config()",
    "show the settings, or change them with config{ NAME = value }",
    "A change needs confirmation. A cluster setting changes on every node. A node "
      .. "setting changes only on the leader, or on the node chosen with `\\use`, and lasts"
      .. " until that node restarts. To change an experimental setting, add `experimental = true`.",
    {
      "config().settings.command_steps_max",
      "config{ command_steps_max = 1000000 }",
      'on("n2", function() return config{ clients_max = 5000 } end)',
    },
  },
  {
    "events",
    "events()",
    "show events as they happen, until Ctrl-C",
    "With a number, the function returns after that many events.",
    { "events(5)" },
  },
  {
    "live",
    "live QUERY{ ... }",
    "show a query's result whenever it changes, until Ctrl-C",
    'For example, type live get{ key = "a" }. Within Lua code, call live with the '
      .. "query's name, its arguments, and the number of results to show.",
    { 'live("get", { key = "a" }, 5)' },
  },
  {
    "sql",
    'sql "SELECT ..."',
    "run a SELECT on the app's SQL tables; sql() lists them",
    "The result is a list of rows. Pass the values of the statement's parameters in a"
      .. " table. This needs the role `operate`. You can also type a statement directly, and "
      .. "end it with a semicolon.",
    {
      'sql "SELECT count(*) FROM entries"',
      'sql("SELECT * FROM entries WHERE account = ?", { "ann" })',
    },
  },
  {
    "transaction",
    'transaction ["REASON"] ... end',
    "change data with Lua that runs as one command, after confirmation",
    "The block runs on the cluster, with state, ctx, command and query, and without the "
      .. "REPL's variables. Its effect is shown first. This "
      .. 'needs the role `admin`. See help "repair-data".',
  },
  {
    "exec",
    'exec "CODE"',
    "run a text as a transaction, and return the report",
    "The options are dry_run, reason, max_rows, max_keys, skip_compare, each, batch_size, "
      .. "stable_keys, resume, restart and abandon (with empty code). See `moonclave help exec`.",
    { 'exec("state.count = 0", { dry_run = true }).total_keys' },
  },
  {
    "deploy",
    'deploy "APP"',
    "deploy a new version of the app, after confirmation",
    "The new version is first tested on a copy of the state, and is not sent if it "
      .. "fails. With dry_run = true, the function only shows what would change. With "
      .. "force, keep_data and shorten_retention, it acts as with those flags: "
      .. "see `moonclave help deploy`.",
    { 'deploy "examples/kv"', 'deploy("examples/kv", { dry_run = true })' },
  },
  {
    "backup",
    'backup "FILE"',
    "write the cluster's state to a file",
    "See `moonclave help backup`.",
    { 'backup "kv.backup"', 'backup("kv.backup", { history = true })' },
  },
  {
    "export",
    'export "FILE"',
    "write the state, or one table, as JSON lines",
    "See `moonclave help export`.",
    { 'export "state.jsonl"', 'export("items.jsonl", { table = "items" })' },
  },
  {
    "import",
    'import "FILE"',
    "load JSON lines into the state, after confirmation",
    "See `moonclave help import`.",
    { 'import "state.jsonl"' },
  },
  {
    "state",
    "state",
    "read the cluster's state, as in state.items.a",
    "A table is shown in pages of 20 keys. You can use pairs, #, range, count, at, "
      .. "rank and copy as in fsm.lua, but the last three fetch the whole table. Each "
      .. "access is a request to the leader, or to the node chosen with `\\use`, so the "
      .. "state may change during a loop. For a consistent view, use at(INDEX) or export. "
      .. "If there is no leader, any node returns its own state. This needs the role "
      .. "`operate`.",
    {
      "state.items.a",
      "count(state.items)",
      'for k, v in range(state.items, { prefix = "user/", limit = 5 }) do print(k, v.value) end',
    },
  },
  {
    "more",
    "more()",
    "show the next page of a table of the state",
    nil,
    { "state.items", "more" },
  },
  {
    "at",
    "at(INDEX)",
    "return the state as it was after a log entry",
    "The REPL fetches the recent history of the leader, or of the node chosen with "
      .. "`\\use`, and replays it. The result is a copy in plain tables. This needs the "
      .. "role `operate`. If the first argument is a table, at(t, n) returns its nth key "
      .. "and value, as in fsm.lua.",
    { "at(120).items.a", "old = at(status().applied_index - 10)" },
  },
  {
    "on",
    'on("n2", status)',
    "run a function or an expression against one node",
    "The node still forwards commands to the leader, and queries are still "
      .. "linearizable. To read the node's own state, give a query the option { "
      .. 'consistency = "stale" }.',
    { 'on("n2", status)', 'on("n3", \'get({ key = "a" }, { consistency = "stale" })\')' },
  },
  {
    "as",
    'as("ann", "rooms{}")',
    "call commands and queries as a user of the app",
    "The first argument is a user's id, or the table that becomes ctx.user. The "
      .. "second is a function or an expression, which can call only the names that "
      .. "the app opens to users or to the public. This needs the role `admin`, and is "
      .. "audited.",
    { 'as({ id = "ann", team = "red" }, "live rooms{}")' },
  },
  {
    "all",
    "all(status)",
    "run a function or an expression against every member",
    "The result is a table with each member's result under its id.",
    { "all(status)", "all 'status().applied_index'" },
  },
  {
    "command",
    'command["NAME"]{ ... }',
    "send a command whose name is not a Lua name",
    nil,
    { 'command["sign-up"]{ name = "ann" }' },
  },
  {
    "query",
    'query["NAME"]{ ... }',
    "run a query whose name is not a Lua name",
    nil,
    { 'query["top-ten"]{}' },
  },
  { "rpc", 'rpc("METHOD", params)', "send any RPC request", nil, { 'rpc("status")' } },
  {
    "admin",
    'admin("ACTION", { ... })',
    "send any administrative request",
    'help "http/admin-actions" lists them.',
    { 'admin("address", { id = "n2", address = "127.0.0.1:6002" })' },
  },
  {
    "inside",
    'inside "count(state.items)"',
    "run Lua on a node whose control socket is attached",
    "The node runs the text as a query, so it has `state`, ctx.time and the functions"
      .. " of fsm.lua, such as range and count. It also has status() and members(). Large "
      .. "results are truncated. The node applies no commands while the text runs, so "
      .. "attach a follower for long loops.",
    { "\\attach data/n1", "state.items.a", "count(state.items)", "\\detach" },
  },
  {
    "shell",
    "shell.NAME(...)",
    "run any command of the moonclave program on this cluster",
    "Pass the command's arguments as strings and numbers, and its flags in a table. "
      .. "With json = true, the function returns the command's output as a value. You can "
      .. "omit `shell.` if the name has no other meaning in the REPL.",
    {
      "top()",
      'restore "kv.backup"',
      "bench{ seconds = 2 }",
      'member.label("n1", "zone=a")',
      "shell.health{ json = true }.state",
    },
  },
  { "sleep", "sleep(SECONDS)", "wait for that long, or until Ctrl-C", nil, { "sleep(0.5)" } },
  { "json", "json(value)", "return a value as JSON text", nil, { "json(status())" } },
  {
    "show",
    "show(value)",
    "return the text that the REPL would print for a value",
    nil,
    { "print(show(members()))" },
  },
  {
    "help",
    'help "NAME"',
    "explain a function, or search the guide",
    "NAME can be a function of the app or the REPL, a function that apps can use, a "
      .. "command of the moonclave program, or a page of the guide. For any other text, "
      .. "the guide is searched.",
    { 'help "member.add"', 'help "ctx.after"', 'help "\\\\watch"' },
  },
}

M.commands = {
  { "?", "\\?", "list the commands that begin with a backslash" },
  {
    "all",
    "\\all [EXPR]",
    "run an expression against every member; without one, every input until `\\use`",
    nil,
    { "\\all status().applied_index" },
  },
  {
    "attach",
    "\\attach ADDR | PATH",
    "connect to another cluster, or to the control socket in a data folder",
    nil,
    { "\\attach 127.0.0.1:5001", "\\attach data/n1" },
  },
  { "d", "\\d [TABLE]", "show an SQL table's columns, key, indexes and references" },
  { "detach", "\\detach", "stop running Lua on the node" },
  { "dt", "\\dt [PATTERN]", "list the SQL tables", nil, { "\\dt order*" } },
  { "e", "\\e", "edit the unfinished or the last input in $EDITOR" },
  {
    "format",
    "\\format table|lua|json",
    "set how results are shown",
    nil,
    { "\\format json" },
  },
  { "help", "\\help", "show the same text as help()" },
  { "history", "\\history [N]", "list the last inputs" },
  { "quit", "\\quit", "end the session, as Ctrl-D, exit and quit do" },
  { "time", "\\time", "turn the display of times on or off" },
  {
    "use",
    "\\use [ID]",
    "send all requests to this node, or to the leader if there is no id",
    nil,
    { "\\use n2" },
  },
  {
    "watch",
    "\\watch [SECONDS] EXPR",
    "repeat an expression until Enter or Ctrl-C",
    nil,
    { "\\watch 1 members()" },
  },
  { "x", "\\x [on|off]", "show each column of a row on its own line, in full" },
}

-- These are the globals of Lua on a node (lua/moonclave/node/console.lua).
M.INSIDE = {
  "state",
  "ctx",
  "count",
  "range",
  "status",
  "members",
  "print",
  "load",
  "string",
  "table",
  "math",
  "utf8",
  "copy",
  "expires",
  "os",
  "at",
  "rank",
  "key",
  "unkey",
}
collections.append(M.INSIDE, LUA_FUNCTIONS)

function M.row(rows, name)
  for _, row in ipairs(rows) do
    if row[1] == name then return row end
  end
end

local CALLS = 24 -- the width of the column that shows how to call something

-- Wraps text to lines of at most `width`; all but the first begin with `margin`.
function M.wrap(text, width, margin)
  return table.concat(format.wrap(text, width), "\n" .. (margin or ""))
end

local wrap = M.wrap

-- Formats "  call   text", with the text in its own column.
local function entry(call, text, width, column)
  local head, margin = "  " .. call, (" "):rep(column)
  local gap = #head < column and margin:sub(#head + 1) or "\n" .. margin
  return head .. gap .. wrap(text, width - column, margin)
end

local function list(lines, rows, width)
  for _, row in ipairs(rows) do
    lines[#lines + 1] = entry(row[2], row[3], width, CALLS + 3)
  end
end

local BASICS = { "state", "live", "members", "kill", "reset", "help" }
local CALLS_SHOWN = 12 -- if an app has more functions than this, only their names are listed

-- Adds lines for the commands and queries of a module, or for the app's own if `module` is nil.
local function list_app(lines, app, module, width)
  local names = { commands = {}, queries = {} }
  for kind, found in pairs(names) do
    for _, name in ipairs(app[kind]) do
      local owner = name:match "^(.-)%."
      if ((app.modules or {})[owner] and owner) == module then found[#found + 1] = name end
    end
  end
  for _, kind in ipairs { "commands", "queries" } do
    if #names.commands + #names.queries <= CALLS_SHOWN then
      for i, name in ipairs(names[kind]) do
        lines[#lines + 1] = entry(i == 1 and kind .. ":" or "", M.call(app, name), width, 12)
      end
    elseif names[kind][1] then
      lines[#lines + 1] = entry(kind .. ":", table.concat(names[kind], ", "), width, 12)
    end
  end
end

-- Returns the text of help(). `app` is the result of the RPC method `app`, or nil. `width` is the
-- width of the screen.
function M.overview(app, width)
  width = width or 100
  local lines, rows = {}, {}
  if app then
    lines[1] = "The app's functions:"
    list_app(lines, app, nil, width)
    local modules = printer.sorted_keys(app.modules or {})
    if modules[1] then
      local text = ('%s (see help "%s")'):format(table.concat(modules, ", "), modules[1])
      lines[#lines + 1] = entry("modules:", text, width, 12)
    end
    lines[#lines + 1] = ""
  end
  lines[#lines + 1] = "You can type any Lua expression or statement, and:"
  for _, name in ipairs(BASICS) do
    rows[#rows + 1] = M.row(M.functions, name)
  end
  if app and app.sql then
    rows[#rows + 1] = { "sql", "SELECT ...;", "read the SQL tables, which \\dt lists" }
  end
  rows[#rows + 1] = { "repl", 'help "repl"', "list all functions of the REPL" }
  list(lines, rows, width)
  lines[#lines + 1] = "\nTab completes names, Ctrl-C cancels, and Ctrl-D exits."
  return table.concat(lines, "\n")
end

-- Returns the text of `\?`.
function M.backslashes(width)
  local lines = {}
  list(lines, M.commands, width or 100)
  return table.concat(lines, "\n")
end

local function repl_topic(width)
  local lines = {}
  list(lines, M.functions, width)
  lines[#lines + 1] = ""
  list(lines, M.commands, width)
  lines[#lines + 1] = "\n"
    .. wrap(
      "If the app has a function with one of these names, NAME{ ... } calls the app, "
        .. "and repl.NAME is the REPL's own. The variable _ holds the last result, and _1, "
        .. "_2 and so on hold the earlier ones. Ctrl-R searches the history.",
      width
    )
  return table.concat(lines, "\n")
end

local function module_topic(app, name, width)
  if not (app and app.modules and app.modules[name]) then return nil end
  local lines = { name .. "    a module of the app" }
  list_app(lines, app, name, width)
  return table.concat(lines, "\n")
end

-- Returns the fields that a command or query of the app takes, as far as its source shows them.
function M.fields(app, kind, name)
  return app.arguments and app.arguments[kind] and app.arguments[kind][name] or {}
end

-- Returns the declared arguments of a command or query, as a record that may have no fields.
function M.record(app, name)
  return types.arguments_of(app and app.declare and app.declare[name]) or { fields = {} }
end

-- Returns how to call the app's command or query `name`, with the types that fsm.declare
-- declares, and its kind: "command" or "query". Returns nil if the app has neither. If there is
-- only one field, `value` is shown as its value.
function M.call(app, name, value)
  for _, kind in ipairs { "command", "query" } do
    for _, one in ipairs(app and (kind == "command" and app.commands or app.queries) or {}) do
      if one == name then
        local fields = M.fields(app, kind, name)
        if #fields == 0 then return name .. "{}", kind end
        local declared, parts = M.record(app, name).fields, {}
        for i, field in ipairs(fields) do
          local kind_of_field = declared[field] and declared[field].type or "..."
          parts[i] = ("%s = %s"):format(field, #fields == 1 and value or kind_of_field)
        end
        return ("%s{ %s }"):format(name, table.concat(parts, ", ")), kind
      end
    end
  end
end

-- Adds a line for each declared argument, and for the fields and items within it.
local function add_declared(lines, prefix, record)
  local fields = record.fields or {}
  for _, name in ipairs(printer.sorted_keys(fields)) do
    local field, path = fields[name], prefix .. name
    local default = field.default ~= nil and "; default " .. printer.line(field.default) or ""
    lines[#lines + 1] = ("  %s: %s%s"):format(
      path,
      field.text,
      name ~= "[]" and types.is_required(record, field) and "; required" or default
    )
    add_declared(lines, path .. ".", field)
    add_declared(lines, path, { fields = { ["[]"] = field.items } })
  end
end

local function app_topic(app, name)
  local call, kind = M.call(app, name)
  if not call then return nil end
  local lines = { ("%s    a %s of the app"):format(call, kind) }
  local about = app.about and app.about[kind] and app.about[kind][name]
  if about and about ~= "" then lines[#lines + 1] = about end
  add_declared(lines, "", M.record(app, name))
  return table.concat(lines, "\n")
end

local WORKFLOWS = {
  {
    "list{}",
    "list workflows, and the lines at which they wait; takes status, name, min_age_ms, "
      .. "max_age_ms, failing, order, parent, prefix, after and limit",
  },
  { 'get{ id = "w1" }', "show a workflow's steps, and its result or traceback" },
  { "counts{}", "count the workflows of each status" },
  { 'start{ id = "w1", name = "join" }', "start a workflow; takes input" },
  { 'signal{ id = "w1", name = "paid" }', "end a flow:wait of that name; takes value" },
  {
    'cancel{ id = "w1" }',
    "stop a workflow and run its compensations; force = true does not wait for its calls",
  },
  {
    'retry{ id = "w1" }',
    "resume a suspended workflow, or restart a failed or cancelled one, which repeats its effects "
      .. "with new idempotency keys; skip = true skips a compensation that fails",
  },
}

-- Returns the help for the name of a module whose kind is "workflows", or nil for any other
-- name.
local function workflows_topic(app, name, width)
  for _, module in ipairs(workflows.modules(app or {})) do
    if module == name then
      local lines = { name .. "    the app's workflows" }
      for _, row in ipairs(WORKFLOWS) do
        lines[#lines + 1] = entry(name .. "." .. row[1], row[2], width, CALLS + 3)
      end
      lines[#lines + 1] = "\n"
        .. wrap(("Tab completes ids. \\watch %s.list{} repeats the list."):format(name), width)
      return table.concat(lines, "\n")
    end
  end
end

-- Returns the help for a shell command, a topic of the guide, or an entry of the reference, or else
-- the results of a search.
local function from_guide(name, width)
  local guide = require "moonclave.cli.docs.guide"
  local blocks = guide.blocks(name) or guide.entries(name)
  return require "moonclave.cli.repl.shell".help(name)
    or blocks and require "moonclave.cli.docs.text".render(blocks, width or 100)
    or require "moonclave.cli.command.help.text".search(
      name,
      width or 100,
      false,
      function(found) return ("help %q"):format(found) end
    )
end

-- Returns the help for one topic, or nil if there is none. The backslash of a command may be left
-- out.
function M.topic(name, app, width)
  if name == "repl" then return repl_topic(width or 100) end
  local row = name:sub(1, 1) ~= "\\" and M.row(M.functions, name)
  local own = app_topic(app, name)
    or workflows_topic(app, name, width or 100)
    or module_topic(app, name, width or 100)
  if own and not row then return own end
  row = row
    or M.row(M.functions, "member." .. name)
    or M.row(M.commands, (name:gsub("^\\", "")))
  if not row then return from_guide(name, width) end
  local lines = { (own and own .. "\n\nrepl." or "") .. row[2] .. "    " .. row[3] }
  if row[4] then lines[#lines + 1] = wrap(row[4], width or 100) end
  for i, example in ipairs(row[5] or {}) do
    lines[#lines + 1] = (i == 1 and "\n" or "") .. "  " .. example
  end
  return table.concat(lines, "\n")
end

function M.topics(app)
  local names = collections.append({ "repl" }, collections.pluck(M.functions, 1))
  if not app then return names end
  collections.append(names, app.commands)
  collections.append(names, app.queries)
  return collections.append(names, workflows.modules(app))
end

return M
