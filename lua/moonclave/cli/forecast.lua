-- Predicts what the membership policy will do, so that a `member` command can say so. The cluster's
-- own policy runs here on the leader's view, as if the members that respond now had been stable for
-- long enough. The leader's present plan would hide every change that waits for policy_stable_ms.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local plural = require "moonclave.base.format".plural
local scripts = require "moonclave.scripts"

local M = {}

-- A member that is silent for less than this may be new, or may not have met a new leader yet.
local RESPONDS_MS = 2000
local POLL_S, ELECTION_POLLS = 0.2, 15
local CHANGES = {
  voter = "makes %s a voter",
  learner = "makes %s a learner",
  leader = "makes %s the leader",
  removed = "removes %s",
}
local WISHES = { learner = "make %s a learner", removed = "remove %s" }
local ROLE_AFTER = { promote = "voter", demote = "learner", remove = "removed" }

local Forecast = {}
Forecast.__index = Forecast

local function settle(view)
  local voters, healthy = 0, 0
  for _, member in ipairs(view.members) do
    local has_failed = member.unhealthy_ms >= math.max(view.settings.stable_ms, RESPONDS_MS)
    if member.healthy or member.silent_ms < RESPONDS_MS and not has_failed then
      member.healthy, member.silent_ms, member.unhealthy_ms = true, 0, 0
      member.stable_ms = math.max(member.stable_ms, view.settings.stable_ms)
    end
    if member.role == "voter" then
      voters, healthy = voters + 1, healthy + (member.healthy and 1 or 0)
    end
  end
  view.tolerance = healthy - (voters // 2 + 1)
end

-- Returns the response to `policy/view`. Raises an error if no node responds.
local function ask(self)
  self.status = self.cluster:ask_leader("status", true).policy
  self.bundle = self.bundle or self.cluster:ask_leader("app/bundles", true).running
  return self.cluster:ask_leader("policy/view", true)
end

-- Returns the plan, or nil and the reason why the policy changes nothing.
local function plan_of(self, leader)
  if self.status.paused then return nil, "is paused" end
  if not self.bundle then return nil, "waits for an app" end
  local decision, _, why =
    scripts.run_policy(self.bundle, channel.pack(leader.view), leader.default)
  if not decision then return nil, ("fails (%s)"):format(why) end
  return channel.unpack(decision)[1]
end

-- Applies the member's pin and drain to its planned role, as src/node/host/members/policy_steps.c
-- does.
local function wanted_role(member, plan)
  local votes = member.role == "voter"
  if plan then votes = collections.contains(plan.voters, member.id) end
  if member.pin == "learner" or member.drained and member.role == "learner" then
    votes = false
  elseif member.pin == "voter" and member.healthy and not member.drained then
    votes = true
  end
  if votes then return "voter" end
  local is_removed = plan and collections.contains(plan.remove or {}, member.id)
  return is_removed and not member.drained and "removed" or "learner"
end

-- Sets the `obstacle` of each member whose wanted role the limits in policy_steps.c may prevent.
local function note_obstacles(view)
  local settings, voters, wanted, losers = view.settings, 0, 0, {}
  for _, member in ipairs(view.members) do
    local is_replaced = member.wanted == "removed" and member.wiped
    if
      member.wanted == "removed"
      and not is_replaced
      and member.silent_ms < settings.dead_ms
    then
      member.obstacle = "it has not been silent for policy_dead_ms"
    end

    if member.wanted == "voter" then wanted = wanted + 1 end
    if member.role == "voter" and not is_replaced then
      voters = voters + 1
      if member.wanted ~= "voter" then table.insert(losers, member) end
    end
  end

  local kept = math.min(voters, settings.voters_min)
  for _, member in ipairs(wanted < kept and losers or {}) do
    member.keeps_vote = true
    member.obstacle = "policy_voters_min keeps " .. plural(kept, "voter")
  end
end

---Asks the leader again. Sets `members` to those of its view, each with its `wanted` role, the
---policy's `reason`, and an `obstacle` if a setting prevents that role. `keeps_vote` is true if the
---obstacle is policy_voters_min. Sets `leader` to the id of the wanted leader, `status` to the
---policy's status, and `idle` to the reason why the policy changes nothing, if there is one.
---@param suppose? fun(member: table)  changes each member before the policy runs
---@return boolean known  false if no leader has answered
function Forecast:update(suppose)
  local asked, leader = pcall(ask, self)
  if not asked and type(leader) ~= "table" then error(leader, 0) end
  if not (asked and leader.view) then return false end

  for _, member in ipairs(suppose and leader.view.members or {}) do
    suppose(member)
  end
  settle(leader.view)

  local plan
  plan, self.idle = plan_of(self, leader)
  self.members, self.leader = leader.view.members, leader.view.leader
  for _, member in ipairs(self.members) do
    member.wanted = wanted_role(member, plan)
    member.reason = plan and (plan.reasons or {})[member.id]
    local may_lead = member.wanted == "voter" and not member.drained
    if plan and plan.leader == member.id and may_lead then self.leader = member.id end
  end
  note_obstacles(leader.view)
  return true
end

---Returns the text, followed by the policy's reason for the member's role, if it gives one.
function M.with_reason(text, member)
  return member.reason and ("%s: %s"):format(text, member.reason) or text
end

---Returns a line for each member whose wanted role is not the one in `roles`, or else its present
---one. The policy may have made a change already, so the lines do not say when it happens.
---@param roles table<string, "voter"|"learner">
---@param leader? string  the id of the leader that the user expects
function Forecast:changes(roles, leader)
  local lines = {}
  local function add(change, member)
    if member.obstacle and WISHES[change] then
      local wish = WISHES[change]:format(member.id)
      lines[#lines + 1] = ("the policy wants to %s, but %s"):format(wish, member.obstacle)
    else
      local text = "the policy then " .. CHANGES[change]:format(member.id)
      lines[#lines + 1] = M.with_reason(text, member)
    end
  end
  for _, member in ipairs(self.members) do
    if member.wanted ~= (roles[member.id] or member.role) then add(member.wanted, member) end
    local is_expected = member.id == leader or not leader and member.leader
    if member.id == self.leader and not is_expected then add("leader", member) end
  end
  return lines
end

---Returns a forecast for a cluster (cluster.lua), which is empty until its first `update`.
function M.new(cluster) return setmetatable({ cluster = cluster, status = {} }, Forecast) end

local function newcomer_line(forecast, member)
  if member.wanted == "voter" then
    return member.id .. " will vote once it has caught up and is stable"
  elseif member.pin then
    return member.id .. " is pinned as a learner, and will not vote"
  elseif forecast.idle then
    return ("%s will not vote while the policy %s"):format(member.id, forecast.idle)
  end
  return M.with_reason(member.id .. " will not vote", member)
end

-- Returns the roles and the leader that an admin action leaves by itself.
local function effect_of(members, action, arguments, response)
  local roles, leader = {}, response.leader
  for _, member in ipairs(members) do
    local role = member.role
    if action == "set" then
      role = collections.contains(arguments.voters, member.id) and "voter" or "learner"
    elseif member.id == arguments.id then
      role = ROLE_AFTER[action] or role
    end
    roles[member.id] = role
    if member.state == "leader" and role == "voter" then leader = leader or member.id end
  end
  return roles, leader
end

---Sends an admin action. Returns its response, and lines that say what the policy then does.
function M.admin(cluster, action, arguments)
  local before, forecast = cluster:members(), M.new(cluster)
  local response = cluster:admin(action, arguments)
  local roles, leader = effect_of(before, action, arguments or {}, response)

  local is_known = forecast:update()
  for _ = 1, leader and 0 or ELECTION_POLLS do -- The action has deposed the leader.
    if is_known then break end
    cluster.sleep(POLL_S)
    is_known = forecast:update()
  end
  if not is_known then
    return response, { "the policy's next changes are not known: see `moonclave member list`" }
  end

  local lines = {}
  for _, member in ipairs(forecast.members) do
    if action == "add" and member.id == arguments.id then
      lines[1], roles[member.id] = newcomer_line(forecast, member), member.wanted
    end
  end
  if forecast.idle and not lines[1] then
    lines[1] = ("the policy %s, so it changes nothing for now"):format(forecast.idle)
  end
  return response, collections.append(lines, forecast:changes(roles, leader))
end

---Returns the results of a command's `run`: the response, and the text followed by the lines.
function M.report(text, response, lines)
  return response, table.concat({ text, table.unpack(lines) }, "\n")
end

return M
