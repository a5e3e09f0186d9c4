-- The default membership policy. The module is a function of options, and returns a policy:
--
--   return require "moonclave.policy" { voters = 3, leader_zone = "eu" }
--
-- A policy gets a view of the cluster, and returns the membership that it wants. The host takes one
-- safe step at a time towards it. moonclave/kit/meta/policy.lua describes the options, the view and
-- the plan.
--
-- This policy puts the members that could vote in an order of preference, and takes a few sets of
-- each size from the front of that order. `rank` says which set is best. Present voters come before
-- learners, so an equally good set never replaces the present one.

-- ---- options ----

local function is_label(value) return type(value) == "string" and value:find "^[^=]+=." end

-- Each row has a test for the option's value, and the words for what it accepts.
local OPTIONS = {
  voters = {
    function(value) return math.type(value) == "integer" and value >= 1 end,
    "a whole number of at least 1",
  },
  leader_zone = {
    function(value) return type(value) == "string" and value ~= "" end,
    "the name of a zone",
  },
  replicas = { is_label, 'a label, such as "role=replica"' },
  tiebreakers = { is_label, 'a label, such as "role=tiebreaker"' },
  replace_wiped = { function(value) return type(value) == "boolean" end, "true or false" },
  fixed_role = { function(value) return type(value) == "function" end, "a function" },
}
local NAMES = "voters, leader_zone, replicas, tiebreakers, replace_wiped and fixed_role"

local function fail(format, ...) error("policy.lua: " .. format:format(...), 0) end

local function check(options)
  if type(options) ~= "table" then
    fail("moonclave.policy takes a table of options, as in { voters = 3 }")
  end
  for name, value in pairs(options) do
    local row = OPTIONS[name]
    if not row then fail("moonclave.policy has no option `%s`: it has %s", name, NAMES) end
    if not row[1](value) then fail("the option `%s` must be %s", name, row[2]) end
  end
  if options.replicas and options.replicas == options.tiebreakers then
    fail "the options `replicas` and `tiebreakers` must name different labels"
  end
end

-- ---- members ----

local function has_label(member, label)
  if not label then return false end
  local name, value = label:match "^%s*(.-)%s*=%s*(.-)%s*$" -- as the host stores them
  return member.labels[name] == value
end

local function is_silent(member, view)
  local limit_ms = math.min(view.settings.stable_ms, view.settings.dead_ms)
  return not member.healthy and member.silent_ms >= limit_ms
end

-- A member that responds is of no use either if it stores no entries, as with a full disk.
local function is_out(member, view)
  return is_silent(member, view)
    or not member.healthy and member.unhealthy_ms >= view.settings.stable_ms
end

local function is_dead(member, view)
  return not member.healthy and member.silent_ms >= view.settings.dead_ms
end

local function is_stable(member, view)
  return member.healthy and not member.leaving and member.stable_ms >= view.settings.stable_ms
end

-- Returns the word for why a member counts as failed, or false.
local function failure_of(member, view)
  return member.drained and "drained"
    or is_dead(member, view) and "dead"
    or is_silent(member, view) and "silent"
    or is_out(member, view) and "unhealthy"
end

local function is_replaced(member, options)
  return options.replace_wiped and member.wiped and not member.drained
end

-- Returns the role that a member must have, whatever the other members are, and the reason.
local function fixed_role(member, view, options)
  if is_replaced(member, options) then
    return "learner", "it has lost its data, and joins again"
  end

  if member.pin == "learner" then return "learner", "an operator has pinned it as a learner" end
  if member.pin == "voter" and not member.drained then
    local responds = member.healthy or member.role == "voter" and not is_out(member, view)
    if responds then return "voter", "an operator has pinned it as a voter" end
  elseif has_label(member, options.replicas) then
    return "learner", "it is a replica, which never votes"
  end

  if not options.fixed_role or member.drained then return nil end
  local role, reason = options.fixed_role(member, view)
  if role and role ~= "voter" and role ~= "learner" then
    fail 'the option `fixed_role` must return "voter", "learner" or nil'
  end
  if role == "voter" and member.role == "learner" and not is_stable(member, view) then
    return nil
  end
  return role, reason or "the policy has fixed its role"
end

-- The order in which members get a vote. The last two kinds count as failed, and only keep a vote
-- that they already have.
local FIXED, TIEBREAKER, HOME, LEADER, VOTER, SHAKY, SPARE, SILENT, RETIRING =
  1, 2, 3, 4, 5, 6, 7, 8, 9

-- Returns a member's place in that order, or nil if it cannot vote now.
local function place_of(member, view, options)
  local failure = failure_of(member, view)
  if member.role == "learner" and (failure or not is_stable(member, view)) then return nil end
  if failure then return (failure == "drained" or failure == "dead") and RETIRING or SILENT end
  return has_label(member, options.tiebreakers) and TIEBREAKER
    or member.role == "learner" and SPARE
    or member.leader and LEADER
    or member.healthy and not member.leaving and VOTER
    or SHAKY
end

-- Returns the members that could vote, in the order of preference.
local function find_candidates(view, options)
  local candidates, home = {}, nil
  for number, member in ipairs(view.members) do
    local role = fixed_role(member, view, options)
    local place = role == "voter" and FIXED or not role and place_of(member, view, options)
    if place then
      local candidate = {
        member = member,
        order = place * #view.members + number,
        zone = member.zone or member, -- A member without a zone fails alone.
        fixed = place == FIXED,
        works = not failure_of(member, view),
        responds = not is_out(member, view),
        retires = place == RETIRING,
        votes = member.role == "voter",
      }
      candidates[#candidates + 1] = candidate

      local is_home = options.leader_zone and member.zone == options.leader_zone
      if is_home and candidate.works and not has_label(member, options.tiebreakers) then
        if not home or candidate.order < home.order then home = candidate end
      end
    end
  end

  -- One member of the leader's zone comes early, so that it has a vote and can lead.
  if home then home.order = math.min(home.order, HOME * #view.members + 1) end
  table.sort(candidates, function(a, b) return a.order < b.order end)
  return candidates
end

-- ---- sets of voters ----

-- Returns the first `size` candidates, with at most `limit` from each zone, or nil if there are not
-- enough. With `overflow`, it exceeds the limit rather than take a member that has failed.
local function take(candidates, size, limit, overflow)
  local set, in_zone, skipped = {}, {}, {}
  for _, candidate in ipairs(candidates) do
    if #set == size then break end
    local count = in_zone[candidate.zone] or 0
    if candidate.fixed or count < limit and (candidate.works or not overflow) then
      set[#set + 1], in_zone[candidate.zone] = candidate, count + 1
    elseif overflow then
      skipped[#skipped + 1] = candidate
    end
  end
  table.move(skipped, 1, size - #set, #set + 1, set)
  return set[size] and set
end

local function point(condition) return condition and 1 or 0 end

-- Returns the qualities of a set of voters, the most important first. Higher numbers are better.
local function rank(set, view, spans_three_zones, majority_works)
  local quorum, in_zone, working_in_zone = #set // 2 + 1, {}, {}
  local working, responding, retiring, kept, largest, largest_working = 0, 0, 0, 0, 0, 0
  for _, voter in ipairs(set) do
    local count = (in_zone[voter.zone] or 0) + 1
    in_zone[voter.zone] = count
    if count > largest then largest = count end
    if voter.works then
      count = (working_in_zone[voter.zone] or 0) + 1
      working, working_in_zone[voter.zone] = working + 1, count
      if count > largest_working then largest_working = count end
    end
    if voter.responds then responding = responding + 1 end
    if voter.retires then retiring = retiring + 1 end
    if voter.votes then kept = kept + 1 end
  end

  return {
    point(responding >= quorum),
    -- Drained members may be stopped at any time, so the majority must not come to depend on them.
    point(majority_works and working >= quorum),
    -- If one zone had a majority, writes could commit there alone, and be lost with that zone.
    point(spans_three_zones and largest < quorum),
    point(working - largest_working >= quorum), -- The cluster survives the loss of any zone.
    working - quorum, -- The cluster survives this many failures.
    -retiring,
    -- Beside a failed voter, an even number only makes the majority depend on one more member.
    point(#set % 2 == 1 or working == #set),
    working,
    -((#set - kept) + (#view.voters - kept)), -- The number of members that change their role.
  }
end

local function is_better(a, b)
  for i = 1, #a do
    if a[i] ~= b[i] then return a[i] > b[i] end
  end
  return false
end

-- Returns the number of zones, and whether any member has a zone.
local function count_zones(view)
  local seen, count, has_zones = {}, 0, false
  for _, member in ipairs(view.members) do
    local zone = member.zone or member
    count, seen[zone] = count + point(not seen[zone]), true
    has_zones = has_zones or member.zone ~= nil
  end
  return count, has_zones
end

-- Returns the smallest and the largest number of voters to consider. Without zones, a silent voter
-- keeps its vote until another member takes it, or until it is dead.
local function size_range(candidates, view, options, has_zones)
  local fixed, staying, present = 0, 0, 0
  for _, candidate in ipairs(candidates) do
    fixed = fixed + point(candidate.fixed)
    staying = staying + point(candidate.votes and not candidate.retires)
  end
  for _, voter in ipairs(view.voters) do
    present = present + point(not is_replaced(voter, options))
  end
  local voters_min = view.settings.voters_min
  local most = math.min(#candidates, math.max(options.voters or #candidates, voters_min, fixed))
  local least = math.max(1, fixed, math.min(voters_min, present), has_zones and 0 or staying)
  return math.min(least, most), most
end

local function has_working_majority(view)
  local working = 0
  for _, voter in ipairs(view.voters) do
    working = working + point(not failure_of(voter, view))
  end
  return working > #view.voters // 2
end

-- Returns the best set of voters. A zone with at most (size - 1) // 2 voters can be lost, and one
-- with at most size // 2 has no majority, so no other limits need to be tried.
local function choose_voters(view, options)
  local candidates = find_candidates(view, options)
  local zones, has_zones = count_zones(view)
  local least, most = size_range(candidates, view, options, has_zones)
  local majority_works = has_working_majority(view)

  local best, best_rank = {}, nil
  local function try(set)
    local its_rank = set and rank(set, view, zones >= 3, majority_works)
    if its_rank and (not best_rank or is_better(its_rank, best_rank)) then
      best, best_rank = set, its_rank
    end
  end

  for size = most, least, -1 do
    try(take(candidates, size, (size - 1) // 2))
    if size % 2 == 0 then try(take(candidates, size, size // 2)) end
    try(take(candidates, size, size // 2, true))
  end

  local voters = {}
  for _, candidate in ipairs(best) do
    voters[candidate.member.id] = true
  end
  if #best == 0 then voters[view.leader] = true end -- Somebody must vote, even a replica.
  return voters, #best
end

-- ---- the leader ----

-- Returns how much a member is wanted as the leader, or 0 if it must not lead.
local function merit(member, voters, options)
  if not voters[member.id] or member.drained then return 0 end
  if has_label(member, options.tiebreakers) then return 1 end
  return options.leader_zone and member.zone == options.leader_zone and 3 or 2
end

-- Returns a stable voter that is wanted more than the present leader, and the reason.
local function choose_leader(view, voters, options)
  local leader, best
  for _, member in ipairs(view.members) do
    if member.leader then
      leader = member
    elseif is_stable(member, view) and member.fitness == "fit" then
      if not best or merit(member, voters, options) > merit(best, voters, options) then
        best = member
      end
    end
  end
  if not best or merit(best, voters, options) <= merit(leader, voters, options) then
    return nil
  end
  if merit(best, voters, options) == 3 then
    return best, "the leader should be in zone " .. options.leader_zone
  end
  return best, ("it takes over from %s, which should not lead"):format(leader.id)
end

-- ---- reasons ----

-- An ordinary voter needs no reason, so that the list of members shows only what is unusual.
local function why_voter(member, view, options)
  local failure = failure_of(member, view)
  if failure then
    return ("it is %s, but no member can safely take its vote"):format(failure)
  end
  if has_label(member, options.tiebreakers) then
    return "it is a tiebreaker, which does not lead"
  end
end

-- Returns true if a voter has failed, and its vote would give the spare's zone a majority.
local function would_crowd_zone(spare, view, voters, voter_count)
  local in_zone, is_needed = 1, false
  for _, member in ipairs(view.members) do
    if voters[member.id] then
      in_zone = in_zone + point(member.zone == spare.zone)
      is_needed = is_needed or failure_of(member, view)
    end
  end
  return spare.zone and is_needed and in_zone > voter_count // 2 and count_zones(view) >= 3
end

local function why_learner(member, view, options, voters, voter_count)
  local failure = failure_of(member, view)
  if failure then return "it is " .. failure end
  if member.leaving then return "it is about to stop" end
  if member.role == "learner" and not is_stable(member, view) then
    return "it has not yet been healthy for policy_stable_ms"
  end
  if would_crowd_zone(member, view, voters, voter_count) then
    return ("it is a spare, because zone %s would have a majority with its vote"):format(
      member.zone
    )
  end
  if options.voters and voter_count >= options.voters then
    return ("it is a spare, because %d voters are enough"):format(voter_count)
  end
  return "it is a spare, because the cluster is safer without its vote"
end

-- Returns a warning about the first option that matches no member, because it may be misspelt.
local function find_unmatched(view, options)
  for _, name in ipairs { "leader_zone", "replicas", "tiebreakers" } do
    local value, matches = options[name], false
    local label = value and name == "leader_zone" and "zone=" .. value or value
    for _, member in ipairs(view.members) do
      matches = matches or has_label(member, label)
    end
    if value and not matches then
      return ('warning: no member matches %s = "%s"'):format(name, value)
    end
  end
end

-- ---- the policy ----

local function make_plan(view, options)
  local plan = { voters = {}, remove = {}, replicas = {}, reasons = {} }
  local voters, voter_count = choose_voters(view, options)
  for _, member in ipairs(view.members) do
    local role, reason = fixed_role(member, view, options)
    if voters[member.id] then
      table.insert(plan.voters, member.id)
      reason = role == "voter" and reason or why_voter(member, view, options)
    elseif is_replaced(member, options) then
      table.insert(plan.remove, member.id)
    elseif is_dead(member, view) and not member.drained then
      table.insert(plan.remove, member.id)
      reason = "it has been silent for policy_dead_ms"
    elseif not role then
      reason = why_learner(member, view, options, voters, voter_count)
    elseif role == "learner" and member.pin ~= "learner" then
      table.insert(plan.replicas, member.id)
    end
    plan.reasons[member.id] = reason
  end

  local leader, reason = choose_leader(view, voters, options)
  if leader then
    plan.leader, plan.reasons[leader.id] = leader.id, reason
  end

  -- A misspelt zone or label in the options must not pass silently.
  local warning, own = find_unmatched(view, options), plan.reasons[view.leader]
  if warning then plan.reasons[view.leader] = own and own .. "; " .. warning or warning end
  return plan
end

return function(options)
  if options == nil then options = {} end
  check(options)
  return {
    admit = function() return true end,
    plan = function(view) return make_plan(view, options) end,
  }
end
