-- The cluster's functions in the REPL's environment. They raise errors of the client library:
-- tables with code and message.
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local cluster = require "moonclave.cli.cluster"
local collections = require "moonclave.base.collections"
local exec = require "moonclave.cli.exec"
local drain = require "moonclave.cli.drain"
local fail = require "moonclave.base.errors".fail
local help = require "moonclave.cli.repl.help"
local history = require "moonclave.cli.history"
local check_options = require("moonclave.base.names").check
local printer = require "moonclave.base.printer"
local sql = require "moonclave.cli.sql"
local state = require "moonclave.cli.repl.state"
local view = require "moonclave.cli.shell.view"
local workflows = require "moonclave.cli.repl.workflows"

local M = {}

local RESPONSE_S = 1.0
local HEALTH_COLUMNS =
  { "id", "address", "role", "state", "ready", "term", "applied", "behind" }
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
  "restart",
  "abandon",
}

local function check_id(name, id)
  if type(id) ~= "string" or id == "" then
    fail("usage", '%s takes a node\'s id, as in %s "n4"', name, name)
  end
  return id
end

-- How many arguments the functions take. Lua would drop any others, such as { dry_run = true }.
local ARGUMENTS_MAX = {
  admin = 2,
  all = 1,
  as = 2,
  backup = 2,
  config = 1,
  deploy = 2,
  events = 1,
  exec = 2,
  health = 0,
  inside = 1,
  leader = 0,
  live = 3,
  members = 0,
  on = 2,
  rpc = 2,
  snapshot = 0,
  sql = 3,
  status = 0,
  ["member.add"] = 1,
  ["member.demote"] = 2,
  ["member.drain"] = 1,
  ["member.pause"] = 0,
  ["member.promote"] = 2,
  ["member.remove"] = 2,
  ["member.resume"] = 0,
  ["member.set_voters"] = 2,
  ["member.transfer"] = 1,
  ["member.undrain"] = 1,
  ["member.unpin"] = 1,
  ["repair.choose"] = 1,
}

-- Returns a function that calls `f` unless it gets more than `max` arguments. An address may follow
-- an id, so that member.drain(leader()) works.
local function without_surplus(name, max, f)
  return function(...)
    for i = max + 1, select("#", ...) do
      local value = select(i, ...)
      local is_address = i == 2 and type(value) == "string" and value:find ":%d+$"
      if value ~= nil and not is_address then
        fail("usage", "%s takes no argument %d: see help %q", name, i, name)
      end
    end
    return f(...)
  end
end

-- ---- health ----

-- Adds the problems that a node reports, by the id of the node that has them.
local function add_problems(says, health)
  for _, problem in ipairs(health.problems or {}) do
    local id = problem.id or health.id
    says[id] = says[id] or {}
    if not says[id][problem.code] then
      says[id][problem.code] = true
      table.insert(says[id], problem.text)
    end
  end
end

-- Asks every member, and returns a row for each.
local function health_rows(session, members)
  local rows, says, furthest = {}, {}, 0
  local addresses = collections.pluck(members, "address")
  local responses = session.client:ask_each(addresses, "status", RESPONSE_S)
  local healths = session.client:ask_each(addresses, "health", RESPONSE_S)
  for i, member in ipairs(members) do
    local row = { id = member.id, address = member.address, role = member.role, ready = false }
    local status, health = responses[i].result, healths[i].result
    if status then
      row.state, row.ready, row.term, row.applied =
        status.role, status.ready, status.term, status.applied_index
      furthest = math.max(furthest, status.applied_index)
    else
      row.state = "gone"
      -- "127.0.0.1:5004: Connection refused"
      says[member.id] = { responses[i].err.message:sub(#member.address + 3) }
    end
    if status and health then add_problems(says, health) end
    rows[i] = row
  end
  for _, row in ipairs(rows) do
    row.behind = row.applied and furthest - row.applied
    row.says = says[row.id] and table.concat(says[row.id], "; ") or nil
  end
  return rows
end

-- ---- settings ----

local CONFIG_COLUMNS = { "name", "value", "default", "scope", "source", "stability" }

local function config_rows(response)
  local rows = {}
  for name, setting in pairs(response.settings) do
    local source = setting.source == "changed" and setting.index and "index " .. setting.index
      or setting.source
    rows[#rows + 1] = {
      name = name,
      value = setting.value,
      default = setting.default,
      scope = setting.scope,
      source = source,
      stability = setting.experimental and "experimental" or "stable",
    }
  end
  table.sort(rows, function(a, b)
    if a.scope ~= b.scope then return a.scope < b.scope end
    return a.name < b.name
  end)
  return rows
end

-- Describes a change, as in "clients_max becomes 5000 on n1 only, until it restarts". The node
-- itself rejects unknown settings.
local function consequence_of_config(changes, response)
  local lines, names = {}, {}
  for name in pairs(changes) do
    if name ~= "experimental" then names[#names + 1] = tostring(name) end
  end
  table.sort(names)
  for i, name in ipairs(names) do
    local setting = response.settings[name] or {}
    lines[i] = ("%s becomes %s %s"):format(
      name,
      printer.lua(changes[name]),
      setting.scope == "node" and ("on %s only, until it restarts"):format(response.id)
        or "in the whole cluster"
    )
  end
  return table.concat(lines, "\n")
end

-- Formats an event, as in "05:20:55.717 n2  leader  { term = 3 }".
local function event_line(session, event)
  if session.style.format == "json" or session.style.format == "lua" then
    return session:render(event)
  end
  local ms = event.time_ms
  local time = ms and ("%s.%03d"):format(os.date("%H:%M:%S", ms // 1000), ms % 1000) or "-"
  return ("%s %-4s %-14s %s"):format(
    time,
    event.node or "-",
    event.type,
    printer.lua(event.data, {
      colours = session.style.colours,
      width = math.huge,
      whole = session.style.whole,
    })
  )
end

-- ---- commands of the program ----

-- Runs a command and prints its text; with options.json, returns its response instead.
local function run_command(session, name, options)
  local command = require("moonclave.cli.command." .. name)
  command.check(options)
  local response, text = command.run(options, session)
  if options.json then return response end
  if text then session:print(text) end
end

-- ---- past states ----

-- Returns the state at a log index. The session caches the history that it has fetched, so that the
-- history stays available after the node has discarded it.
local function state_at(session, index)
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

-- Puts the functions into `env`. session.lua describes `session`.
function M.install(session, env)
  local function status_text(status)
    local describe = require "moonclave.cli.command.status".describe
    return describe(status, session:ask_leader "members", status)
  end

  function env.status()
    local status = session:ask_leader "status"
    session:hint(status, { text = status_text })
    return status
  end

  function env.members()
    local list = session:ask_leader "members"
    local _, columns = view.member_rows(list)
    session:hint(
      list,
      { rows = view.member_rows, columns = columns, remarks = view.member_reasons(list) }
    )
    return list
  end

  function env.leader()
    for _, member in ipairs(session:ask_leader "members") do
      if member.state == "leader" then return member.id, member.address end
    end
  end

  function env.health()
    local health = require "moonclave.cli.command.health"
    local rows, remarks = health_rows(session, session:rpc "members"), {}
    for _, row in ipairs(rows) do
      if row.state == "gone" then
        remarks[#remarks + 1] = ("%s: %s"):format(row.id, row.says)
      end
    end
    local report = health.examine(session)
    local problems = health.problem_lines(report, 'help "troubleshoot"')
    collections.append(remarks, problems)
    session:hint(rows, { columns = HEALTH_COLUMNS, note = report.text, remarks = remarks })
    return rows
  end

  -- These groups have the names of the program's commands. Their other functions run those.
  env.member = setmetatable({}, { __index = session.shell.member })
  env.repair = setmetatable({}, { __index = session.shell.repair })

  -- Prints what the policy does because of a change, and returns the change's response.
  local function explained(response, lines)
    for _, line in ipairs(lines) do
      session:print(line)
    end
    return response
  end

  function env.member.add(node)
    if type(node) ~= "table" or type(node.id) ~= "string" or type(node.address) ~= "string" then
      fail(
        "usage",
        'member.add takes a table, as in member.add{ id = "n4", address = "127.0.0.1:5004" }'
      )
    end
    return explained(session:add(node))
  end

  for _, name in ipairs { "remove", "promote", "demote" } do
    env.member[name] = function(id, options)
      check_options("member." .. name, options, {}, 0)
      return explained(session[name](session, check_id("member." .. name, id)))
    end
  end

  function env.member.set_voters(ids, options)
    check_options("member.set_voters", options, {}, 0)
    if type(ids) ~= "table" or #ids == 0 then
      fail("usage", 'member.set_voters takes ids, as in member.set_voters{ "n1", "n4" }')
    end
    for key, id in pairs(ids) do
      if math.type(key) ~= "integer" then
        fail("usage", "member.set_voters has no option %s", key)
      end
      check_id("member.set_voters", id)
    end
    return explained(session:set_voters(ids))
  end

  function env.member.transfer(id)
    return explained(session:transfer(id and check_id("member.transfer", id)))
  end

  function env.member.unpin(id)
    return explained(session:order("unpin", { id = check_id("member.unpin", id) }))
  end

  local function drain_target(name, target)
    if type(target) == "string" then return { id = target } end
    if type(target) ~= "table" or type(target.zone) ~= "string" or target.id then
      fail("usage", '%s takes an id, or a zone as in %s{ zone = "b" }', name, name)
    end
    return target
  end

  function env.member.drain(target)
    local response, text = drain.run(session, drain_target("member.drain", target))
    session:print(text)
    return response
  end

  function env.member.undrain(target)
    return explained(session:order("undrain", drain_target("member.undrain", target)))
  end

  function env.member.pause() return session:admin "pause" end
  function env.member.resume() return explained(session:order "resume") end

  function env.repair.choose(id)
    session:confirm(
      ("the state of %s will replace every state that differs"):format(
        check_id("repair.choose", id)
      )
    )
    return session:admin("choose", { id = id })
  end

  function env.snapshot() return session:snapshot() end

  function env.config(changes)
    if changes == nil then
      local response = session:rpc "config"
      session:hint(response, { rows = config_rows, columns = CONFIG_COLUMNS })
      return response
    end
    if type(changes) ~= "table" or next(changes) == nil then
      fail("usage", "config takes a table, as in config{ command_steps_max = 1000000 }")
    end
    local response = session:ask_leader "config"
    session:confirm(consequence_of_config(changes, response))
    return session:on(response.id, function() return session:admin("config", changes) end)
  end

  function env.events(count)
    local next_event = session.client:events { node = session.target }
    for _ = 1, count or math.maxinteger do
      local event, err = next_event()
      if not event then session.explain_call(err, "events") end
      session:print(event_line(session, event))
    end
  end

  function env.live(name, arguments, count)
    if type(name) ~= "string" then
      fail("usage", "live takes a query, as in live top{ n = 10 }")
    end
    local next_result =
      session.client:live(name, arguments, { node = session.target, user = session.user })
    for _ = 1, count or math.maxinteger do
      local result, err = next_result()
      session:print(session:render(err and { error = err } or result))
      io.stdout:flush()
    end
  end

  function env.sql(statement, arguments, options)
    if statement ~= nil and type(statement) ~= "string" then
      fail("usage", 'sql takes a SELECT, as in sql "SELECT count(*) FROM entries"')
    end
    if arguments ~= nil and type(arguments) ~= "table" then
      fail(
        "usage",
        'sql takes the values in a table, as in sql("SELECT * FROM entries WHERE account '
          .. '= ?", { "ann" })'
      )
    end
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
  end

  function env.exec(code, options)
    if type(code) ~= "string" then
      fail("usage", 'exec takes Lua code, as in exec "state.count = 0"')
    end
    if session.user then fail("usage", "a transaction cannot run as a user of the app") end
    check_options("exec", options, EXEC_OPTIONS, 0)
    -- A script that reads JSON must not get the text of the preview.
    local is_quiet = session.style.format == "json" and not session.ask_person
    local caller = is_quiet and setmetatable({ print = function() end }, { __index = session })
    local report, text = exec.run(caller or session, code, state.plain(options or {}))
    session:hint(report, { text = function() return text end })
    return report
  end

  function env.deploy(app, options)
    if type(app) ~= "string" then
      fail("usage", 'deploy takes the path of an app, as in deploy "examples/kv"')
    end
    check_options(
      "deploy",
      options,
      { "dry_run", "force", "shorten_retention", "keep_data" },
      0
    )
    local dry = options and options.dry_run
    if not dry and not session.ask_person then
      session:confirm("all nodes will switch to the app in " .. app)
    end
    local json = session.style.format == "json" and (dry or session.yes)
    local response = run_command(session, "deploy", {
      app,
      dry_run = dry,
      force = options and options.force,
      yes = session.yes,
      json = json,
      shorten_retention = options and options.shorten_retention,
      keep_data = options and options.keep_data,
    })
    if not dry then session:ask_app { timeout = 2.0 } end
    if response then return response end
  end

  function env.backup(file, options)
    if type(file) ~= "string" then
      fail("usage", 'backup takes the name of a file, as in backup "kv.backup"')
    end
    check_options("backup", options, { "history" }, 0)
    return run_command(
      session,
      "backup",
      { file, json = session.style.format == "json", history = options and options.history }
    )
  end

  function env.at(index, ...)
    if type(index) == "table" and ... then return state.ranges.at(index, ...) end
    if type(index) == "number" and math.tointeger(index) then
      return state_at(session, math.tointeger(index))
    end
    fail("usage", "at takes an index of the log, as in at(120)")
  end

  function env.on(id, what)
    check_id("on", id)
    return session:on(id, what)
  end

  function env.as(user, what) return session:as(user, what) end

  function env.all(what)
    local results = {}
    for _, member in ipairs(session:rpc "members") do
      local ok, result = pcall(session.on, session, member.id, what)
      results[member.id] = ok and result or (not ok and { error = tostring(result) }) or nil
    end
    return results
  end

  function env.rpc(method, params) return session:rpc(method, params) end

  function env.admin(action, arguments) return session:admin(action, arguments) end

  function env.inside(text) return session:inside(text) end

  env.sleep = cluster.sleep

  env.null = channel.null

  function env.json(value) return printer.json(state.plain(value), session.style) end

  function env.show(value) return session:render(value, { colours = false }) end

  function env.help(name)
    if name == nil then
      return session:print(help.overview(session:app(), session.style.width))
    end
    for global, value in pairs(env) do -- help(status) is help "status"
      if rawequal(value, name) and (session.reserved[global] or session.app_names[global]) then
        name = global
      end
    end
    local text = help.topic(tostring(name), session:app(), session.style.width)
    if not text then
      fail(
        "not_found",
        'there is no help about "%s": see help() and help "repl"',
        tostring(name)
      )
    end
    session:print(text)
  end

  for name, max in pairs(ARGUMENTS_MAX) do
    local group, own = name:match "^(%w+)%.(.+)$"
    local into, key = group and env[group] or env, own or name
    into[key] = without_surplus(name, max, into[key])
  end
end

-- ---- the app's functions ----

-- The app's functions take one table. Any other argument would be ignored, and an unquoted name
-- would be nil, so both are errors.
local function check_call(app, kind, name, ...)
  local arguments, options = ...
  local fields, given = help.fields(app, kind, name), select("#", ...)
  local wrong = #fields > 0
    and given > 0
    and (type(arguments) ~= "table" or arguments[1] ~= nil)
  if not wrong and (options == nil or type(options) == "table") and given <= 2 then return end
  local value = arguments ~= nil
      and type(arguments) ~= "table"
      and options == nil
      and printer.lua(arguments)
    or nil
  fail("usage", "%s takes one table: %s", name, help.call(app, name, value))
end

-- Returns the function for a name that both the REPL and the app define. The app's functions always
-- take a table, so calls such as status() and kill "n2" keep their meaning with every app. So do
-- calls such as next(state.items), because reading the state must never run a command.
local function shared(own, builtin)
  return function(...)
    if type((...)) == "table" and not state.is_handle((...)) then return own(...) end
    return builtin(...)
  end
end

-- Like `shared`, for count, range and the like. These need arguments, so count() calls the app.
local function shared_with_range(own, builtin)
  return function(...) return (state.is_handle((...)) and builtin or own)(...) end
end

-- Returns an empty table for the functions of a module. A node does not list the internal ones.
local function module_table(module)
  return setmetatable({}, {
    __index = function(_, own)
      if type(own) ~= "string" then return nil end
      fail(
        "usage",
        '%s.%s does not exist, or is internal to the app: help "%s" lists what clients can call',
        module,
        own,
        module
      )
    end,
  })
end

-- Makes each command and query a global, and each module a table of its functions, as in
-- `locks.take`. They replace the REPL's own globals, which remain in the table `repl`, but never a
-- variable that the user has assigned.
function M.install_app(session, env, app)
  local reserved, globals = session.reserved, {}
  for kind, names in pairs { query = app.queries, command = app.commands } do
    for name in pairs(reserved[kind]) do
      reserved[kind][name] = nil
    end
    for _, name in ipairs(names) do
      reserved[kind][name] = function(...)
        check_call(app, kind, name, ...)
        return session[kind](session, name, ...)
      end
    end
  end
  workflows.install(session, reserved, app)
  for _, kind in ipairs { "query", "command" } do
    for name, f in pairs(reserved[kind]) do
      globals[name] = type(reserved[name]) == "function" and shared(f, reserved[name])
        or state.ranges[name] and shared_with_range(f, state.ranges[name])
        or f
      local module, own = name:match "^([%a_][%w_]*)%.(.+)$"
      if module and not (reserved.query[module] or reserved.command[module]) then
        globals[module] = globals[module] or module_table(module)
        globals[module][own] = f
      end
    end
  end
  globals.repl = nil

  -- `installed` maps each value that a call has set to its name, even if Ctrl-C has stopped that.
  local installed = session.installed
  for name in pairs(collections.merge(collections.merge({}, session.app_names), globals)) do
    local current, new = rawget(env, name), globals[name]
    if new then installed[new] = name end
    if current == nil or rawequal(current, reserved[name]) or installed[current] == name then
      rawset(env, name, new or reserved[name])
    end
  end
  session.app_names = globals
end

return M
