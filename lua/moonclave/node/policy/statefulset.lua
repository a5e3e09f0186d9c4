-- The membership policy for the pods of a Kubernetes StatefulSet. Select it with
-- `moonclave start --policy statefulset`. It takes the options of the default policy:
--
--   return require "moonclave.policy.statefulset" { leader_zone = "a" }
--
-- The members follow the replicas, although the policy cannot see their number. A pod's id ends
-- with its ordinal, and scaling down stops the highest ordinals. The first policy_voters_min pods
-- are the *base*. They always vote, even if that unbalances the zones, because scaling down leaves
-- only them.
--
-- A pod beyond the base gives up its vote before it stops, so scaling down never costs the
-- majority. If it was only restarted, it gets its vote back. It is removed when it has been silent
-- for policy_dead_ms, unless a higher pod answers. A pod that has lost its volume replaces its
-- former self.
local default_policy = require "moonclave.policy"

-- A member whose id has no ordinal is not a pod, and is treated as one of the base.
local function ordinal(member) return tonumber(member.id:match "%-(%d+)$") or -1 end

local function is_in_base(member, view) return ordinal(member) < view.settings.voters_min end

local function fixed_role(member, view)
  if is_in_base(member, view) then
    return "voter", "it is one of the first pods, which always vote"
  end
  if member.leaving then return "learner", "it is about to stop, and may be scaled away" end
  if not member.healthy and member.silent_ms >= view.settings.stable_ms then
    return "learner", "it is silent, and may have been scaled away"
  end
end

-- Returns the highest ordinal that the StatefulSet is known to have.
local function last_ordinal(view)
  local last = view.settings.voters_min - 1
  for _, member in ipairs(view.members) do
    if member.silent_ms < view.settings.dead_ms then last = math.max(last, ordinal(member)) end
  end
  return last
end

return function(options)
  default_policy(options) -- rejects invalid options
  local all = { replace_wiped = true, fixed_role = fixed_role }
  for name, value in pairs(options or {}) do
    all[name] = value
  end
  if all.fixed_role ~= fixed_role then
    error("policy.lua: moonclave.policy.statefulset has no option `fixed_role`", 0)
  end
  local default = default_policy(all)

  local function plan(view)
    local wanted, last, is_removed = default.plan(view), last_ordinal(view), {}
    for _, id in ipairs(wanted.remove) do
      is_removed[id] = true
    end
    wanted.remove = {}
    for _, member in ipairs(view.members) do
      if is_removed[member.id] then
        if ordinal(member) > last or member.wiped and all.replace_wiped then
          table.insert(wanted.remove, member.id)
        else
          wanted.reasons[member.id] = "it is dead, but has not been scaled away"
        end
      end
    end
    return wanted
  end

  return { admit = default.admit, plan = plan }
end
