-- A lock of the module moonclave.locks. In a host with threads, a thread renews its lease.
-- Elsewhere nothing runs beside the holder, so the methods `held` and `sleep` renew it.
local clock = require "moonclave_client.clock"
local follow = require "moonclave_client.follow"
local json = require "moonclave_client.json"
local retry = require "moonclave_client.retry"

---@class moonclave_client.lock
---@field token integer the fencing token, which is higher than that of every earlier holder
---@field owner string
local lock = {}
lock.__index = lock

local function left_s(self) return self.ttl * clock.TRUST_SHARE - self.age() end

local function lose(self, why)
  if self.ended then return end
  self.ended = true
  local message = ("the lock %s is lost: %s"):format(self.name, why)
  if self.on_lost then self.on_lost(retry.error { code = "lock_lost", message = message }) end
end

local function is_valid(self)
  if self.client.closed then lose(self, self.client.closed.message) end
  if left_s(self) <= 0 then lose(self, "its lease was not renewed in time") end
  return not self.ended
end

-- Acquires the lock, or renews it if it has a token. Returns the lease, an error, and the age of
-- the lease, which cannot begin before its request is sent.
local function request(self, timeout)
  local age = clock.stopwatch(self.client.host)
  local lease, err = self.client:command(self.module .. ".acquire", {
    name = self.name,
    owner = self.owner,
    token = self.token,
    ttl_ms = math.ceil(self.ttl * 1000),
  }, { timeout = timeout })
  return lease, err, age
end

local function renew_if_due(self)
  if not is_valid(self) or self.age() < self.ttl * clock.RENEW_SHARE then return end
  local lease, err, age = request(self, math.max(left_s(self), 0.01))
  if lease and is_valid(self) then self.age = age end
  if err and err.status then lose(self, tostring(err)) end
end

---Returns whether the lock is held. Once false, it stays false. In a host without threads, this
---also renews the lease, so it must be called at least twice in each `ttl`.
function lock:held()
  if not self.client.host.spawn then renew_if_due(self) end
  return is_valid(self)
end

---Waits for so many seconds, or until the lock is lost. Returns whether the lock is held.
function lock:sleep(seconds)
  local host = self.client.host
  local slept = clock.stopwatch(host)
  while self:held() and slept() < seconds do
    host.sleep(math.max(math.min(seconds - slept(), clock.TICK_S), 0))
  end
  return is_valid(self)
end

---Stops renewing. Returns whether the cluster has confirmed the release. Otherwise the lease
---expires.
function lock:release()
  self.ended = true
  local arguments = { name = self.name, owner = self.owner }
  local options = { timeout = math.min(self.ttl, 5) }
  return self.client:command(self.module .. ".release", arguments, options) or false
end
lock.__close = lock.release

-- Returns nothing when the lock is free or the deadline has passed, and otherwise an error.
local function wait_until_free(self, deadline)
  local client, holder, err = self.client, {}
  local call = retry.call("query", self.module .. ".holder", { name = self.name })
  repeat
    holder, err = follow.poll(client, call, holder.tag, deadline)
    if err or holder.error then return err or retry.error(holder.error) end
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
      self.token, self.age = lease.token, age
      return true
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
  local host = client.host
  local self = setmetatable({
    client = client,
    name = name,
    owner = (options.owner or "client") .. "/" .. suffix,
    module = options.module or "locks",
    ttl = options.ttl or 10,
    on_lost = options.on_lost,
  }, lock)
  local acquired, err = acquire(self, host.now() + (options.wait or math.huge))
  if not acquired then return nil, err end
  if host.spawn then
    host.spawn(function()
      while is_valid(self) do
        host.sleep(clock.TICK_S)
        renew_if_due(self)
      end
    end)
  end
  return self
end
