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
-- former self. A silent pod of the base cannot give its vote to a new pod, so a single new pod
-- waits for its vote if that would only enlarge the majority.
local default = require "moonclave.policy"

local policy = { admit = default.admit, prefer_leader = default.prefer_leader }

-- A member whose id has no ordinal is not a pod, and is treated as one of the base.
local function ordinal(member) return tonumber(member.id:match "%-(%d+)$") or -1 end

local function is_beyond_base(member, view) return ordinal(member) >= view.settings.voters_min end

local function is_silent(member, view)
  return not member.healthy and member.silent_ms >= view.settings.stable_ms
end

-- Returns the next voter to demote. Silent voters come first, because demoting them shrinks the
-- majority at no cost. Only one is returned at a time, because the host rejects an answer that
-- removes many votes.
local function to_demote(view)
  local leaving
  for _, member in ipairs(view.voters) do
    if is_beyond_base(member, view) and not member.leader then
      if is_silent(member, view) then return member end
      if member.leaving then leaving = member end
    end
  end
  return leaving
end

local function is_ready(member, view)
  return member.healthy
    and not member.leaving
    and member.stable_ms >= view.settings.stable_ms
    and member.lag <= view.settings.lag_max
end

-- Returns true if promoting this pod would make the majority depend on it: a voter of the base is
-- silent, one more voter enlarges the majority, and no other learner is ready to follow.
local function would_weaken(pod, view)
  if #view.voters % 2 == 0 or view.quorum + view.tolerance == #view.voters then return false end
  for _, other in ipairs(view.learners) do
    if other ~= pod and other.promotable and is_ready(other, view) then return false end
  end
  for _, voter in ipairs(view.voters) do
    if not voter.healthy and not is_beyond_base(voter, view) then return true end
  end
  return false
end

-- A pod of the base votes even if that unbalances the zones, because scaling down leaves only the
-- base.
function policy.promote(member, view)
  if not is_beyond_base(member, view) then return is_ready(member, view) end
  return default.promote(member, view) and not would_weaken(member, view)
end

function policy.demote(member, view)
  return #view.voters > view.settings.voters_min and to_demote(view) == member
end

function policy.evict(member, view)
  if member.role ~= "learner" or not is_beyond_base(member, view) then return false end
  for _, other in ipairs(view.members) do
    if ordinal(other) >= ordinal(member) and other.silent_ms < view.settings.dead_ms then
      return false
    end
  end
  return true
end

function policy.replace() return true end

return policy
