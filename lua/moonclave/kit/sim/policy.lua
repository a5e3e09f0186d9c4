-- The membership policy of a cluster in the test kit. It takes each view from the leader's host,
-- has that node's policy VM decide, and returns the decision to the host.
--
-- `cluster:run` skips idle time, in which members stay healthy or silent. This file keeps the skips
-- short enough that the policy runs in between.
local core = require "moonclave.simcore"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"

local M = {}

local HOUR_US = 3600 * 1000000
local SETTINGS = { "policy_dead_ms", "policy_stable_ms", "policy_voters_min" }

M.NODES_MAX = 7

---Raises an error unless `labels` maps names to strings. `where` begins the message.
function M.check_labels(where, labels)
  local valid = type(labels) == "table"
  for name, value in pairs(valid and labels or {}) do
    valid = valid and type(name) == "string" and type(value) == "string"
  end
  if not valid then error(where .. ': labels map names to strings, as in { zone = "a" }', 0) end
end

---Checks `policy`, `settings` and `labels`, which sim.cluster shares with `membership` in sim.lua.
function M.check_options(where, options)
  local chosen, labels = options.policy, options.labels
  if chosen and chosen ~= "default" and chosen ~= "statefulset" then
    error(('%s: policy is "default" or "statefulset", not "%s"'):format(where, chosen), 0)
  end
  names.check(where .. ": settings", options.settings, SETTINGS, 0)
  if labels and (#labels < 1 or #labels > M.NODES_MAX) then
    local text =
      '%s: labels is a list for 1 to %d nodes, as in { { zone = "a" }, { zone = "b" } }'
    error(text:format(where, M.NODES_MAX), 0)
  end
  for _, one in ipairs(labels or {}) do
    M.check_labels(where, one)
  end
end

---Returns whether the app in this bundle has its own policy.
function M.is_in(bundle) return fsm.files(bundle)["policy.lua"] ~= nil end

local policy = {}
policy.__index = policy

---@param cluster moonclave.sim.cluster
---@param observe? fun(view: table, decision: any) gets each view, and the policy's decision
function M.new(cluster, observe)
  return setmetatable({
    cluster = cluster,
    observe = observe,
    suspended = false, -- true while the first members get their labels
    own = false, -- whether an app with a policy.lua has run
    failure = nil, -- the policy's first error, as a violation
    shape = nil, -- the last term, members, health and decision, as a string
    changed_us = 0, -- when the shape has last changed
    at_rest = true, -- whether the last view had only healthy voters without labels
    ran = false, -- whether the policy has run since the last skip
  }, policy)
end

-- Returns a packed plan that changes nothing.
local function present_plan(view)
  local voters = {}
  for _, member in ipairs(view.members) do
    if member.role == "voter" then table.insert(voters, member.id) end
  end
  return core.pack { voters = voters }
end

local function note_changes(self, view, decision)
  local parts = { view.term, decision }
  self.at_rest = true
  for _, member in ipairs(view.members) do
    parts[#parts + 1] = ("%s %s %s"):format(member.id, member.role, member.healthy)
    if member.role ~= "voter" or not member.healthy or next(member.labels) then
      self.at_rest = false
    end
  end
  local shape = table.concat(parts, ",")
  if shape ~= self.shape then
    self.shape, self.changed_us = shape, self.cluster.box:now()
  end
end

---Returns the packed decision for a view of the leader with this number.
function policy:decide(node, view)
  if self.suspended or self.failure then return present_plan(view) end
  local box, front = self.cluster.box, self.cluster.front
  self.ran = true
  local log, decision, _, why = box:decide(node, view)
  for line in (front and log or ""):gmatch "(.-)\n" do
    table.insert(front.lines, ("%s policy: %s"):format(view.leader, line))
  end
  if not decision then
    self.failure = { invariant = "policy_runs", detail = why, time_us = box:now() }
    decision = present_plan(view)
  end
  note_changes(self, view, decision)
  if self.observe then self.observe(view, core.unpack(decision)) end
  return decision
end

-- A policy's deadlines count from some change, so skips may grow with the time since the last
-- change. They shrink again towards the end of the wait, where the test expects a result. An app's
-- own policy may also depend on the time of day.
local function skip_max_us(self, began_us, left_us)
  if self.at_rest and not self.own then return left_us end
  if not self.ran then return 0 end
  local unchanged_us = self.cluster.box:now() - math.max(began_us, self.changed_us)
  return math.min(unchanged_us // 4, left_us // 2, self.own and HOUR_US or left_us)
end

---Skips idle time during a wait that began at `began_us`, and has `left_us` to go.
function policy:skip_idle(quiet_us, began_us, left_us)
  local box = self.cluster.box
  local before_us = box:now()
  box:skip_idle(quiet_us, skip_max_us(self, began_us, left_us))
  if box:now() > before_us then self.ran = false end
end

return M
