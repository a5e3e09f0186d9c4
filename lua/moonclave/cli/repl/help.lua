-- The help texts: a row for each function and command of the REPL. Help for the app's commands and
-- queries comes from the node.
local printer = require "moonclave.cli.printer"

local M = {}

-- Each row has the name, how to call it, a summary, and optionally details and examples.
M.functions = {
  {
    "status",
    "status()",
    "show the status of the leader, or of the node chosen with `\\use`",
    "Role, term, indexes, snapshot, sessions, app: see `moonclave help status`.",
    { "status().term", 'on("n2", status).applied_index' },
  },
  {
    "members",
    "members()",
    "list the members: who leads, who lags",
    "match: the index up to which a member's log is on disk. lag: "
      .. "how many entries it is behind. contact: the time "
      .. "since the leader last heard from it. Only the leader knows these.",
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
    "ask every member whether it is ready, and for its progress",
    nil,
    { "health()", "\\watch 1 health()" },
  },
  {
    "add",
    'add{ id = "n4", address = "127.0.0.1:5004" }',
    "add a server",
    "Start the server with --join and an empty data folder. It joins as a learner and "
      .. "votes once it has caught up; "
      .. "with learner = true it stays a learner. A server started with --join also asks to "
      .. "be added by itself.",
    {
      'add{ id = "n4", address = "127.0.0.1:5004" }',
      'add{ id = "n4", address = "127.0.0.1:5004", learner = true }',
    },
  },
  {
    "remove",
    'remove "n4"',
    "remove a server; asks first",
    "The server stops once it learns of this.",
    { 'remove "n4"' },
  },
  {
    "promote",
    'promote "n4"',
    "make a learner a voter",
    "Waits until the server has caught up and votes.",
    { 'promote "n4"' },
  },
  { "demote", 'demote "n4"', "make a voter a learner; asks first", nil, { 'demote "n4"' } },
  {
    "voters",
    'voters{ "n1", "n4", "n5" }',
    "make exactly these servers the voters, in one step; asks first",
    "The step is a joint configuration: until it is done, decisions need the old "
      .. "majority and the new one.",
    { 'voters{ "n1", "n4", "n5" }' },
  },
  {
    "transfer",
    'transfer "n2"',
    "transfer leadership",
    "Without a name: to the server that is most up to date.",
    { 'transfer "n2"', "transfer()" },
  },
  {
    "choose",
    'choose "n2"',
    "pick the right state when nodes disagree",
    "Only when no majority agrees. Every node with another state takes that server's.",
    { 'choose "n2"' },
  },
  {
    "priority",
    'priority("n2", 5)',
    "set which server should lead: the one with the highest priority",
    nil,
    { 'priority("n2", 5)' },
  },
  {
    "snapshot",
    "snapshot()",
    "take a snapshot now, on the leader or the node chosen with `\\use`",
    "Use it before a restart, to make the restart faster.",
    { "snapshot()", 'on("n2", snapshot)', "all(snapshot)" },
  },
  {
    "config",
    "config()",
    "show the settings; config{ NAME = value } changes them, and asks first",
    "Cluster settings change on every node, through the log. A node's own settings "
      .. "change only on the leader, or on "
      .. "the node chosen with `\\use`, until it restarts.",
    {
      "config()",
      "config().settings.command_steps_max",
      "config{ command_steps_max = 1000000 }",
      'on("n2", function() return config{ trailing_entries = 5000 } end)',
    },
  },
  {
    "events",
    "events()",
    "show events as they happen, until Ctrl-C; events(5) ends after five",
    nil,
    { "events()", "events(5)" },
  },
  {
    "live",
    "live QUERY{ ... }",
    "show a query's result whenever it changes, until Ctrl-C",
    'Write live get{ key = "a" }. As a function, live takes a name, arguments, '
      .. "and the number of results to show.",
    { 'live("get", { key = "a" }, 5)' },
  },
  {
    "sql",
    'sql "SELECT ..."',
    "run a SELECT on the app's SQL tables; sql() lists them",
    "Returns a list of rows. A table after the statement has the values of its "
      .. "parameters. This needs the role "
      .. "`operate`.",
    {
      'sql "SELECT count(*) FROM entries"',
      'sql("SELECT * FROM entries WHERE account = ?", { "ann" })',
    },
  },
  {
    "deploy",
    'deploy "APP"',
    "deploy a new version of the app; shows what would change, and asks first",
    "The new version is first tried on a copy of the state. If the cluster would reject "
      .. "it, nothing is sent. "
      .. "dry_run = true only shows the changes, and drop_data = true allows dropping data "
      .. "of SQL tables, and timers. "
      .. "See `moonclave help deploy`.",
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
    "write JSON lines into the state; asks first",
    "See `moonclave help import`.",
    { 'import "state.jsonl"' },
  },
  {
    "state",
    "state",
    "the cluster's state, read-only: state.items.a",
    "A table is shown in pages of 20 keys. pairs, #, range, count, at, "
      .. "rank and copy work as in fsm.lua; the last "
      .. "three read the whole table. Each access asks the leader, "
      .. "or the node chosen with `\\use`, so the state may "
      .. "change during a loop. Without a leader, any node answers with what it has. "
      .. "at(INDEX) and export "
      .. "show one moment. This needs the role `operate`.",
    {
      "state",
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
    "return the state as it was after that entry of the log",
    "Fetches the recent history of the leader, or of the node chosen with `\\use`, "
      .. "and replays it here. The result "
      .. "is a copy in plain tables. This needs the same role as a backup. With a table, "
      .. "at(t, n) returns its nth key "
      .. "and value; range, count, rank, key and unkey also work as in fsm.lua.",
    { "at(120).items.a", "old = at(status().applied_index - 10)" },
  },
  {
    "on",
    'on("n2", status)',
    "run a function or an expression on one node",
    "Commands still go through the log. Queries are linearizable; "
      .. 'with { consistency = "stale" } they read what '
      .. "this node has.",
    { 'on("n2", status)', 'on("n3", \'get({ key = "a" }, { consistency = "stale" })\')' },
  },
  {
    "as",
    'as("ann", "rooms{}")',
    "call commands and queries as a user of the app",
    "Runs a function or an expression. The user is an id, or the table that becomes ctx.user. "
      .. "This needs the role admin, and is audited. Only what api.access opens to users or "
      .. "to the public can be called.",
    { 'as({ id = "ann", team = "red" }, "live rooms{}")' },
  },
  {
    "all",
    "all(status)",
    "run a function or an expression on every member; results by id",
    nil,
    { "all(status)", "all 'status().applied_index'" },
  },
  {
    "command",
    "command.NAME{ ... }",
    "call a command of the app whose name has another meaning here",
    nil,
    { 'command.put{ key = "a", value = "1" }' },
  },
  {
    "query",
    "query.NAME{ ... }",
    "call a query of the app whose name has another meaning here",
    nil,
    { 'query.get{ key = "a" }' },
  },
  { "call", 'call("METHOD", params)', "call any RPC method", nil, { 'call("status")' } },
  {
    "admin",
    'admin("ACTION", { ... })',
    "call any admin action",
    'help "http/admin-actions" lists the actions.',
    { 'admin("address", { id = "n2", address = "127.0.0.1:6002" })' },
  },
  {
    "inside",
    'inside "count(state.items)"',
    "run Lua on a node whose control socket is attached",
    "The node runs it as a query, in the sandbox of fsm.lua. "
      .. "`state` is the root; pairs, #, "
      .. "range(t, { from=, to=, after=, prefix=, limit=, reverse= }), count(t [, range]), "
      .. "at(t, n) and rank(t, k) "
      .. "work on its tables; key(...), unkey(s), ctx.time, status() and members() are "
      .. "available. Large results are cut. The node applies no commands while an input runs, "
      .. "so attach a follower for long loops.",
    { "\\attach data/n1", "state.items.a", "count(state.items)", "\\detach" },
  },
  {
    "shell",
    "shell.NAME(...)",
    "run any command of the shell: shell.top(), shell.member.label(...)",
    "Texts and numbers are its arguments, and a table has its flags. "
      .. "With json = true the function returns the "
      .. "answer. The command talks to this cluster. `shell.` can be left out if the name "
      .. "has no other meaning here.",
    {
      "top()",
      'restore "kv.backup"',
      "bench{ seconds = 2 }",
      'member.label("n1", "zone=a")',
      "shell.health{ json = true }.state",
    },
  },
  { "sleep", "sleep(SECONDS)", "wait; Ctrl-C ends it", nil, { "sleep(0.5)" } },
  { "json", "json(value)", "return a value as JSON text", nil, { "json(status())" } },
  {
    "show",
    "show(value)",
    "return a value as text, as it is printed here",
    nil,
    { "print(show(members()))" },
  },
  {
    "help",
    'help "transfer"',
    "explain a function, a command of the app, or a \\command",
    "Also explains what a script may call, such as expire or cluster.command, "
      .. "the commands of the shell and the "
      .. "topics of the guide. Other words are searched for.",
    { "help()", 'help "transfer"', 'help "ctx.after"', 'help "\\\\watch"' },
  },
}

M.commands = {
  {
    "all",
    "\\all [EXPR]",
    "run this expression, or everything from now on, on every member (`\\use` ends that)",
    nil,
    { "\\all status().applied_index" },
  },
  {
    "attach",
    "\\attach ADDR | PATH",
    "connect to another cluster; or run Lua on a node, by its data folder",
    nil,
    { "\\attach 127.0.0.1:5001", "\\attach data/n1" },
  },
  { "detach", "\\detach", "stop running Lua on the node" },
  {
    "format",
    "\\format table|lua|json",
    "set how results are shown",
    nil,
    { "\\format json" },
  },
  { "help", "\\help", "show this help" },
  { "history", "\\history [N]", "list the last inputs" },
  { "quit", "\\quit", "end the session, as Ctrl-D, exit and quit do" },
  { "time", "\\time", "turn the display of times on or off" },
  {
    "use",
    "\\use [ID]",
    "send everything to this node; without an id, to the leader again",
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
}

-- These are the globals of Lua on a node (lua/moonclave/console.lua).
M.INSIDE = {
  "state",
  "ctx",
  "count",
  "range",
  "status",
  "members",
  "print",
  "assert",
  "error",
  "getmetatable",
  "ipairs",
  "load",
  "next",
  "pairs",
  "pcall",
  "rawequal",
  "rawget",
  "rawlen",
  "rawset",
  "select",
  "setmetatable",
  "tonumber",
  "tostring",
  "type",
  "xpcall",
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

function M.row(rows, name)
  for _, row in ipairs(rows) do
    if row[1] == name then return row end
  end
end

local CALLS = 24 -- the width of the column that shows how to call something

-- Wraps text to lines of at most `width`; all but the first begin with `margin`.
function M.wrap(text, width, margin)
  local lines, line = {}, nil
  for word in text:gmatch "%S+" do
    local longer = line and line .. " " .. word or word
    if line and (utf8.len(longer) or #longer) > width then
      lines[#lines + 1] = line
      longer = word
    end
    line = longer
  end
  lines[#lines + 1] = line
  return table.concat(lines, "\n" .. (margin or ""))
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

-- Returns a note on how to call the app's functions whose names are taken in the REPL, or nil if
-- there are none. `shadowed` maps these names to "command" or "query".
function M.shadowed_note(shadowed, width)
  local calls = {}
  for name, kind in pairs(shadowed or {}) do
    calls[#calls + 1] = ("%s.%s{}"):format(kind, name)
  end
  table.sort(calls)
  return calls[1]
    and wrap(
      "The prompt has names that the app has, too. The app's own: " .. table.concat(calls, ", "),
      width
    )
end

-- Returns the list of all topics. `app` is the answer of the RPC method `app`, or nil. `width` is
-- that of the screen. `shadowed` is as for M.shadowed_note.
function M.overview(app, width, shadowed)
  width = width or 100
  local lines = {
    wrap(
      "Lua, with functions for the cluster. An expression needs no `return`. "
        .. "_ is the last result; _1, _2 ... "
        .. "are all results.",
      width
    ),
    "",
  }
  list(lines, M.functions, width)
  if app then
    lines[#lines + 1] = "\nThe app's own functions; each takes one table:"
    for _, kind in ipairs { "commands", "queries" } do
      if #app[kind] > 0 then
        lines[#lines + 1] = entry(kind .. ":", table.concat(app[kind], ", "), width, 12)
      end
    end
    for _, module in ipairs(app.workflows and app.workflows.modules or {}) do
      lines[#lines + 1] = (
        'help "%s" shows how to list, signal, ' .. "cancel and retry workflows."
      ):format(module)
    end
    lines[#lines + 1] = M.shadowed_note(shadowed, width)
  end
  lines[#lines + 1] = ""
  list(lines, M.commands, width)
  lines[#lines + 1] = "\n"
    .. wrap(
      'help "transfer" explains one of them. Tab completes, Ctrl-R searches the '
        .. "history, Ctrl-C cancels, Ctrl-D or exit ends the session. "
        .. "An input can have several lines; it ends when it is "
        .. "complete, or with an empty line.",
      width
    )
  return table.concat(lines, "\n")
end

-- Returns the fields that a command or query of the app takes, as far as its source shows them.
function M.fields(app, kind, name)
  return app.arguments and app.arguments[kind] and app.arguments[kind][name] or {}
end

-- Returns how to call the app's command or query `name`, with the types that fsm.arguments
-- declares, and its kind: "command" or "query". Returns nil if the app has neither. If there is
-- only one field, `value` is shown as its value.
function M.call(app, name, value)
  for _, kind in ipairs { "command", "query" } do
    for _, one in ipairs(app and (kind == "command" and app.commands or app.queries) or {}) do
      if one == name then
        local fields = M.fields(app, kind, name)
        if #fields == 0 then return name .. "{}", kind end
        local types, parts = app.types and app.types[name] or {}, {}
        for i, field in ipairs(fields) do
          local kind_of_field = types[field] and types[field].type or "..."
          parts[i] = ("%s = %s"):format(field, #fields == 1 and value or kind_of_field)
        end
        return ("%s{ %s }"):format(name, table.concat(parts, ", ")), kind
      end
    end
  end
end

-- Adds a line for each declared argument, and for the fields and items within it.
local function add_declared(lines, prefix, fields)
  for _, name in ipairs(printer.sorted_keys(fields)) do
    local field, path = fields[name], prefix .. name
    local default = field.default ~= nil and "; default " .. printer.line(field.default) or ""
    lines[#lines + 1] = ("  %s: %s%s"):format(
      path,
      field.text,
      field.required and "; required" or default
    )
    add_declared(lines, path .. ".", field.fields or {})
    add_declared(lines, path, { ["[]"] = field.items })
  end
end

local function app_topic(app, name, is_shadowed)
  local call, kind = M.call(app, name)
  if not call then return nil end
  if is_shadowed then call = kind .. "." .. call end
  local lines = { ("%s    a %s of the app"):format(call, kind) }
  local about = app.about and app.about[kind] and app.about[kind][name]
  if about and about ~= "" then lines[#lines + 1] = about end
  add_declared(lines, "", app.types and app.types[name] or {})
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
    "wake a suspended workflow, or begin a failed or cancelled one again; skip = true "
      .. "leaves out a compensation that fails",
  },
}

-- Returns the help for a name under which the app uses moonclave.workflows, or nil for any other
-- name.
local function workflows_topic(app, name, width)
  for _, module in ipairs(app and app.workflows and app.workflows.modules or {}) do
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
    or require "moonclave.cli.shell.help".search(
      name,
      width or 100,
      false,
      function(found) return ("help %q"):format(found) end
    )
end

-- Returns the help for one topic, or nil if there is none. The backslash of a command may be left
-- out.
function M.topic(name, app, width)
  local row = name:sub(1, 1) ~= "\\" and M.row(M.functions, name)
  local own = app_topic(app, name, row or _G[name]) or workflows_topic(app, name, width or 100)
  if own and not row then return own end
  row = row or M.row(M.commands, (name:gsub("^\\", "")))
  if not row then return from_guide(name, width) end
  local lines = { row[2] .. "    " .. row[3] }
  if row[4] then lines[#lines + 1] = wrap(row[4], width or 100) end
  for i, example in ipairs(row[5] or {}) do
    lines[#lines + 1] = (i == 1 and "\n" or "") .. "  " .. example
  end
  if own then lines[#lines + 1] = "\n" .. own end
  return table.concat(lines, "\n")
end

function M.topics(app)
  local names = {}
  for _, row in ipairs(M.functions) do
    names[#names + 1] = row[1]
  end
  for _, list_of in ipairs {
    app and app.commands or {},
    app and app.queries or {},
    app and app.workflows and app.workflows.modules or {},
  } do
    for _, name in ipairs(list_of) do
      names[#names + 1] = name
    end
  end
  return names
end

return M
