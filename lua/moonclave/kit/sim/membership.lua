-- Tests an app's membership policy in one seed. A cluster of the test kit goes through random
-- events, in which nodes join, die and return, and an operator pins and drains them. After some
-- events, and at the end, the cluster is left alone. The app's invariants must hold a minute later,
-- and again after days, when silent members are dead.
--
-- This is a separate run from the one with clients and faults (seed.lua), which lasts only minutes.
-- A policy cannot see the state machine, so the nodes run an empty one, whose idle time is skipped.
-- No event takes away the majority, because a policy runs only on a leader.
local clusters = require "moonclave.kit.sim.cluster"
local collections = require "moonclave.base.collections"
local complete_view = require "moonclave.node.policy.view"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"
local policies = require "moonclave.kit.sim.policy"
local randoms = require "moonclave.kit.sim.random"
local records = require "moonclave.kit.sim.record"
local values = require "moonclave.kit.linearizable.values"

local M = {}

M.EVENTS = 10 -- in each run; the replay's `events` names those to keep

local DAY_S = 86400
local START_S = 1700000000
local MINUTE_S = 60
local QUIET_S = 600 -- the members have settled if they do not change for this long
local REPEATS_MAX = 4 -- of one change within a day, without an event in between
local ZONES = { "a", "b", "c" }

-- ---- the story of a run ----

local function tell(self, format, ...)
  table.insert(self.story, { time_us = self.cluster.box:now(), text = format:format(...) })
end

local function with_labels(id, labels)
  local parts = names.of(labels)
  for i, name in ipairs(parts) do
    parts[i] = name .. "=" .. labels[name]
  end
  return parts[1] and ("%s (%s)"):format(id, table.concat(parts, " ")) or id
end

local function describe_members(view)
  local lines = {}
  for i, member in ipairs(view.members) do
    lines[i] = ("  %s: %s%s%s%s"):format(
      with_labels(member.id, member.labels),
      member.leader and "leader" or member.role,
      member.pin and ", pinned as a " .. member.pin or "",
      member.drained and ", drained" or "",
      member.healthy and "" or (", silent for %d s"):format(member.silent_ms // 1000)
    )
  end
  return "members:\n" .. table.concat(lines, "\n")
end

-- Records a violation, which makes the cluster's next wait raise an error.
local function violate(self, invariant, format, ...)
  local policy = self.cluster.policy
  policy.failure = policy.failure
    or { invariant = invariant, detail = format:format(...), time_us = self.cluster.box:now() }
end

-- ---- watching the policy ----

local function note_change(self, text)
  tell(self, "%s", text)
  local now, times = self.cluster:now(), self.changes[text] or {}
  self.changes[text], self.changed_at = times, now
  table.insert(times, now)
  local first = times[#times - REPEATS_MAX]
  if first and now - first < DAY_S then
    local format = "%s %d times in %.0f s, although nothing else happens"
    violate(self, "policy_settles", format, text, REPEATS_MAX + 1, now - first)
  end
end

local function by_id(view)
  local members = {}
  for _, member in ipairs(view.members) do
    members[member.id] = member
  end
  return members
end

local function observe(self, view, decision)
  local before, members = self.view or view, by_id(view)
  self.view = complete_view(view)

  for _, was in ipairs(before.members) do
    local member = members[was.id]
    if not member then
      note_change(self, was.id .. " is removed")
    elseif member.role ~= was.role then
      note_change(self, ("%s becomes a %s"):format(was.id, member.role))
    end
  end
  if view.leader ~= before.leader then
    note_change(self, view.leader .. " becomes the leader")
  end

  for _, id in ipairs(type(decision) == "table" and decision.remove or {}) do
    local member = members[id]
    if not member.wiped and member.silent_ms < view.settings.dead_ms then
      local format = "the plan removes %s, which is not dead: it has been silent for %d ms, "
        .. "and policy_dead_ms is %d"
      violate(
        self,
        "policy_removes_only_dead",
        format,
        id,
        member.silent_ms,
        view.settings.dead_ms
      )
    end
  end
end

-- ---- nodes ----

local function nodes_where(self, test)
  local list = {}
  for _, name in ipairs(self.cluster.names) do
    if test(name) then list[#list + 1] = name end
  end
  return list
end

-- Returns whether a majority of the voters works without these nodes.
local function can_spare(self, nodes)
  local voters, left = 0, 0
  local gone = collections.set(nodes)
  for name, role in pairs(self.cluster:roles()) do
    if role == "voter" then
      voters = voters + 1
      if self.cluster:up(name) and not gone[name] then left = left + 1 end
    end
  end
  return left > voters // 2
end

local function choose(random, list) return list[1] and random:choice(list) end

-- Returns a running node that the cluster can do without, or nil.
local function victim(self, random)
  local function suits(name) return self.cluster:up(name) and can_spare(self, { name }) end
  return choose(random, nodes_where(self, suits))
end

-- A node that gets no decision, because its former self is still a member, is shut down for good.
local function join(self, name)
  local joined, err = self.cluster:join(name, self.labels[name])
  self.down[name] = nil
  if joined then return end
  tell(
    self,
    "%s",
    err.code == "timeout" and name .. " is not admitted, and is shut down" or err.message
  )
  self.cluster:crash(name)
end

local function crash(self, name)
  self.cluster:crash(name)
  self.down[name] = true
end

local function bring_back(self, name)
  if self.cluster:roles()[name] then
    tell(self, "%s returns", name)
    self.cluster:restart(name)
    self.down[name] = nil
  else
    tell(self, "%s was removed, and asks to join with an empty data folder", name)
    join(self, name)
  end
end

-- Lets at least two seconds pass, and waits until the nodes agree. The policy may have changed the
-- voters just as a node went down, and the majority then needs that node.
local function wait(self, seconds)
  local cluster = self.cluster
  cluster:run(2)
  if not pcall(cluster.settle, cluster) and not cluster:_violation() then
    for _, name in ipairs(names.of(self.down)) do
      tell(self, "%s returns, because the cluster has no majority", name)
      cluster:restart(name)
    end
    self.down = {}
    cluster:settle()
  end
  cluster:run(seconds - 2)
  cluster:settle()
end

-- ---- events; each returns true if it was possible ----

local function new_node_joins(self, random)
  if #self.cluster.names == policies.NODES_MAX then return false end
  local name, draw = self.cluster:_next_name(), self.scenario.join
  if draw then
    self.labels[name] = draw(random)
    policies.check_labels("sim.lua: the result of membership.join", self.labels[name])
  else
    self.labels[name] = random:choice(self.first_labels)
  end
  tell(self, "%s asks to join", with_labels(name, self.labels[name]))
  join(self, name)
  return true
end

local function node_dies(self, random)
  local name = victim(self, random)
  if not name then return false end
  tell(self, "%s dies", name)
  crash(self, name)
  return true
end

local function node_stops(self, random)
  local name = victim(self, random)
  if not name then return false end
  tell(self, "%s announces that it stops, and stops 5 s later", name)
  self.cluster:stop(name, 5)
  self.down[name] = true
  return true
end

local function zone_fails(self, random)
  local zone = self.labels[random:choice(self.cluster.names)].zone
  local function is_hit(name) return self.labels[name].zone == zone and self.cluster:up(name) end
  local nodes = nodes_where(self, is_hit)
  if not (zone and nodes[1] and can_spare(self, nodes)) then return false end
  tell(self, "zone %s fails, with %s", zone, table.concat(nodes, ", "))
  for _, name in ipairs(nodes) do
    crash(self, name)
  end
  return true
end

local function node_is_cut_off(self, random)
  local name, seconds = victim(self, random), random(2, 30)
  if not name then return false end
  tell(self, "%s is cut off from the network for %d s", name, seconds)
  self.cluster:isolate(name)
  self.cluster:run(seconds)
  self.cluster:heal()
  return true
end

local function node_loses_data(self, random)
  local name = victim(self, random)
  if not name then return false end
  tell(self, "%s dies", name)
  crash(self, name)
  wait(self, 2)
  if not self.down[name] then return true end -- The majority needed its data.
  tell(self, "%s has lost its data, and asks to join again", name)
  join(self, name)
  return true
end

local function node_returns(self, random)
  local name = choose(random, names.of(self.down))
  if not name then return false end
  bring_back(self, name)
  return true
end

-- Gives an operator's order, which the cluster may reject. `undo` is the action that releases it.
local function order(self, text, action, arguments, undo)
  tell(self, "an operator %s", text)
  local done, err = self.cluster:admin(action, arguments)
  if not done then tell(self, "the order fails: %s", err.message) end
  if undo and (done or err.outcome_unknown) then
    -- A zone's drain is released first, because its members cannot be undrained before.
    table.insert(
      self.orders,
      arguments.zone and 1 or #self.orders + 1,
      { action = undo, arguments = arguments }
    )
  end
  return true
end

local function any_member(self, random) return random:choice(names.of(self.cluster:roles())) end

local function operator_pins(self, random)
  local id, role = any_member(self, random), random:choice { "voter", "learner" }
  local action = role == "voter" and "promote" or "demote"
  return order(self, ("pins %s as a %s"):format(id, role), action, { id = id }, "unpin")
end

local function operator_drains(self, random)
  local id = any_member(self, random)
  local zone = random:boolean(0.3) and self.labels[id].zone
  local arguments = zone and { zone = zone } or { id = id }
  return order(
    self,
    "drains " .. (zone and "zone " .. zone or id),
    "drain",
    arguments,
    "undrain"
  )
end

local function operator_releases(self)
  local given = table.remove(self.orders, 1)
  if not given then return false end
  local text = ("%ss %s"):format(
    given.action,
    given.arguments.id or "zone " .. given.arguments.zone
  )
  return order(self, text, given.action, given.arguments)
end

local function operator_removes(self, random)
  local id = choose(random, names.of(self.down))
  if not (id and self.cluster:roles()[id]) then return false end
  return order(self, "removes " .. id, "remove", { id = id })
end

local EVENTS = {
  { weight = 6, happen = new_node_joins },
  { weight = 3, happen = node_dies },
  { weight = 2, happen = node_stops },
  { weight = 2, happen = zone_fails },
  { weight = 1, happen = node_is_cut_off },
  { weight = 1, happen = node_loses_data },
  { weight = 5, happen = node_returns },
  { weight = 2, happen = operator_pins },
  { weight = 2, happen = operator_drains },
  { weight = 2, happen = operator_releases },
  { weight = 1, happen = operator_removes },
}

-- ---- the course of a run ----

local function check_invariants(self)
  local invariants = self.scenario.invariants or {}
  for _, name in ipairs(names.of(invariants)) do
    local is_true, why = invariants[name](self.view)
    if not is_true then
      violate(self, "policy_invariant " .. name, "%s", why or "it does not hold")
    end
  end
  self.cluster:run(0) -- raises the violation
end

-- Waits for a minute, or longer in proportion if policy_stable_ms is above its default, and checks
-- the app's invariants. The steps are so short that no time is skipped, which could delay the
-- policy.
local function check_soon(self)
  local deadline = self.cluster:now()
    + math.max(MINUTE_S, 6 * self.view.settings.stable_ms / 1000)
  wait(self, 2)
  while self.cluster:now() < deadline do
    self.cluster:run(math.min(5, deadline - self.cluster:now() + 0.001))
  end
  check_invariants(self)
end

-- Checks the invariants soon, and again when silent members count as dead and one more day has
-- passed, for policies that act only at certain hours.
local function rest(self)
  check_soon(self)
  local settings = self.view.settings
  wait(self, (settings.dead_ms + settings.stable_ms) / 1000 + DAY_S)
  while self.cluster:now() < self.changed_at + QUIET_S do
    wait(self, QUIET_S)
  end
  check_invariants(self)
end

-- What follows an event.
local PAUSES = {
  { weight = 1, pass = rest },
  { weight = 2, pass = check_soon },
  {
    weight = 5,
    pass = function(self, random) wait(self, random:choice { 2, 5, 15, 3600 }) end,
  },
}

-- Returns the app's files with an empty state machine.
local function policy_only(bundle)
  local files = fsm.files(bundle)
  files["fsm.lua"] = "return { commands = {} }"
  return files
end

local function deploy(self, bundle)
  tell(self, "the next version is deployed")
  local files = policy_only(bundle)
  for _ = 1, 10 do -- The policy may be transferring the leadership.
    if self.cluster:deploy(files) then return wait(self, 2) end
    wait(self, 2)
  end
  error("the next version's policy could not be deployed", 0)
end

-- Each event has its own random numbers, so that leaving one out changes the others little.
local function play(self, random, kept, next_bundle)
  local deploy_at = random(M.EVENTS)
  wait(self, 3)

  for number = 1, M.EVENTS do
    local own = randoms.new(random(1 << 52))
    self.changes = {}
    if next_bundle and number == deploy_at then deploy(self, next_bundle) end
    table.insert(self.happened, number) -- A violation may end the run during the event.
    if kept[number] and own:weighted(EVENTS).happen(self, own) then
      own:weighted(PAUSES).pass(self, own)
    else
      table.remove(self.happened)
    end
  end
  rest(self)

  if not (next(self.down) or self.orders[1]) then return end
  while next(self.down) or self.orders[1] do
    self.changes = {}
    if next(self.down) then
      bring_back(self, names.of(self.down)[1])
    else
      operator_releases(self)
    end
    wait(self, 2)
  end
  rest(self)
end

local function start(self, bundle, seed, random, record)
  local options = {
    seed = seed,
    api = false,
    start = os.date("!%Y-%m-%dT%H:%M:%SZ", START_S + random(7 * DAY_S)),
    labels = self.first_labels,
    policy = self.scenario.policy,
    -- The real election timeout decides when a member is unhealthy. Few heartbeats save time.
    settings = { election_timeout_ms = 1000, heartbeat_ms = 333 },
  }
  collections.merge(options.settings, self.scenario.settings)

  self.cluster = clusters.create(fsm.bundle(policy_only(bundle)), #options.labels, options, {
    view = function(view, decision) observe(self, view, decision) end,
    moment = record and function(...) record:moment(...) end,
  })

  local founders = {}
  for i, name in ipairs(self.cluster.names) do
    self.labels[name], founders[i] = options.labels[i], with_labels(name, options.labels[i])
  end
  tell(self, "the cluster starts at %s with %s", options.start, table.concat(founders, ", "))

  clusters.prepare(self.cluster, options.labels)
end

local function default_labels(nodes)
  local list = {}
  for i = 1, nodes do
    list[i] = { zone = ZONES[(i - 1) % #ZONES + 1] }
  end
  return list
end

local function kept_events(numbers)
  local kept = {}
  for i = 1, numbers and #numbers or M.EVENTS do
    kept[numbers and numbers[i] or i] = true
  end
  return kept
end

---Runs one seed.
---@param app moonclave.sim.app
---@param options moonclave.sim.seed_options
---@return moonclave.sim.result result  also has `story`, the steps of the run in words, and
---  `happened`, the numbers of the events that were possible
function M.run(app, options)
  math.randomseed(options.seed, 0)
  local scenario, trim, random = app:scenario(), options.trim or {}, randoms.new(options.seed)
  local membership, drawn = scenario.membership or {}, random:choice { 3, 3, 5 }
  local self = {
    scenario = membership,
    first_labels = membership.labels
      or default_labels(trim.nodes or scenario.settings.nodes or drawn),
    labels = {}, -- by node
    down = {}, -- the nodes that have died or stopped, and will return
    orders = {}, -- the actions that will release the operator's pins and drains
    changes = {}, -- for each change since the last event, the times at which it was made
    changed_at = 0,
    story = {},
    happened = {},
  }

  local record = options.record and records.new(options.record_rows)
  start(self, app.bundle, options.seed, random, record)
  local fine, problem =
    xpcall(play, values.error_text, self, random, kept_events(trim.events), app.next_bundle)
  if not fine and not self.cluster:_violation() then
    violate(self, "scenario_runs", "%s", problem)
  end
  local violation = self.cluster:_violation()
  local result = self.cluster.box:finish()

  if violation then
    violation.step = violation.step or result.steps
    if self.view then
      violation.detail = violation.detail .. "\n" .. describe_members(self.view)
    end
    result.ok, result.violation = false, violation
  end

  result.safety_us = nil -- This run has no phases.
  result.story, result.happened = self.story, self.happened
  result.record = record and record:text(#self.cluster.names, self.cluster.names)
  return result
end

return M
