-- A membership policy: only servers with a zone may join. For functions that are not defined here,
-- the default policy applies (moonclave.policy): voters are spread over zones, and dead
-- servers are replaced before they are removed.
local default = require "moonclave.policy"

local HOME = "a" -- the zone nearest to the clients, where the leader should be

local policy = {}

-- A server with the label role=replica only keeps a copy. It never votes.
local function is_replica(server) return server.labels.role == "replica" end

function policy.admit(server, view)
  if not server.zone then return nil, "it has no zone: start it with --label zone=NAME" end
  if #view.servers >= 9 then return nil, "the cluster has nine servers, which is enough" end
  return "learner"
end

-- The default policy promotes the best learner that is ready. This marks replicas as not promotable
-- first; the view may be changed.
function policy.promote(server, view)
  for _, learner in ipairs(view.learners) do
    if is_replica(learner) then learner.promotable = false end
  end
  return default.promote(server, view)
end

-- No server is removed at night, when nobody is there to start a replacement. view.time is UTC.
function policy.evict(server, view)
  local hour = view.time // 3600 % 24
  return hour >= 7 and hour < 19 and default.evict(server, view)
end

-- If the leader is outside the home zone, this returns the voter there that has been stable for
-- longest.
function policy.prefer_leader(view)
  local best
  for _, server in ipairs(view.voters) do
    if server.zone == HOME and server.leader then return nil end
    local well = server.zone == HOME
      and server.healthy
      and server.stable_for >= view.settings.stable_for
    if well and (not best or server.stable_for > best.stable_for) then best = server end
  end
  return best and best.id
end

return policy
