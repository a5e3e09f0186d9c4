-- A membership policy that adds its own rules to the default policy: only nodes with a zone may
-- join, no member is removed at night, and the leader follows the clients.
local default = require "moonclave.policy" { replicas = "role=replica" }

local SHARE_MIN = 2 / 3 -- of all requests, which a zone needs to attract the leader
local RTT_MS_MIN = 10 -- a zone that is nearer than this would gain too little
local PATIENCE_MS = 60 * 1000 -- for which the same zone must stay that busy

local policy = {}

function policy.admit(member, view)
  if not member.zone then return nil, "it has no zone: start it with --label zone=NAME" end
  if #view.members >= 9 then return nil, "the cluster has nine members, which is enough" end
  return true
end

local function busy_zone(view)
  local shares = {}
  for _, member in ipairs(view.members) do
    if member.zone then
      shares[member.zone] = (shares[member.zone] or 0) + member.load
      if shares[member.zone] >= SHARE_MIN then return member.zone end
    end
  end
end

-- The busy zone, and since when this leader has seen it so. A policy's variables last only until
-- the next deploy or restart, and each node has its own. Here that merely restarts the wait.
local seen = {}

-- Returns the zone that has been busy for long enough, so that a burst does not move the leader.
local function steady_zone(view)
  local zone = busy_zone(view)
  if zone ~= seen.zone or view.term ~= seen.term then
    seen = { zone = zone, term = view.term, since = view.time }
  end
  return view.time - seen.since >= PATIENCE_MS and zone or nil
end

-- Returns a distant voter in the zone that can lead, or nil if the leader is there already.
local function leader_in(zone, view, plan)
  local votes, found = {}, nil
  for _, id in ipairs(plan.voters) do
    votes[id] = true
  end
  for _, member in ipairs(view.voters) do
    if member.zone == zone and votes[member.id] and not member.drained then
      if member.leader then return nil end
      local is_stable = member.healthy and member.stable_ms >= view.settings.stable_ms
      local can_lead = is_stable and member.fitness == "fit" and not member.leaving
      if can_lead and (member.rtt_ms or 0) >= RTT_MS_MIN then found = found or member end
    end
  end
  return found
end

function policy.plan(view)
  local plan = default.plan(view)

  -- At night, nobody is there to start a replacement. view.time is UTC.
  local hour = view.time // 3600000 % 24
  if hour < 7 or hour >= 19 then
    for _, id in ipairs(plan.remove) do
      plan.reasons[id] = "it is dead, and will be removed in the morning"
    end
    plan.remove = nil
  end

  local zone = steady_zone(view)
  local leader = zone and leader_in(zone, view, plan)
  if leader then
    plan.leader = leader.id
    plan.reasons[leader.id] = "most requests arrive in zone " .. zone
  end
  return plan
end

return policy
