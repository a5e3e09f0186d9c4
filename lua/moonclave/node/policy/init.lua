-- The default membership policy, for everything that an app's policy.lua does not define.
-- policy.lua can call these functions too: local default = require "moonclave.policy".
--
-- A new member joins as a learner. It becomes a voter after it has been healthy for
-- policy_stable_ms, if it is at most policy_lag_max entries behind. A member that is silent for
-- policy_dead_ms is dead. Dead learners are removed. A dead voter is removed if at least
-- policy_voters_min other voters are stable, so that in a small cluster its replacement comes
-- first. With zone= labels, no zone gets or keeps so many voters that losing the zone would lose
-- the quorum, if that can be avoided. The member with the highest priority leads.
--
-- If a promotion would enlarge the majority while a voter is silent, that voter becomes a learner
-- in the same change. If it returns, it is promoted like any other learner.
--
-- A policy gets a view of the cluster (described in moonclave/kit/meta/policy.lua) and answers. The
-- host checks each answer and makes one change at a time.
local policy = {}

-- ---- health ----

local function is_dead(member, view) return member.silent_ms >= view.settings.dead_ms end

local function is_stable(member, view)
  return member.healthy and not member.leaving and member.stable_ms >= view.settings.stable_ms
end

local function is_ready(member, view)
  return member.promotable and is_stable(member, view) and member.lag <= view.settings.lag_max
end

-- Returns the members of a list for which `test` holds.
local function select_from(list, test, view)
  local chosen = {}
  for _, member in ipairs(list) do
    if test(member, view) then chosen[#chosen + 1] = member end
  end
  return chosen
end

local function is_living(member, view) return not is_dead(member, view) end

-- ---- zones ----

-- A member without a zone fails alone.
local function zone_of(member)
  return member.zone and "zone " .. member.zone or "member " .. member.id
end

local function voters_by_zone(voters)
  local counts = {}
  for _, member in ipairs(voters) do
    local zone = zone_of(member)
    counts[zone] = (counts[zone] or 0) + 1
  end
  return counts
end

-- Returns true if losing one zone would lose the quorum. At most (#voters - 1) // 2 voters may
-- fail.
local function zone_holds_quorum(voters)
  for _, count in pairs(voters_by_zone(voters)) do
    if count > (#voters - 1) // 2 then return true end
  end
  return false
end

local function with(voters, ...)
  local list = { ... }
  for _, member in ipairs(voters) do
    list[#list + 1] = member
  end
  return list
end

local function without(voters, member)
  local list = {}
  for _, other in ipairs(voters) do
    if other ~= member then list[#list + 1] = other end
  end
  return list
end

-- Returns the zone whose loss would lose the quorum, if demoting some of its voters can cure that.
-- It must end up with one vote fewer than the other zones together, so there must be two of those.
local function crowded_zone(voters, view)
  local zones, crowded = 0, nil
  for zone, count in pairs(voters_by_zone(voters)) do
    local others = #voters - count
    if count >= others and 2 * others - 1 >= view.settings.voters_min then crowded = zone end
    zones = zones + 1
  end
  return zones >= 3 and crowded or nil
end

-- Returns true if this member may become a voter. It may not if its promotion would make the quorum
-- depend on a single zone, unless promoting another ready member will fix that. Nor may it undo a
-- demotion in a crowded zone.
local function fits(member, voters, ready, view)
  if zone_holds_quorum(voters) then return zone_of(member) ~= crowded_zone(voters, view) end
  if not zone_holds_quorum(with(voters, member)) then return true end
  for _, other in ipairs(ready) do
    if other ~= member and not zone_holds_quorum(with(voters, member, other)) then
      return true
    end
  end
  return false
end

-- ---- the policy ----

-- Caches a result for the whole view, because the functions below are called for each member with
-- the same view.
local cache = {}
local function once(view, key, find)
  if cache.view ~= view then cache = { view = view } end
  if cache[key] == nil then cache[key] = find(view) or false end
  return cache[key]
end

-- Returns the next member to promote: of those that are ready, the one whose zone has the fewest
-- voters, then the first by id.
local function to_promote(view)
  local voters = select_from(view.voters, is_living, view)
  local ready = select_from(view.learners, is_ready, view)
  local counts = voters_by_zone(voters)
  local best
  for _, candidate in ipairs(ready) do
    local count = counts[zone_of(candidate)] or 0
    if
      fits(candidate, voters, ready, view)
      and (not best or count < (counts[zone_of(best)] or 0))
    then
      best = candidate
    end
  end
  return best
end

-- Returns a voter of the crowded zone. Returns nil unless all other voters are stable.
local function to_demote(view)
  local voters, last = select_from(view.voters, is_living, view), nil
  local crowded = crowded_zone(voters, view)
  for _, candidate in ipairs(voters) do
    if zone_of(candidate) == crowded and not candidate.leader then
      local rest = without(voters, candidate)
      if #select_from(rest, is_stable, view) == #rest then last = candidate end
    end
  end
  return last
end

-- Returns the voter that gives its vote to a promoted learner: the one that has been silent for
-- longest. Returns nil if all voters respond, or if their number is even, because one more voter
-- then does not enlarge the majority.
local function to_exchange(view)
  if #view.voters % 2 == 0 or view.quorum + view.tolerance == #view.voters then return nil end
  local found
  for _, member in ipairs(view.voters) do
    if not member.healthy and (not found or member.silent_ms > found.silent_ms) then
      found = member
    end
  end
  return found
end

function policy.admit() return "learner" end

function policy.promote(member, view)
  return is_ready(member, view) and once(view, "to_promote", to_promote) == member
end

-- To be safe, a voter is removed only if a minority is dead and enough of the others are stable.
function policy.evict(member, view)
  if not is_dead(member, view) then return false end
  if member.role == "learner" then return true end
  local dead = select_from(view.voters, is_dead, view)
  local stable = select_from(without(view.voters, member), is_stable, view)
  return #dead <= (#view.voters - 1) // 2
    and #stable >= view.settings.voters_min
    and #stable >= view.quorum
end

-- run.lua sets view.promoting, because an app's own `promote` may have made that decision.
function policy.demote(member, view)
  local silent = view.promoting and once(view, "to_exchange", to_exchange)
  return (silent or once(view, "to_demote", to_demote)) == member
end

-- An operator decides about a member that has lost its data.
function policy.replace() return false end

function policy.prefer_leader() return nil end

return policy
