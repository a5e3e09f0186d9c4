-- Calls an app's policy.lua in the VM that runs it on a leader, for `moonclave check` and
-- `moonclave deploy`. In a healthy cluster, only some lines of a policy run. So the policy also
-- gets views in which one member joins, waits for its vote, stops, is drained or dies.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local scripts = require "moonclave.scripts"

local M = {}

local UNADMITTED = "the %s %s at %s stays a member, although the app's `admit` %s (%s). If it does "
  .. "not belong to the cluster, run `moonclave member remove %s`"
-- The fields that a view has for every node that asks to join.
local NEWCOMER = {
  role = "learner",
  leader = false,
  drained = false,
  fitness = "fit",
  healthy = false,
  lag = 0,
  load = 0,
  silent_ms = 0,
  stable_ms = 0,
  unhealthy_ms = 0,
}

local function with(original, changes)
  return collections.merge(collections.merge({}, original), changes)
end

-- Returns a copy of the view in which member `at` is replaced, or is removed if `member` is nil.
local function with_member(view, at, member)
  local members, voters, healthy = with(view.members, {}), 0, 0
  table.remove(members, at)
  if member then table.insert(members, at, member) end
  for _, one in ipairs(members) do
    if one.role == "voter" then
      voters, healthy = voters + 1, healthy + (one.healthy and 1 or 0)
    end
  end
  local quorum = voters // 2 + 1
  return with(view, { members = members, quorum = quorum, tolerance = healthy - quorum })
end

-- Returns the views to try, each with the words that describe it. The first is the given view.
local function situations(view)
  local ready = with(NEWCOMER, { healthy = true, stable_ms = view.settings.stable_ms })
  local dead = { healthy = false, stable_ms = 0, silent_ms = view.settings.dead_ms }
  dead.unhealthy_ms = dead.silent_ms

  local list = { { view = view, when = "with the present members" } }
  for at, member in ipairs(view.members) do
    local function add(what, changed)
      list[#list + 1] = { view = changed, when = ("if %s %s"):format(member.id, what) }
    end
    if not member.leader then
      add("asks to join", with(with_member(view, at), { candidate = with(member, NEWCOMER) }))
      add("is a learner", with_member(view, at, with(member, ready)))
      add("is about to stop", with_member(view, at, with(member, { leaving = true })))
      add("is drained", with_member(view, at, with(member, { drained = true })))
      add("is dead", with_member(view, at, with(member, dead)))
      add("loses its data", with_member(view, at, with(with(member, dead), { wiped = true })))
    end
  end
  return list
end

local function decide(bundle, view, default)
  local decision, _, why, is_misused = scripts.run_policy(bundle, channel.pack(view), default)
  return decision and channel.unpack(decision)[1], why, is_misused
end

local function made_up_view()
  local members = {}
  for i, zone in ipairs { "a", "b", "c", "a", "b" } do
    members[i] = with(NEWCOMER, {
      id = "n" .. i,
      address = ("10.0.0.%d:5001"):format(i),
      role = "voter",
      leader = i == 1,
      healthy = true,
      stable_ms = 60000,
      rtt_ms = i == 1 and 0 or 1,
      load = 0.2,
      labels = { zone = zone },
    })
  end

  return {
    members = members,
    leader = "n1",
    term = 1,
    quorum = 3,
    tolerance = 2,
    time = 1700049600000, -- noon on a Wednesday
    settings = { stable_ms = 10000, dead_ms = 86400000, voters_min = 3 },
  }
end

---Calls the policy on made-up members. Only unknown fields and invalid results count as mistakes,
---because any other error may mean that these members lack a label which all real members have.
---@param bundle string
---@return string? mistake  the first one, with its file and line; nil if the policy does not load
function M.find_mistake(bundle)
  if not scripts.check_policy(bundle) then return nil end
  for _, situation in ipairs(situations(made_up_view())) do
    local _, why, is_misused = decide(bundle, situation.view)
    if is_misused then return why end
  end
end

-- Returns why the leader would not take a member's vote or remove it, as far as that does not
-- depend on the order of the steps (src/node/host/members/policy_steps.c).
local function find_obstacle(member, is_removed, plan, settings)
  if is_removed and member.drained then return "a drained member is not removed" end
  if is_removed and not member.wiped and member.silent_ms < settings.dead_ms then
    return "it is not removed until it has been silent for policy_dead_ms"
  end
  if member.role == "voter" and #plan.voters < settings.voters_min then
    return ("the leader keeps %d voters (policy_voters_min)"):format(settings.voters_min)
  end
end

-- Returns a row for each member, with its present role and the one that the plan gives it.
local function rows_of(plan, view)
  local voters, removed = collections.set(plan.voters), collections.set(plan.remove or {})
  local leader, rows = plan.leader or view.leader, {}
  for i, member in ipairs(view.members) do
    local id = member.id
    rows[i] = {
      id = id,
      role = member.leader and "leader" or member.role,
      planned = removed[id] and "removed"
        or voters[id] and (id == leader and "leader" or "voter")
        or "learner",
      reason = (plan.reasons or {})[id],
      obstacle = not voters[id] and find_obstacle(member, removed[id], plan, view.settings)
        or nil,
      pin = member.pin,
      drained = member.drained or nil,
    }
  end
  return rows
end

---Calls the policy on a cluster's real members. Where the running policy fails too, a failure is
---only a warning, so that it does not hold up a rollback or the repair of another file.
---@param bundle string
---@param running string  the bundle that the cluster runs
---@param leader { view: table?, default: string? }  the response to `policy/view`
---@return { error: string?, plan: table[]? }? outcome  the policy's first new error, or else its
---  plan for the present members, as the rows of `rows_of`; nil if that is unknown
---@return string? warning
function M.try(bundle, running, leader)
  local outcome, old_error
  for i, situation in ipairs(leader.view and situations(leader.view) or {}) do
    local decision, why = decide(bundle, situation.view, leader.default)
    if not decision then
      why = ("%s (%s)"):format(why, situation.when)
      if decide(running, situation.view, leader.default) then return { error = why } end
      old_error = old_error or why
    elseif i == 1 then
      outcome = { plan = rows_of(decision, leader.view) }
    end
  end

  -- A small cluster does not reach every line.
  local mistake = M.find_mistake(bundle)
  if mistake and not M.find_mistake(running) then return { error = mistake } end
  old_error = old_error or mistake

  if old_error then
    return outcome, "the membership policy fails, as does the running one: " .. old_error
  elseif not leader.view then
    return nil, "the policy was not tried on the real members: the leader cannot be reached"
  end
  return outcome
end

-- Returns the view in which member `at` asks to join. If it leads, another member takes its place.
local function asking_to_join(view, at)
  local member, others = view.members[at], with_member(view, at)
  if member.leader then
    others.members[1] = with(others.members[1], { leader = true, role = "voter" })
    others.leader = others.members[1].id
  end
  local candidate = { id = member.id, address = member.address, labels = member.labels }
  return with(others, { candidate = with(NEWCOMER, candidate) })
end

---Returns a warning for each member that a bundle's `admit` would not accept now. A cluster that
---waits for its first app has admitted its members without that function.
---@param bundle string
---@param leader { view: table, default: string? }  the response to `policy/view`
---@return string[]
function M.unadmitted(bundle, leader)
  local warnings, members = {}, leader.view.members
  if #members == 1 or not scripts.check_policy(bundle) then return warnings end
  for at, member in ipairs(members) do
    local decision, why = decide(bundle, asking_to_join(leader.view, at), leader.default)
    if decision ~= true then
      local id, outcome = member.id, decision and "would reject it" or "fails for it"
      warnings[#warnings + 1] =
        UNADMITTED:format(member.role, id, member.address, outcome, decision or why, id)
    end
  end
  return warnings
end

---Returns the voters that a bundle's policy will choose, once the healthy members count as stable.
---@param bundle string
---@param leader { view: table, default: string? }  the response to `policy/view`
---@return { from: string[], to: string[] }? change  nil if the voters stay, or the policy fails
---@return string? error  why the policy fails
function M.change_of_voters(bundle, leader)
  local view = with(leader.view, { members = {} })
  for i, member in ipairs(leader.view.members) do
    local stable_ms = member.healthy and math.max(member.stable_ms, view.settings.stable_ms)
    view.members[i] = with(member, { stable_ms = stable_ms or nil })
  end

  local plan, why = decide(bundle, view, leader.default)
  if not plan then return nil, why end

  local from, to = {}, {}
  for _, row in ipairs(rows_of(plan, view)) do
    local votes = row.role ~= "learner"
    local will_vote = row.planned == "voter" or row.planned == "leader"
    if row.pin or row.drained or row.obstacle and #plan.voters < view.settings.voters_min then
      will_vote = votes
    end
    if votes then from[#from + 1] = row.id end
    if will_vote then to[#to + 1] = row.id end
  end
  return table.concat(from, " ") ~= table.concat(to, " ") and { from = from, to = to } or nil
end

return M
