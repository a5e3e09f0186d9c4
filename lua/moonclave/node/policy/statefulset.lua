-- The membership policy for the pods of a Kubernetes StatefulSet. Select it with
-- `moonclave start --policy statefulset`. An app's policy.lua can also call these functions:
--
--   local statefulset = require "moonclave.policy.statefulset"
--
-- The members follow the replicas, although the policy cannot see their number. A pod's id ends
-- with its ordinal, and scaling down stops the highest ordinals. The first policy_voters_min pods
-- are the *base*, and always keep their vote.
--
-- A pod beyond the base gives up its vote before it stops, so scaling down never costs the
-- majority. If it was only restarted, it gets its vote back. It is removed when it has been silent
-- for policy_dead_ms, unless a higher pod answers. A pod that has lost its volume replaces its
-- former self.
local default = require "moonclave.policy"

local policy = { admit = default.admit, prefer_leader = default.prefer_leader }

-- A server whose id has no ordinal is not a pod, and is treated as one of the base.
local function ordinal(server) return tonumber(server.id:match "%-(%d+)$") or -1 end

local function is_beyond_base(server, view) return ordinal(server) >= view.settings.voters_min end

local function is_silent(server, view)
  return not server.healthy and server.silent_for >= view.settings.stable_for
end

-- Returns the next voter to demote. Silent voters come first, because demoting them shrinks the
-- majority at no cost. Only one is returned at a time, because the host rejects an answer that
-- removes many votes.
local function to_demote(view)
  local leaving
  for _, server in ipairs(view.voters) do
    if is_beyond_base(server, view) and not server.leader then
      if is_silent(server, view) then return server end
      if server.leaving then leaving = server end
    end
  end
  return leaving
end

function policy.promote(server, view)
  return not server.leaving and default.promote(server, view)
end

function policy.demote(server, view)
  return #view.voters > view.settings.voters_min and to_demote(view) == server
end

function policy.evict(server, view)
  if server.role ~= "learner" or not is_beyond_base(server, view) then return false end
  for _, other in ipairs(view.servers) do
    if ordinal(other) >= ordinal(server) and other.silent_for < view.settings.dead_after then
      return false
    end
  end
  return true
end

function policy.replace() return true end

return policy
