-- A membership policy: only nodes with a zone may join. For functions that are not defined here,
-- the default policy applies (moonclave.policy): voters are spread over zones, and dead
-- members are replaced before they are removed.
local default = require "moonclave.policy"

local HOME = "a" -- the zone nearest to the clients, where the leader should be

local policy = {}

-- A member with the label role=replica only keeps a copy. It is never promoted.
local function is_replica(member) return member.labels.role == "replica" end

function policy.admit(member, view)
  if not member.zone then return nil, "it has no zone: start it with --label zone=NAME" end
  if #view.members >= 9 then return nil, "the cluster has nine members, which is enough" end
  return "learner"
end

-- The default policy promotes the best learner that is ready. This marks replicas as not promotable
-- first; the view may be changed.
function policy.promote(member, view)
  for _, learner in ipairs(view.learners) do
    if is_replica(learner) then learner.promotable = false end
  end
  return default.promote(member, view)
end

-- No member is removed at night, when nobody is there to start a replacement. view.time is UTC.
function policy.evict(member, view)
  local hour = view.time // 3600000 % 24
  return hour >= 7 and hour < 19 and default.evict(member, view)
end

-- If the leader is outside the home zone, this returns the voter there that has been stable for
-- longest.
function policy.prefer_leader(view)
  local best
  for _, member in ipairs(view.voters) do
    if member.zone == HOME and member.leader then return nil end
    local well = member.zone == HOME
      and member.healthy
      and not member.leaving
      and member.stable_ms >= view.settings.stable_ms
    if well and (not best or member.stable_ms > best.stable_ms) then best = member end
  end
  return best and best.id
end

return policy
