-- Finds the zones whose loss would stop the cluster. The members are those of a status or of a
-- health report, and a member without a `zone` is taken to fail alone.
local M = {}

local function any() return true end

-- Returns how many members pass `test` in each zone, and how many pass it altogether.
local function count(members, test)
  local by_zone, total = {}, 0
  for _, member in ipairs(members) do
    if test(member) then
      local place = member.zone or member
      by_zone[place], total = (by_zone[place] or 0) + 1, total + 1
    end
  end
  return by_zone, total
end

local function votes(member) return member.votes end

---Returns the sorted names of the zones without which no majority of the voters would work, or nil
---if no voter has a zone.
---@param members table[]
---@param works? fun(member: table): boolean  by default, every voter works
---@return string[]?
function M.fatal(members, works)
  local by_zone, voters = count(members, votes)
  local working, total = count(
    members,
    function(one) return one.votes and (works or any)(one) end
  )
  local names
  for zone in pairs(by_zone) do
    if type(zone) == "string" then
      names = names or {}
      if total - (working[zone] or 0) <= voters // 2 then names[#names + 1] = zone end
    end
  end
  if names then table.sort(names) end
  return names
end

-- Returns true if some set of at least `voters_min` usable members survives the loss of any zone.
local function can_spread(members, is_usable, voters_min)
  local by_zone, total = count(members, is_usable)
  for size = voters_min, total do
    local seats = 0
    for _, usable in pairs(by_zone) do
      seats = seats + math.min(usable, (size - 1) // 2)
    end
    if seats >= size then return true end
  end
  return false
end

-- Returns true if a member could vote, and neither an operator nor the policy has ruled that out.
-- Only a leader that has a plan knows that, and a paused policy makes none.
local function may_vote(status, member)
  if not member.wanted or status.policy.paused then return false end
  if member.drained or member.pin == "learner" then return false end
  if member.wanted == "replica" then return false end
  for _, peer in ipairs(status.peers) do
    if peer.id == member.id then return peer.caught_up and status.connected[peer.id] end
  end
  return true
end

-- Describes two members whose zones differ only in letter case or quotes, or returns nil.
local function find_misspelt(members)
  local first_in = {}
  for _, member in ipairs(members) do
    local plain = member.zone and member.zone:lower():gsub("[\"']", "")
    local other = first_in[plain]
    if other and other.zone ~= member.zone then
      return (
        "%s is in zone %s and %s in zone %s, which count as two zones: give them the same "
        .. "--label, or clearly different ones"
      ):format(other.id, other.zone, member.id, member.zone)
    end
    if plain then first_in[plain] = member end
  end
end

---A health rule: describes a zone that is spelt in two ways, or a zone whose loss would stop the
---cluster, if other voters would avoid that.
function M.problem(status)
  local members = status.configuration
  local misspelt = find_misspelt(members)
  if misspelt then return misspelt end

  local fatal = not status.joint and M.fatal(members)
  if not fatal or not fatal[1] then return nil end
  local function is_usable(member) return may_vote(status, member) end
  local by_zone, voters = count(members, votes)
  if not can_spread(members, is_usable, math.min(status.policy.voters_min, voters)) then
    return nil
  end
  return (
    "zone %s has %d of the %d voters, so its loss would stop the cluster, although the members "
    .. "allow a better choice: check the pins and reasons in `moonclave member list`"
  ):format(fatal[1], by_zone[fatal[1]], voters)
end

return M
