-- Judges a set of voters by trying all other sets. It states what the default membership policy
-- promises, and shares no code with it.
--
-- Silent and drained voters count as failed, and a voter that stays unhealthy counts as silent. A
-- set with a working majority is better than another if, in this order:
--
-- 1. no zone has a majority of its votes, in a cluster that spans three zones;
-- 2. it survives the loss of any one zone;
-- 3. it survives more failures of single members.
local M = {}

local function count(list, test)
  local found = 0
  for _, item in ipairs(list) do
    if test(item) then found = found + 1 end
  end
  return found
end

-- Describes each member by the facts that matter here.
local function facts_of(view, options)
  local facts = {}
  for i, member in ipairs(view.members) do
    local failed_ms = math.max(member.silent_ms, member.unhealthy_ms)
    local silent = not member.healthy and failed_ms >= view.settings.stable_ms
    local replica = options.replicas
      and member.labels.role == "replica"
      and member.pin ~= "voter"
    local stable = member.healthy and member.stable_ms >= view.settings.stable_ms
    local votes, replaced = member.role == "voter", options.replace_wiped and member.wiped
    local barred = member.pin == "learner" or replica or replaced and not member.drained
    local required = member.pin == "voter" and not (member.drained or silent or barred)
    required = required and (votes or member.healthy)
    facts[i] = {
      id = member.id,
      zone = member.labels.zone and "zone " .. member.labels.zone or member.id,
      labelled = member.labels.zone ~= nil,
      votes = votes and not (replaced and not member.drained),
      is_voter = votes,
      silent = silent,
      failed = silent or member.drained,
      required = required,
      possible = required
        or not barred and (votes or stable and not member.drained and not member.leaving),
      stays = votes
        and not barred
        and not member.drained
        and member.silent_ms < view.settings.dead_ms,
    }
  end
  return facts
end

local function zones_of(facts)
  local zones, seen = {}, {}
  for _, fact in ipairs(facts) do
    if not seen[fact.zone] then table.insert(zones, fact.zone) end
    seen[fact.zone] = true
  end
  return zones
end

local function having(field)
  return function(fact) return fact[field] end
end

-- Returns why the policy may not choose this set, or nil if it may.
local function objection(set, facts, view, options)
  local required, voters_min = count(facts, having "required"), view.settings.voters_min
  local most = math.max(options.voters or #facts, voters_min, required)
  local least = math.min(voters_min, count(facts, having "votes"))
  if count(facts, having "labelled") == 0 then
    least = math.max(least, count(facts, having "stays"))
  end
  if count(set, having "possible") < #set then return "one of them must not vote" end
  if count(set, having "required") < required then return "a pinned voter is missing" end
  if #set > most then return "they are too many" end
  if #set < math.min(least, most, count(facts, having "possible")) then
    return "they are too few"
  end
  if 2 * count(set, having "silent") >= #set then return "no majority of them responds" end
  local failed_now = count(facts, function(fact) return fact.is_voter and fact.failed end)
  if
    2 * failed_now < count(facts, having "is_voter")
    and 2 * count(set, having "failed") >= #set
  then
    return "their majority needs a drained member, and the present one does not"
  end
end

local function score(set, zones)
  local majority, spread, survives = #set // 2 + 1, #zones >= 3, true
  for _, zone in ipairs(zones) do
    if count(set, function(fact) return fact.zone == zone end) >= majority then
      spread = false
    end
    local left = count(set, function(fact) return fact.zone ~= zone and not fact.failed end)
    if left < majority then survives = false end
  end
  local failures = #set - count(set, having "failed") - majority
  return (spread and 10000 or 0) + (survives and 1000 or 0) + failures
end

local function subset(facts, test)
  local set, ids = {}, {}
  for i, fact in ipairs(facts) do
    if test(i, fact.id) then
      set[#set + 1], ids[#set + 1] = fact, fact.id
    end
  end
  return set, table.concat(ids, " ")
end

-- Returns true if the voters with these ids are allowed, and no allowed set is better. Otherwise
-- returns false and the reason. If no set is allowed, there is nothing to demand. `options` are
-- those of the policy, whose replicas must have the label role=replica.
function M.judge(view, ids, options)
  local facts, chosen = facts_of(view, options), {}
  for _, id in ipairs(ids) do
    chosen[id] = true
  end
  local zones = zones_of(facts)
  local voters, names = subset(facts, function(_, id) return chosen[id] end)
  local fault, to_beat = objection(voters, facts, view, options), score(voters, zones)
  -- The host takes no vote away below voters_min, not even from a member that must not vote.
  local reachable = math.min(view.settings.voters_min, count(facts, having "votes"))
  for bits = 1, (1 << #facts) - 1 do
    local set, others = subset(facts, function(i) return bits >> (i - 1) & 1 == 1 end)
    local is_rival = #set >= reachable
      and 2 * count(set, having "failed") < #set
      and (fault or score(set, zones) > to_beat)
    if is_rival and not objection(set, facts, view, options) then
      return false,
        ("the voters are %s, but %s"):format(names, fault or others .. " would be better")
    end
  end
  return true
end

return M
