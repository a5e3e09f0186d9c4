-- The client's address book: the addresses that the script gave, the cluster's members, the last
-- known leader, and which node to ask next.
local channel = require "moonclave.channel"

-- For this long after a failure, a node is asked only after all other nodes.
local BACKOFF_S, BACKOFF_S_MAX = 0.25, 8.0

local address_book = {}
address_book.__index = address_book

---A node in the result of `client:nodes`.
---@class moonclave.client.node
---@field id? string The id of the node. It is nil for a configured address that is not yet known to
---  belong to a member.
---@field address string The address at which the client reaches the node.
---@field role? string The node's role in the cluster, "voter" or "learner".
---@field leader boolean True if this node was the leader when the client last found out.
---@field seen? number The number of seconds since the node last responded, or nil if it never has.

local function add(self, address)
  local node = { address = address, failures = 0, backoff_until = 0, rank = channel.random() }
  self.nodes[#self.nodes + 1] = node
  return node
end

function address_book.new(addresses)
  local self = setmetatable({ nodes = {}, learned_at = nil }, address_book)
  for _, address in ipairs(addresses) do
    if not self:at(address) then add(self, address).given = true end
  end
  return self
end

function address_book:at(address)
  for _, node in ipairs(self.nodes) do
    if node.address == address then return node end
  end
end

function address_book:by_id(id)
  for _, node in ipairs(self.nodes) do
    if node.id == id then return node end
  end
end

-- Stores the cluster's members, as the RPC method `members` lists them. Addresses from the script
-- are kept, because they may be the only ones that work after all members have moved. Returns the
-- addresses that no longer belong to members.
function address_book:learn(members)
  self.learned_at = channel.clock()
  if #members == 0 then return {} end -- the node does not belong to a cluster yet

  local leader
  for _, node in ipairs(self.nodes) do
    node.id, node.role = nil, nil
  end
  for _, member in ipairs(members) do
    if
      type(member) == "table"
      and type(member.id) == "string"
      and type(member.address) == "string"
    then
      local node = self:at(member.address) or add(self, member.address)
      node.id, node.role = member.id, member.role
      if member.state == "leader" then leader = node end
    end
  end

  local gone = {}
  for i = #self.nodes, 1, -1 do
    local node = self.nodes[i]
    if not node.id and not node.given then
      gone[#gone + 1] = table.remove(self.nodes, i).address
    end
  end

  self.leader = leader
  return gone
end

function address_book:answered(address)
  local node = self:at(address)
  if not node then return end
  node.seen_at, node.failures, node.backoff_until = channel.clock(), 0, 0
  self.current = node
end

-- Records that the node could not be reached, or did not respond.
function address_book:failed(address)
  local node = self:at(address)
  if not node then return end
  node.failures = node.failures + 1
  node.backoff_until = channel.clock()
    + math.min(BACKOFF_S * 2 ^ (node.failures - 1), BACKOFF_S_MAX)
  self:suspect(address)
end

-- Records that this node may not be the leader any more.
function address_book:suspect(address)
  local node = self:at(address)
  if not node then return end
  if node == self.leader then self.leader = nil end
  if node == self.current then self.current = nil end
  self.learned_at = nil
end

-- Returns a number that is lower for nodes to ask sooner. The order is: the leader, the node that
-- answered last, members, other addresses, and nodes that have failed.
local function preference(self, node, now)
  if node.backoff_until > now then return 4 + node.failures + node.rank end
  if node == self.leader then return 0 end
  if node == self.current then return 1 end
  return (node.id and 2 or 3) + node.rank
end

-- Returns the best address that is not in the set `tried`, or nil if all have been tried.
function address_book:choose(tried)
  local now, best, best_preference = channel.clock(), nil, nil
  for _, node in ipairs(self.nodes) do
    if not tried[node.address] then
      local own = preference(self, node, now)
      if not best or own < best_preference then
        best, best_preference = node, own
      end
    end
  end
  return best and best.address
end

function address_book:list()
  local list, now = {}, channel.clock()
  for i, node in ipairs(self.nodes) do
    list[i] = {
      id = node.id,
      address = node.address,
      role = node.role,
      leader = node == self.leader,
      seen = node.seen_at and now - node.seen_at,
    }
  end
  table.sort(list, function(a, b)
    if (a.id == nil) ~= (b.id == nil) then return a.id ~= nil end
    if a.id ~= b.id then return a.id < b.id end
    return a.address < b.address
  end)
  return list
end

return address_book
