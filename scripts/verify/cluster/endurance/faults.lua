-- Kills nodes, one fault at a time. The test only starts and kills processes: the membership policy
-- must remove each lost node, and give the votes to the others.
local cluster = require "support.cluster"

local PAUSE_S, OUTAGE_S_MAX = 90, 30

local M = {}

-- Returns true if the members are exactly the testbed's, and all vote. Raises an error if a zone
-- has a majority of the votes.
local function all_vote(t)
  local members = t:get(t.survivor, "/v1/members") or {}
  local votes, voters, by_zone = {}, 0, {}
  for _, member in ipairs(members) do
    if member.role == "voter" then
      local zone = t.zones[member.id]
      votes[member.id], voters, by_zone[zone] = true, voters + 1, (by_zone[zone] or 0) + 1
    end
  end
  for zone, count in pairs(by_zone) do
    assert(2 * count <= voters, ("zone %s has %d of %d votes"):format(zone, count, voters))
  end
  for _, name in ipairs(t.members) do
    if not votes[name] then return false, name .. " does not vote" end
  end
  return #members == #t.members, "a lost node is still a member"
end

---Waits until the five nodes are the only members, all vote, and all are ready.
function M.settle(t)
  for _, name in ipairs(t.members) do
    t:await(name .. " is ready", function() return t.cluster:ready(name) end)
  end
  t:await("the policy has restored five voters", function() return all_vote(t) end)
end

local function any_victim(t)
  local name = t.members[math.random(#t.members)]
  return name ~= t.survivor and name or any_victim(t)
end

-- The survivor is never killed, so it must first hand over the leadership.
local function leader(t)
  return t:await("another node than the survivor leads", function()
    local name = t.cluster:leader()
    if name ~= t.survivor then return name end
    return nil, select(2, t:operate("member", "transfer", any_victim(t)))
  end)
end

-- Raises the load first, because a kill would otherwise rarely interrupt a request.
local function kill(t, names)
  t.is_hurried = true
  t:sleep(1)
  t.is_hurried = false
  t:kill(table.unpack(names))
  t:sleep(math.random() * OUTAGE_S_MAX * t.pace)
end

local function restart(t, names)
  kill(t, names)
  for _, name in ipairs(names) do
    t.cluster:launch(name)
    t.down[name] = nil
  end
end

local function replace(t, names)
  kill(t, names)
  local old, new = names[1], "n" .. #t.cluster.names + 1
  cluster.remove(t.cluster.nodes[old].data)
  t.zones[new] = t.zones[old]
  t.cluster:join(new, t.survivor)
  for i, name in ipairs(t.members) do
    if name == old then t.members[i] = new end
  end
end

local function one_node(t) return { any_victim(t) } end

local function the_leader(t) return { leader(t) } end

local function one_zone(t)
  local zone, names = math.random(2) == 1 and "b" or "c", {} -- The survivor is in zone a.
  for _, name in ipairs(t.members) do
    if t.zones[name] == zone then table.insert(names, name) end
  end
  return names
end

local FAULTS = {
  { title = "restart the leader", choose = the_leader, strike = restart },
  { title = "replace a node", choose = one_node, strike = replace },
  { title = "restart a zone", choose = one_zone, strike = restart },
  { title = "replace the leader", choose = the_leader, strike = replace },
  { title = "restart a node", choose = one_node, strike = restart },
}

---Causes the faults in turn until the time is over, and waits for the recovery from each.
function M.run(t)
  t:every(PAUSE_S * t.pace, function(number)
    local fault = FAULTS[(number - 1) % #FAULTS + 1]
    local names = fault.choose(t)
    t:say("%s: %s in zone %s", fault.title, table.concat(names, " and "), t.zones[names[1]])
    t:count("faults: " .. fault.title)
    fault.strike(t, names)
    M.settle(t)
    t:say("the voters are %s", table.concat(t.members, " "))
  end)
end

return M
