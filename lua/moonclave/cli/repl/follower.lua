-- Keeps the REPL's prompt up to date with the leader, its term and its applied index. Polls one
-- node's status over a separate non-blocking connection, so that the user can keep typing while
-- nodes fail. Follows other nodes' hints to the leader. If the node does not respond, tries all
-- known nodes in turn.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local credentials = require "moonclave.client.credentials"

local EVERY_S = 0.25 -- the pause between two polls
local RESPONSE_S = 1.0 -- how long to wait for a response before asking another node
local GRACE_S = 0.5 -- how much longer the last status is shown if there is no response
local AGAIN_S = 0.15 -- the pause between two attempts to connect
local HINT_AGAIN_S = 1.0 -- the pause before following a hint to the same leader again
local NO_PARAMS = "\x90"

local follower = {}
follower.__index = follower

-- `addresses` are the first nodes to ask. `fixed` (optional) is the only address to ask, a control
-- socket. `cluster` is the id of the cluster to follow; without it, the first that responds is
-- followed.
function follower.new(addresses, fixed, cluster)
  return setmetatable({
    addresses = collections.append({}, addresses),
    members = {},
    next_at = 0,
    next_address = 0,
    hints = {},
    fixed = fixed,
    cluster = cluster,
    failures = {},
    set = channel.set(),
  }, follower)
end

local function disconnect(self)
  if self.channel then self.channel:close() end
  self.channel, self.asked_at, self.address = nil, nil, nil
end

function follower:close()
  disconnect(self)
  self.set:close()
end

-- Follows the node with this id from now on, or the leader if `target` is nil.
function follower:follow(target)
  if self.target == target then return end
  self.target, self.hint = target, nil
  disconnect(self)
  self.next_at = 0
end

local function address_of(self, id)
  for _, member in ipairs(self.members) do
    if member.id == id then return member.address end
  end
end

-- Returns all addresses to ask: those of the members, and those that were given.
local function known_addresses(self)
  local list, known = {}, {}
  local function add(address)
    if address and address ~= "" and not known[address] then
      known[address] = true
      list[#list + 1] = address
    end
  end
  for _, member in ipairs(self.members) do
    add(member.address)
  end
  for _, address in ipairs(self.addresses) do
    add(address)
  end
  return list
end

local function choose(self)
  if self.fixed then return self.fixed end
  if self.target then return address_of(self, self.target) or self.addresses[1] end
  local hint = self.hint
  self.hint = nil
  if hint then return hint end
  local list = known_addresses(self)
  self.next_address = self.next_address % #list + 1
  return list[self.next_address]
end

local function connect(self, now)
  self.next_at = now + AGAIN_S
  local address = choose(self)
  local resolved = address and channel.resolve(address)
  -- A name may resolve to several addresses, and the first may be dead.
  local failed = self.failures[address] or 0
  local made = resolved and channel.open(resolved[failed % #resolved + 1], credentials.get())
  if not made then return end
  self.set:add(made)
  self.channel, self.address, self.connected_at = made, address, now
  self.next_at = now
end

local function ask(self, now)
  self.channel:send("status", NO_PARAMS)
  if now - (self.members_at or -math.huge) > 2.0 then
    self.members_id = self.channel:send("members", NO_PARAMS)
    self.members_at = now
  end
  self.asked_at = now
end

-- Goes to the leader that a follower names, unless that was tried a moment ago.
local function follow_hint(self, status, now)
  local leader = status.leader_address
  if self.target or self.fixed or status.role == "leader" then return end
  if not leader or leader == "" then -- this node may be cut off, so the next one is asked
    return disconnect(self)
  end
  if leader == self.address then return end
  if now - (self.hints[leader] or -math.huge) < HINT_AGAIN_S then return end
  self.hints[leader] = now
  disconnect(self)
  self.hint, self.next_at = leader, now
end

-- Returns true if the status is from a node of another cluster. An uninitialized node's cluster id
-- is all zeros. A cluster that `repair recover` has made of the followed one takes its place.
local function is_foreign(self, status)
  if not tostring(status.cluster):find "^%x*[1-9a-f]%x*$" then return false end
  if not self.cluster or self.cluster == status.recovered_from then
    self.cluster = status.cluster
  end
  return status.cluster ~= self.cluster
end

local function take(self, now)
  local id, err, result = self.channel:next()
  while id do
    if id == self.members_id then
      if type(result) == "table" and #result > 0 then self.members = result end
      -- While the target's address was unknown, another node was asked in its place.
      if self.target and choose(self) ~= self.address then return disconnect(self) end
    elseif not err and type(result) == "table" and is_foreign(self, result) then
      self.next_at, self.members_at = now + AGAIN_S, nil
      return disconnect(self) -- the list of members from that node must not be read
    elseif not err and type(result) == "table" then
      self.status, self.seen_at, self.asked_at, self.next_at = result, now, nil, now + EVERY_S
      if result.role == "leader" then self.led = { status = result, at = now } end
      self.responses = (self.responses or 0) + 1
      follow_hint(self, result, now)
      if not self.channel then return end
    else
      self.asked_at, self.next_at = nil, now + EVERY_S
    end
    id, err, result = self.channel:next()
  end
end

-- Advances the polling without blocking. Returns the seconds until the next call is due.
function follower:tick()
  local now = channel.clock()
  if not self.channel then
    if now < self.next_at then return self.next_at - now end
    connect(self, now)
    if not self.channel then return AGAIN_S end
  end

  self.set:wait(0)
  take(self, now)
  if not self.channel then return 0 end

  local state = self.channel:state()
  local late = now - (self.asked_at or self.connected_at) > RESPONSE_S
    and (self.asked_at or state ~= "open")
  if state == "closed" or late then
    self.failures[self.address] = (self.failures[self.address] or 0) + 1
    disconnect(self)
    self.next_at = now + (self.target and AGAIN_S or 0.02)
    return self.next_at - now
  end

  if state == "open" and not self.asked_at and now >= self.next_at then
    ask(self, now)
    self.channel:flush()
  end

  if self.asked_at or state ~= "open" then return RESPONSE_S / 4 end
  return math.max(self.next_at - now, 0)
end

-- Returns the descriptor that becomes readable when there is something to do.
function follower:descriptor() return self.set:fd() end

-- Waits up to `seconds` for a new status. It is called after a command, so that the prompt shows
-- the command's effect.
function follower:refresh(seconds)
  local deadline, responses = channel.clock() + seconds, self.responses or 0
  self.members_at = nil -- the members may have changed too
  if self.asked_at and self.channel then
    -- the pending response may be older than the command's effect
    responses = responses + 1
  end
  repeat
    if self.channel then self.next_at = 0 end
    local pause = self:tick()
    if (self.responses or 0) > responses then return true end
    local left = deadline - channel.clock()
    if left > 0 then self.set:wait(math.max(math.min(pause, left), 0)) end
  until channel.clock() >= deadline
  return false
end

-- Returns what the prompt shows: the node's id, role, term and applied index. Returns nil if no
-- node answers.
function follower:view()
  local now, status = channel.clock(), self.status
  if not status or now - self.seen_at > RESPONSE_S + GRACE_S then return nil end
  if not self.target and not self.fixed and status.role ~= "leader" then
    local led = self.led
    if led and now - led.at < GRACE_S then
      status = led.status
    else
      return status.id, "no leader", status.term, status.applied_index
    end
  end
  local what = status.role
  if what == "follower" and (status.leader == nil or status.leader == "") then
    what = "no leader"
  end
  return status.id, what, status.term, status.applied_index
end

return follower
