-- The health report, which says whether the cluster can lose a node. A node makes a report from
-- its own status for GET /v1/health. `moonclave health` merges the problems of several reports, and
-- evaluates the result again. `moonclave help health` describes the keys of a report.
--
-- The app's problems (app.lua) have a state of their own, "app_degraded". Restarting or replacing a
-- node cannot cure them, so they must not look like a fault of the cluster.
local app = require "moonclave.node.monitor.app"
local head = require "moonclave.node.monitor.head"
local remedies = require "moonclave.node.monitor.remedies"
local rules = require "moonclave.node.monitor.rules"
local servers_of = require "moonclave.node.monitor.servers"
local zones = require "moonclave.node.monitor.zones"

local TEXT_BYTES_MAX = 320 -- the text of a problem may contain a long error message of the app

local M = {}

-- ---- finding the problems ----

local function near_limits(status, scope)
  local list = {}
  for name, limit in pairs(status.limits) do
    if limit.warning and limit.scope == scope then
      list[#list + 1] =
        { id = scope == "node" and status.id or "", element = limit, code = name }
    end
  end
  table.sort(list, function(a, b) return a.code < b.code end)
  return list
end

-- Returns a list for each subject that a rule can name. In these lists, `element` is the argument
-- of the rule, and `id` is the node that a problem is reported for ("" for the cluster).
local function subjects_of(status)
  local servers, peers = {}, {}
  for i, server in ipairs(status.configuration) do
    servers[i] = { id = server.id, element = server }
  end
  for _, peer in ipairs(status.leads and status.peers or {}) do
    if not peer.departed then peers[#peers + 1] = { id = peer.id, element = peer } end
  end
  return {
    node = { { id = status.id } },
    cluster = { { id = "" } },
    server = servers,
    peer = peers,
    ["node limit"] = near_limits(status, "node"),
    ["cluster limit"] = near_limits(status, "cluster"),
  }
end

local function find_problems(status)
  local subjects, problems = subjects_of(status), {}
  for _, rule in ipairs(rules) do
    local code, kind, severity, check = table.unpack(rule)
    for _, subject in ipairs(subjects[kind]) do
      local text, remedy
      if not subject.finished then
        text, remedy = check(status, subject.element)
      end
      if text then
        subject.finished = kind == "peer"
        problems[#problems + 1] = {
          code = subject.code or code,
          id = subject.id,
          text = head(text, TEXT_BYTES_MAX),
          remedy = remedy,
          disables = severity == "disables",
          note = severity == "note",
        }
      end
    end
  end

  for _, problem in ipairs(app.problems(status)) do
    if problem.detail and not status.shows_details then
      problem.detail = "(needs the role operate)"
    end
    problems[#problems + 1] = problem
  end

  return problems
end

-- ---- evaluating a report ----

-- Silence, a backlog and the wait for a snapshot or for admission rank below the other problems
-- that disable a node, because those may be their cause.
local SYMPTOMS = { silent = 6, behind = 6, snapshot = 7, uninitialized = 7 }
-- Only the app's problems have a severity. They rank below the cluster's, except for notes.
local SEVERITIES = { warning = 2, critical = 3 }

local function importance(problem)
  if problem.note then return 1 end
  if problem.disables then return SYMPTOMS[problem.code] or 8 end
  if problem.code == "no_api" or problem.code == "no_app" then return 5 end
  return SEVERITIES[problem.severity] or 4
end

local function most_important(problems)
  local first
  for _, problem in ipairs(problems) do
    if not first or importance(problem) > importance(first) then first = problem end
  end
  return first
end

local ABSENCES = { no_answer = true, silent = true, stopping = true }

-- A drained member is expected to stop, so its absence is only a note unless it still votes.
local function excuse_drained(report)
  local excused = {}
  for _, server in ipairs(report.servers) do
    excused[server.id] = server.drained and not server.votes
  end
  for _, problem in ipairs(report.problems) do
    if excused[problem.id] and ABSENCES[problem.code] then problem.note = true end
  end
end

-- Marks each node as good or not. Returns the number of voters, and of good voters.
local function count_voters(report)
  local disabled, voters, good = {}, 0, 0
  for _, problem in ipairs(report.problems) do
    if problem.disables then disabled[problem.id] = true end
  end
  for _, server in ipairs(report.servers) do
    server.good = not disabled[server.id]
    if server.votes then voters = voters + 1 end
    if server.votes and server.good then good = good + 1 end
  end
  return voters, good
end

local function is_good(server) return server.good end

-- Returns the number of good voters that run api.lua. The others still count towards a majority,
-- but they send clients away.
local function count_serving(report)
  local lacks_api, serving = {}, 0
  for _, problem in ipairs(report.problems) do
    if problem.code == "no_api" then lacks_api[problem.id] = true end
  end
  for _, server in ipairs(report.servers) do
    if server.votes and server.good and not lacks_api[server.id] then serving = serving + 1 end
  end
  return serving
end

-- Returns the reason why the cluster cannot serve commands, or nil if it can.
local function why_unavailable(report)
  if report.leader == "" then
    local seconds = report.leaderless_ms / 1000
    return seconds > 0 and ("no leader for %.1f s"):format(seconds) or "no leader"
  end
  if report.level == 0 then return "no app yet" end -- The level comes with the first app.
  local leader_has = {}
  for _, problem in ipairs(report.problems) do
    if problem.id == report.leader then leader_has[problem.code] = true end
  end
  if leader_has.disputed or leader_has.diverged then return "the nodes disagree" end
  if leader_has.apply_stopped or leader_has.apply_blocked or report.voters_good == 0 then
    return "the leader cannot serve commands"
  end
  if report.leads and count_serving(report) == 0 then return "no healthy voter runs api.lua" end
end

local function describe_zones(fatal)
  if not fatal then return "" end
  return fatal[1] and ", but not of zone " .. table.concat(fatal, " or ") or " or of any zone"
end

local function describe_voters(report)
  if not report.leads then
    return ("as far as %s can tell; %s leads and knows more"):format(report.id, report.leader)
  end
  local margin = report.survives > 0
      and "survives the loss of " .. report.survives .. describe_zones(report.fatal_zones)
    or report.voters_good < report.voters and "no further failure can be survived"
    or "no failure can be survived"
  return ("%d of %d voters, %s"):format(report.voters_good, report.voters, margin)
end

local function describe_problems(report, reason)
  local too_few = report.survives == 0 and ": that takes at least three voters"
  if not reason then return too_few or "" end

  -- A note must not look like the reason why no failure can be survived.
  local is_aside = too_few and reason.note and report.voters < 3
  local others = #report.problems - 1
  return ("%s: %s%s%s"):format(
    is_aside and too_few .. "; also" or "",
    reason.id ~= "" and reason.id .. " " or "",
    reason.text,
    others > 0 and (" (and %d more)"):format(others) or ""
  )
end

---Draws the conclusions from the `servers` and `problems` of a report. Sets `state`, `text`, `why`,
---`remedy`, `voters`, `voters_good`, `survives`, `fatal_zones`, `good` of each node, and each
---problem's `remedy`.
---@param report table  changed in place
---@param null any      stands for `voters_good` and `survives` unless the report is the leader's
---@return table report
function M.evaluate(report, null)
  excuse_drained(report)
  local voters, good = count_voters(report)
  report.voters, report.voters_good, report.survives = voters, null, null
  report.fatal_zones = report.leads and zones.fatal(report.servers, is_good) or nil
  if report.leads then
    local spare = math.min(good - (voters // 2 + 1), count_serving(report) - 1)
    report.voters_good, report.survives = good, math.max(spare, 0)
  end

  local reason, unavailable = most_important(report.problems), why_unavailable(report)
  local has_margin = not report.leads or (good == voters and report.survives > 0)
  report.state = unavailable and "unavailable"
    or has_margin and (not reason or reason.note) and "healthy"
    or has_margin and reason.severity and "app_degraded"
    or "degraded"
  report.why = reason and reason.code or ""

  remedies.assign(report, reason)
  report.text = ("%s: %s%s"):format(
    (report.state:gsub("_", " ")),
    unavailable or describe_voters(report),
    describe_problems(report, reason)
  )
  return report
end

---Returns the health report of a node.
---@param status table  the node's status, without its nulls
---@param null any      see `evaluate`
function M.report(status, null)
  return M.evaluate({
    id = status.id,
    leads = status.leads,
    leader = status.leader,
    leader_address = status.leader_address,
    leaderless_ms = status.leaderless_us // 1000,
    level = status.level,
    lua = status.lua,
    sqlite = status.sqlite,
    version = status.version,
    wall_ms = status.wall_ms,
    keys = status.sessions.keys,
    key_reach_ms = status.sessions.key_reach_ms,
    servers = servers_of(status),
    problems = find_problems(status),
  }, null)
end

return M
