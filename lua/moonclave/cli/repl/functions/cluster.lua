-- The REPL's functions that show the cluster, change its settings, and send requests to chosen
-- nodes. init.lua describes the rows.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local printer = require "moonclave.base.printer"
local shell = require "moonclave.cli.repl.shell"
local view = require "moonclave.cli.shell.view"

local RESPONSE_S = 1.0
local HEALTH_COLUMNS =
  { "id", "address", "role", "state", "ready", "term", "applied", "behind" }

-- Returns the report of a command, which the REPL then shows as the command's text.
local function with_text(session, report, text)
  session:hint(report, { text = function() return format.printable(text) end })
  return report
end

-- ---- health ----

-- Asks every member, and returns a row for each.
local function health_rows(session, members)
  local rows, furthest = {}, 0
  local addresses = collections.pluck(members, "address")
  for i, response in ipairs(session.client:ask_each(addresses, "status", RESPONSE_S)) do
    local member, status = members[i], response.result
    local row = { id = member.id, address = member.address, role = member.role, ready = false }
    if status then
      row.state, row.ready, row.term, row.applied =
        status.role, status.ready, status.term, status.applied_index
      furthest = math.max(furthest, status.applied_index)
    else
      row.state = "gone"
      row.says = response.err.message:sub(#member.address + 3) -- after "127.0.0.1:5004: "
    end
    rows[i] = row
  end

  for _, row in ipairs(rows) do
    row.behind = row.applied and furthest - row.applied
  end
  return rows
end

-- Returns the report of `moonclave health`, with a row for each of the `members`.
local function examine(session)
  local health = require "moonclave.cli.command.health"
  local members, err = session.client:rpc("members", nil, session:where())
  if err and err.code ~= "unavailable" then session.explain_call(err, "members") end
  if err then
    local report, text = health.unreachable { failures = err.message }
    return with_text(session, report, text)
  end

  local report, remarks = health.examine(session), {}
  report.members = health_rows(session, members)
  for _, row in ipairs(report.members) do
    if row.says then remarks[#remarks + 1] = ("%s: %s"):format(row.id, row.says) end
    if row.says and session.mailbox then -- The REPL of `dev` can start its nodes.
      local commands = { ("start %q"):format(row.id) }
      table.insert(report.next, 1, { text = "Start or resume " .. row.id, commands = commands })
    end
  end
  session:hint(report, {
    rows = function() return report.members end,
    columns = HEALTH_COLUMNS,
    note = report.text,
    remarks = collections.append(remarks, health.problem_lines(report)),
  })
  return report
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

-- ---- the functions ----

return {
  {
    "status",
    "status()",
    "show the status of the leader, or of the node chosen with `\\use`",
    details = "The REPL prints a summary, as `moonclave status` does. The value has many more "
      .. "fields, such as the node's role, log indexes and app. "
      .. "`\\format lua` shows them all.",
    examples = { "status().term", 'on("n2", status).applied_index' },
    arguments_max = 0,
    run = function(session)
      local describe = require "moonclave.cli.command.status".describe
      local status = session:ask_leader "status"
      session:hint(status, {
        text = function()
          return format.printable(describe(status, session:ask_leader "members", status))
        end,
      })
      return status
    end,
  },
  {
    "members",
    "members()",
    "list the cluster's members with their roles and progress",
    details = "The column match is the last log index that a member has stored, lag is the "
      .. "number of entries that it is behind, and contact is the time since the leader "
      .. "last heard from it. These columns are empty when there is no leader.",
    examples = { "members()", "#members()" },
    arguments_max = 0,
    run = function(session)
      local list = session:ask_leader "members"
      local _, columns = view.member_rows(list)
      session:hint(
        list,
        { rows = view.member_rows, columns = columns, remarks = view.member_reasons(list) }
      )
      return list
    end,
  },
  {
    "leader",
    "leader()",
    "return the leader's id and address",
    examples = { "on(leader(), status)" },
    arguments_max = 0,
    run = function(session)
      for _, member in ipairs(session:ask_leader "members") do
        if member.state == "leader" then return member.id, member.address end
      end
    end,
  },
  {
    "health",
    "health()",
    "show any problems of the cluster and the app, and what to do next",
    details = "The value is the report of `moonclave health --json`, which has the `state`, the "
      .. "`remedy` and the `next` steps, and also a row for each of the `members`.",
    examples = { "health()", "health().state", "\\watch 1 health()" },
    arguments_max = 0,
    run = examine,
  },
  {
    "errors",
    "errors()",
    "show the app's recent errors, by file and line",
    details = "The value is the report of `moonclave errors --json`.",
    examples = { "errors{ limit = 3 }", "errors().errors[1]" },
    arguments_max = 1,
    run = function(session, options)
      local _, run = shell.prepare(session, "errors", options or {})
      return with_text(session, run())
    end,
  },
  {
    "snapshot",
    "snapshot()",
    "take a snapshot on the leader, or on the node chosen with `\\use`",
    details = "A node restarts faster after a snapshot, because it has less of the log to replay.",
    examples = { "snapshot()", 'on("n2", snapshot)', "all(snapshot)" },
    arguments_max = 0,
    run = function(session) return session:snapshot() end,
  },
  {
    "config",
    "config()",
    "show the settings, or change them with config{ NAME = value }",
    details = "A change needs confirmation. A cluster setting changes on every node. A node "
      .. "setting changes only on the leader, or on the node chosen with `\\use`, and lasts"
      .. " until that node restarts. To change an experimental setting, add `experimental = true`.",
    examples = {
      "config().settings.command_steps_max",
      "config{ command_steps_max = 1000000 }",
      'on("n2", function() return config{ clients_max = 5000 } end)',
    },
    arguments_max = 1,
    run = function(session, changes)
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
    end,
  },
  {
    "events",
    "events()",
    "show a node's past events, and then new ones until Ctrl-C",
    details = "The options are the flags in `moonclave help events`. With a number, the function "
      .. "shows only that many new events.",
    examples = { "events{ once = true }", 'events{ type = "leader" }', "events(5)" },
    arguments_max = 1,
    run = function(session, wanted)
      if type(wanted) ~= "number" then return session.shell.events(wanted or {}) end
      local line = require "moonclave.cli.command.events".line
      local next_event = session.client:events { node = session.target }
      for _ = 1, wanted do
        local event, err = next_event()
        if not event then session.explain_call(err, "events") end
        session.print_line(
          session.style.format == "table" and line(event) or session:render(event)
        )
      end
    end,
  },
  {
    "on",
    'on("n2", status)',
    "run a function or an expression against one node",
    details = "The node still forwards commands to the leader, and queries are still "
      .. "linearizable. To read the node's own state, give a query the option { "
      .. 'consistency = "stale" }.',
    examples = {
      'on("n2", status)',
      'on("n3", \'get({ key = "a" }, { consistency = "stale" })\')',
    },
    arguments_max = 2,
    run = function(session, id, what)
      if type(id) ~= "string" or id == "" then
        fail("usage", 'on takes a node\'s id, as in on("n2", status)')
      end
      return session:on(id, what)
    end,
  },
  {
    "all",
    "all(status)",
    "run a function or an expression against every member",
    details = "The result is a table with each member's result under its id.",
    examples = { "all(status)", "all 'status().applied_index'" },
    arguments_max = 1,
    run = function(session, what)
      local results = {}
      for _, member in ipairs(session:rpc "members") do
        local ok, result = pcall(session.on, session, member.id, what)
        results[member.id] = ok and result or (not ok and { error = tostring(result) }) or nil
      end
      return results
    end,
  },
  {
    "rpc",
    'rpc("METHOD", params)',
    "send any RPC request",
    examples = { 'rpc("status")' },
    arguments_max = 2,
    run = function(session, method, params) return session:rpc(method, params) end,
  },
  {
    "admin",
    'admin("ACTION", { ... })',
    "send any administrative request",
    details = 'help "endpoints/admin-actions" lists them.',
    examples = { 'admin("address", { id = "n2", address = "127.0.0.1:6002" })' },
    arguments_max = 2,
    run = function(session, action, arguments) return session:admin(action, arguments) end,
  },
  {
    "inside",
    'inside "count(state.items)"',
    "run Lua on a node whose control socket is attached",
    details = "The node runs the text as a query, so it has `state`, ctx.time and the functions"
      .. " of fsm.lua, such as range and count. It also has status() and members(). Large "
      .. "results are truncated. The node applies no commands while the text runs, so "
      .. "attach a follower for long loops.",
    examples = { "\\attach data/n1", "state.items.a", "count(state.items)", "\\detach" },
    arguments_max = 1,
    run = function(session, text) return session:inside(text) end,
  },
}
