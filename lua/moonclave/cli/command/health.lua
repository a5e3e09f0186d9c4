local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local health = require "moonclave.node.monitor.health"
local next_steps = require "moonclave.cli.next_steps"
local program = require "moonclave.program"
local remedies = require "moonclave.node.monitor.remedies"
local start_lines = require "moonclave.cli.start_lines"
local view = require "moonclave.cli.shell.view"

local RESPONSE_S = 2.0
local STATUS = { healthy = 0, degraded = 1, unavailable = 3, app_degraded = 4 }
-- The node settings with which the same request can succeed on one node, and be too large for
-- another. Limits that depend on the load or on the machine may well differ.
local REQUEST_LIMITS = {
  "entry_bytes_max",
  "frame_bytes_max",
  "http_body_bytes_max",
  "http_header_bytes_max",
  "user_body_bytes_max",
}

local function ask(cluster, address)
  return cluster.client:rpc("health", nil, { address = address, timeout = RESPONSE_S })
end

-- Returns the problem if it is already listed. Without `code`, looks for any problem that
-- disables the server.
local function find_listed(report, code, id)
  for _, problem in ipairs(report.problems) do
    if problem.id == id and (problem.code == code or not code and problem.disables) then
      return problem
    end
  end
end

local function add(report, problem)
  local listed = find_listed(report, problem.code, problem.id)
  -- Only the node itself knows before which entry it has halted, and why.
  if listed and problem.code == "apply_stopped" then
    listed.text, listed.remedy = problem.text, problem.remedy
  end
  if listed then return end

  problem.disables, problem.note = problem.disables or false, problem.note or false
  table.insert(report.problems, problem)
end

local function add_silent(report, code, id, disables, text, err)
  add(report, {
    code = code,
    id = id,
    disables = disables,
    text = text .. " (" .. err.message:sub(1, 100) .. ")",
  })
end

-- Asks the leader through the connected node, for a user who can reach only that node, for example
-- through a tunnel.
local function ask_through_node(cluster)
  local overview = cluster.client:rpc("cluster/overview", nil, cluster:where(RESPONSE_S))
  return overview and type(overview.leader) == "table" and overview.leader.health
end

-- Asks the leader that the node names. If that node is no longer the leader, it may name another.
local function ask_leader(cluster, report)
  for _ = 1, 3 do
    if report.leads or report.leader_address == "" then break end
    local other, err = ask(cluster, report.leader_address)
    other = other or ask_through_node(cluster)
    if not other then
      add_silent(
        report,
        "leader_silent",
        report.leader,
        false,
        "leads, but cannot be reached from here",
        err
      )
      break
    end

    report = other
  end
  return report
end

-- Asks the other members about their problems. Returns a list of { id, result, err } that includes
-- the given report.
local function ask_members(cluster, report)
  local ids, addresses = {}, {}
  for _, server in ipairs(report.servers) do
    if server.id ~= report.id and server.address ~= "" then
      ids[#ids + 1], addresses[#ids + 1] = server.id, server.address
    end
  end
  local responses = { { id = report.id, result = report } }
  for i, response in ipairs(cluster.client:ask_each(addresses, "health", RESPONSE_S)) do
    responses[i + 1] = { id = ids[i], result = response.result, err = response.err }
  end
  return responses
end

-- Adds the members' responses to the report. If the leader can reach a member that this program
-- cannot, the fault is local, such as a tunnel or a resolver.
local function add_responses(report, responses)
  local unasked = {}
  for _, response in ipairs(responses) do
    for _, problem in
      ipairs(response.id ~= report.id and response.result and response.result.problems or {})
    do
      -- The app's problems are taken from one node, because the others may be behind.
      local is_shared = problem.id == "" and not problem.severity
      if problem.id == response.id or is_shared then add(report, problem) end
    end

    if not response.result and not find_listed(report, nil, response.id) then
      if report.leads then
        unasked[#unasked + 1] = response.id
      else
        add_silent(
          report,
          "no_answer",
          response.id,
          true,
          "cannot be reached from here",
          response.err
        )
      end
    end
  end

  if not unasked[1] then return end
  add(report, {
    code = "unasked",
    id = "",
    note = true,
    text = table.concat(unasked, ", ")
      .. " cannot be reached from here, so this is the leader's view",
  })
end

-- Returns the settings of the nodes that have responded, by their ids.
local function ask_settings(cluster, responses)
  local has_responded, addresses = {}, {}
  for i = 2, #responses do
    has_responded[responses[i].id] = responses[i].result ~= nil
  end
  for _, server in ipairs(responses[1].result.servers) do
    if has_responded[server.id] then addresses[#addresses + 1] = server.address end
  end
  if not addresses[1] then return {} end

  local configs, by_id = cluster.client:ask_each(addresses, "config", RESPONSE_S), {}
  local own = cluster.client:rpc("config", nil, cluster:where(RESPONSE_S))
  for _, response in ipairs(collections.append(configs, { { result = own } })) do
    if response.result then by_id[response.result.id] = response.result.settings end
  end
  return by_id
end

-- Returns a text with each value of a setting and the nodes that have it, or nil if all agree.
local function describe_values(name, settings_by_id)
  local ids_by_value, parts = {}, {}
  for _, id in ipairs(collections.keys(settings_by_id)) do
    local value = (settings_by_id[id][name] or {}).value
    if value then
      ids_by_value[value] = collections.append(ids_by_value[value] or {}, { id })
    end
  end
  for i, value in ipairs(collections.keys(ids_by_value)) do
    parts[i] = program.format(name, value) .. " on " .. table.concat(ids_by_value[value], ", ")
  end
  return parts[2] and name .. " is " .. table.concat(parts, " and ")
end

local function add_different_limits(report, settings_by_id)
  local differences = {}
  for _, name in ipairs(REQUEST_LIMITS) do
    differences[#differences + 1] = describe_values(name, settings_by_id)
  end
  if not differences[1] then return end
  add(report, {
    code = "limits_differ",
    id = "",
    note = true,
    text = "a request may be too large for some nodes only, because their limits differ: "
      .. table.concat(differences, "; "),
  })
end

local function describe_remedy(name)
  local advice = remedies.advice(name)
  local text = "remedy: %s. %sSee `moonclave help problems%s`."
  return text:format(name, advice and advice .. " " or "", advice and "/" .. name or "")
end

-- Returns the leader's health report, with the problems that the other members report, and the
-- `next` steps. `connection` has the flags that their commands need to reach the cluster, if any.
local function examine(cluster, connection)
  local first = cluster:rpc "health"
  local responses = ask_members(cluster, first)
  local settings_by_id = ask_settings(cluster, responses)
  -- The leader is asked last: by then it has noticed a member that hangs.
  local report =
    ask_leader(cluster, cluster.client:rpc("health", nil, cluster:where(RESPONSE_S)) or first)
  add_responses(report, responses)
  add_different_limits(report, settings_by_id)
  health.evaluate(report, channel.null)
  local responds = {}
  for _, response in ipairs(responses) do
    responds[response.id] = response.result ~= nil
  end
  for _, server in ipairs(report.servers) do
    server.responds = responds[server.id]
  end
  report.next = next_steps.of(report, cluster, connection or "")
  return report
end

-- Returns the lines that follow a report's summary.
local function problem_lines(report)
  local lines = {}
  for _, problem in ipairs(report.problems) do
    if report.problems[2] then
      lines[#lines + 1] = "  "
        .. (problem.remedy and "[" .. problem.remedy .. "] " or "")
        .. (problem.id ~= "" and problem.id .. " " or "")
        .. problem.text
    end
    if problem.detail then lines[#lines + 1] = "    " .. problem.detail end
  end
  if report.remedy ~= "" then lines[#lines + 1] = describe_remedy(report.remedy) end
  return collections.append(lines, next_steps.lines(report.next or {}))
end

return {
  -- The REPL's health() uses these two functions.
  examine = examine,
  problem_lines = problem_lines,
  topic = "monitoring",
  summary = "check whether the cluster would survive losing a node",
  usage = "[--addr HOST:PORT,HOST:PORT] [--json]",
  help = [[
Checks the health of every member, and prints a one-line summary, or a line for each problem if
there are several. If the cluster has idempotency keys, a last line shows how far back they are
remembered. If the members differ in their releases of Moonclave, Lua or SQLite, those are listed.

Each problem has a remedy, which says what kind of action it needs: wait, check_machine,
add_capacity, change_setting, fix_app, replace_node, repair or restore_or_deploy. The line that
begins with "remedy:" names the one to begin with, and `moonclave help problems` has the steps for
each. For a dead node, a lost majority, a full state and failing calls or timers, a line that begins
with "next:" introduces the commands to run.

The exit code describes the result. During a rolling restart, it is safe to stop the next node after
0 or 4.

  0  The cluster is healthy.
  1  The cluster is degraded: it serves requests, but needs attention.
  2  The command line is invalid.
  3  The cluster is unavailable: no node responds, there is no leader or no app, no healthy voter
     runs api.lua, or the leader has stopped applying entries or has a wrong or disputed state.
  4  The cluster is healthy, but the app reports a problem, such as suspended workflows.

  moonclave health --addr 10.0.0.1:5001,10.0.0.2:5001 || page-somebody

With --json, and at GET /v1/health, a report has these fields. The leader's is the most complete.

  state         healthy, app_degraded, degraded or unavailable.
  text          The one-line summary.
  why           The unstable code of the most important problem, or "".
  remedy        The remedy to begin with, or "" if there is nothing to do, as during a drain.
  level         The compatibility level, or 0 before the cluster has an app.
  voters        The number of voters.
  voters_good   The number of healthy voters. It is null unless the report is the leader's.
  survives      How many further failures the cluster can survive, or null in the same case.
  fatal_zones   The zones whose loss would now stop the cluster. Only the leader reports them, and
                only if a voter has a zone.
  servers       Each member's id, address and zone, and whether it is drained, votes, and is good:
                reachable, up to date and able to write. Its version, level_min, level_max, lua and
                sqlite are included if they are known.
  problems      Each problem's code, remedy and text, and the id of its node. `disables` means that
                the node is not good, and `note` that the problem is only informational. The app's
                problems also have a severity, a count and sometimes a detail. An unfinished import
                lists the SQL `tables` that it has locked.
  keys          The number of stored idempotency keys.
  key_reach_ms  The age of the oldest of those keys.
]],
  connects = true,
  flags = { { "json", "one JSON object, with every problem" } },
  unreachable = function(err)
    local text = "unavailable: no node responds: " .. err.failures
    local report = { state = "unavailable", text = text, problems = channel.array {} }
    report.remedy = remedies.of "no_answer"
    return report, text .. "\n" .. describe_remedy(report.remedy), STATUS.unavailable
  end,
  run = function(options, cluster)
    local address = not options.expected_cluster and options.addr or nil -- The REPL has its own.
    local report = examine(cluster, start_lines.connection(address, options.secret_file))
    local lines = { report.text, table.unpack(problem_lines(report)) }
    local releases = view.releases(report.servers)
    if releases[2] then collections.append(lines, releases) end
    lines[#lines + 1] = view.keys(report)
    return report, table.concat(lines, "\n"), STATUS[report.state]
  end,
}
