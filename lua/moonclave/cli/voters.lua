-- Describes the consequence of a change of voters in one sentence, for the user to confirm.
local fail = require "moonclave.base.errors".fail
local plural = require "moonclave.base.format".plural

local M = {}

local NUMBERS =
  { [0] = "the cluster will not survive a failure", "the cluster will survive one failure" }

local function survives(voters)
  local failures = (voters - 1) // 2
  return NUMBERS[failures] or ("the cluster will survive %d failures"):format(failures)
end

-- Returns the ids in `list` that do not answer the leader. Only the leader knows that, so the
-- result is nil if `members` comes from another node.
local function silent_among(list, members)
  local from_leader = false
  for _, member in ipairs(members) do
    from_leader = from_leader or (member.state == "leader" and member.match ~= nil)
  end
  if not from_leader then return nil end
  local ids = {}
  for _, member in ipairs(list) do
    if member.state ~= "leader" and not member.heard then ids[#ids + 1] = member.id end
  end
  return ids
end

-- Describes how many failures these voters can survive if the silent voters never come back. The
-- second result is true if they will have no quorum.
local function describe_tolerance(voters, members)
  local silent = silent_among(voters, members) or {}
  local responsive, needed = #voters - #silent, #voters // 2 + 1
  if #silent == 0 then return survives(#voters), false end
  local who = ("%s do%s not respond"):format(
    table.concat(silent, ", "),
    #silent == 1 and "es" or ""
  )
  if responsive < needed then
    return ("%s, and %d of them are needed: the cluster will have no quorum"):format(
      who,
      needed
    ),
      true
  end
  return ("%s, so %s"):format(who, survives(2 * (responsive - needed) + 1)), false
end

-- Warns of a zone with several of these voters, without which the others have no majority. It says
-- nothing if no member is outside that zone.
local function zone_warning(voters, members)
  local counts, zone = {}, nil
  for _, voter in ipairs(voters) do
    if voter.zone then
      local count = (counts[voter.zone] or 0) + 1
      counts[voter.zone] = count
      if count > 1 and 2 * count >= #voters then zone = voter.zone end
    end
  end
  for _, member in ipairs(zone and members or {}) do
    if member.zone ~= zone then return ("; losing zone %s would stop it"):format(zone) end
  end
  return ""
end

local function below_minimum(count, voters_min)
  if count >= (voters_min or 0) then return "" end
  return ("; that is fewer than policy_voters_min, which is %d"):format(voters_min)
end

-- Returns a text like "removing n2 leaves 2 voters: the cluster will not survive a failure", and
-- whether the quorum will be lost. The cluster rejects such a change unless it is forced. `members`
-- is a node's member list. Raises an error if `id` is not in that list. The text warns if fewer
-- than `voters_min` remain, which is optional.
function M.consequence(doing, id, members, voters_min)
  local remaining, ids, voters, member = {}, {}, 0, nil
  for i, one in ipairs(members) do
    ids[i] = one.id
    if one.id == id then member = one end
    if one.role == "voter" then
      voters = voters + 1
      if one.id ~= id then remaining[#remaining + 1] = one end
    end
  end
  if not member then
    fail("not_found", "there is no node %s: the members are %s", id, table.concat(ids, ", "))
  end

  if member.role ~= "voter" then
    return ("%s %s, a %s, leaves the same %s"):format(
      doing,
      id,
      member.role,
      plural(voters, "voter")
    ),
      false
  end
  if voters == 1 then
    return ("%s %s leaves no voter: the cluster will reject"):format(doing, id), false
  end

  local leads = member.state == "leader" and "; " .. id .. " leads, and steps down first" or ""
  local text, loses_quorum = describe_tolerance(remaining, members)
  text = text .. zone_warning(remaining, members) .. below_minimum(#remaining, voters_min)
  return ("%s %s leaves %s: %s%s"):format(doing, id, plural(voters - 1, "voter"), text, leads),
    loses_quorum
end

-- Describes a change to exactly these voters. The results are like those of M.consequence.
function M.consequence_of_all(ids, members, voters_min)
  local by_id, named, voters = {}, {}, {}
  for _, member in ipairs(members) do
    by_id[member.id] = member
  end
  for i, id in ipairs(ids) do
    if named[id] then fail("usage", "%s is named twice", id) end
    named[id] = true
    voters[i] = by_id[id] or fail("not_found", "there is no node %s among the members", id)
  end
  local text, loses_quorum = describe_tolerance(voters, members)
  text = text .. zone_warning(voters, members) .. below_minimum(#ids, voters_min)
  return ("only %s will vote, %s: %s"):format(
    table.concat(ids, ", "),
    plural(#ids, "voter"),
    text
  ),
    loses_quorum
end

return M
