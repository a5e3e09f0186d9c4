-- A lock of the module moonclave.locks. renewal.lua keeps it, and describes `held` and `sleep`.
local clock = require "moonclave_client.clock"
local follow = require "moonclave_client.follow"
local json = require "moonclave_client.json"
local renewal = require "moonclave_client.renewal"
local retry = require "moonclave_client.retry"

---@class moonclave_client.lock
---@field token integer the fencing token, which is higher than that of every earlier holder
---@field owner string
local lock = { kind = "lock", held = renewal.held, sleep = renewal.sleep }
lock.__index = lock

-- This program's locks, by owner.
local granted = setmetatable({}, { __mode = "v" })

local function arguments_of(self)
  local ttl_ms = math.ceil(self.ttl * 1000)
  return { name = self.name, owner = self.owner, token = self.token, ttl_ms = ttl_ms }
end

-- Asks for the lock. Returns the lease, an error, and the age of the lease, which cannot begin
-- before its request is sent.
local function request(self)
  local age = clock.stopwatch(self.client.host)
  local lease, err = self.client:command(self.module .. ".acquire", arguments_of(self))
  return lease, err, age
end

---Stops renewing. Returns whether the cluster has confirmed the release. Otherwise the lease
---expires.
function lock:release() return renewal.release(self, { name = self.name, owner = self.owner }) end
lock.__close = lock.release

-- Returns true if waiting for this holder would stop its renewals. The lock would then expire while
-- the holder is still at work.
local function would_starve(self, holder)
  local own = type(holder) == "table" and granted[holder.owner]
  return own and not self.client.host.spawn and not own.ended and renewal.left_s(own) > 0
end

-- Returns nothing when the lock is free or the deadline has passed, and otherwise an error.
local function wait_until_free(self, deadline)
  local client, holder, err = self.client, {}
  local call = retry.call("query", self.module .. ".holder", { name = self.name })
  repeat
    holder, err = follow.poll(client, call, holder.tag, deadline)
    if err or holder.error then return err or retry.error(holder.error) end
    if would_starve(self, holder.result) then
      local format = "this program holds the lock %s, and cannot renew it while it waits: "
        .. "release it first, or use a host with threads, such as cqueues"
      return retry.error { code = "held", status = 409, message = format:format(self.name) }
    end
  until rawequal(holder.result, json.null) or client.host.now() >= deadline
end

local function acquire(self, deadline)
  local client = self.client
  while true do
    local lease, err, age = request(self)
    if lease and age() >= self.ttl / 2 then -- After a slow failover, this renews the lease.
      lease, err, age = request(self)
    end
    if client.closed then return nil, client.closed end

    if lease and age() < self.ttl / 2 then
      self.token = lease.token
      renewal.start(self, age, "acquire", arguments_of(self))
      granted[self.owner] = self
      return self
    end

    err = err
      or retry.error {
        code = "timeout",
        message = "acquiring the lock took more than half of its ttl",
      }
    if client.host.now() >= deadline then
      if err.code == "timeout" then self:release() end -- The lock may have been granted.
      return nil, err
    end

    if err.code == "held" then
      err = wait_until_free(self, deadline)
      if err then return nil, err end
    elseif err.status then
      return nil, err
    else
      client.log(("moonclave: still trying to acquire %s: %s"):format(self.name, tostring(err)))
    end
  end
end

-- Implements client:lock. The owner gets the random `suffix`, because the module would let two
-- programs with the same owner both hold the lock.
return function(client, name, options, suffix)
  local self = setmetatable({
    client = client,
    name = name,
    owner = (options.owner or "client") .. "/" .. suffix,
    module = options.module or "locks",
    ttl = options.ttl or 10,
    on_lost = options.on_lost,
  }, lock)
  return acquire(self, client.host.now() + (options.wait or math.huge))
end
