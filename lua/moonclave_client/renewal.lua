-- Renews a lock or a lease. In a host with threads, a thread does so. Elsewhere nothing runs beside
-- the holder, so the methods `held` and `sleep` do.
--
-- A lock is lost as soon as it is unconfirmed, because another program may take it. A lease is
-- renewed for as long as the cluster may have it. Both have the fields `client`, `kind` ("lock" or
-- "lease"), `name`, `module`, `ttl` and `on_lost`.
local clock = require "moonclave_client.clock"
local json = require "moonclave_client.json"
local retry = require "moonclave_client.retry"

local M = {}

local LATE_S = 0.1 -- a request may exceed its time limit by so much
local RENEWALS_MAX = 1000 -- the module's limit for the leases of one command
local SINGLY_S = 60 -- after this time, a client checks whether the cluster now accepts batches
-- A cluster with low limits rejects a batch with one of these codes.
local NO_BATCHES = { too_large = true, command_failed = true }
local KEY_DEMAND = "needs the header Idempotency-Key" -- in the rejection by api.require_key

---Returns the seconds for which the last renewal can still be trusted.
function M.left_s(self) return self.ttl * clock.TRUST_SHARE - self.age() end

local function finish(self)
  self.ended = true
  if self.group then self.group.wanted[self] = nil end
end

---Stops renewing and calls `on_lost`, unless the renewals have ended before. Returns the error.
function M.lose(self, why)
  local message = ("the %s %s is lost: %s"):format(self.kind, self.name, why)
  local err = retry.error { code = self.kind .. "_lost", message = message }
  if self.ended then return err end
  finish(self)
  if self.on_lost then self.on_lost(err) end
  return err
end

local function is_valid(self)
  if self.client.closed then M.lose(self, self.client.closed.message) end
  if self.kind == "lock" and M.left_s(self) <= 0 then
    M.lose(self, "its lease was not renewed in time")
  end
  return not self.ended
end

-- Returns true, and notes it, if the last attempt began longer ago than the lease and the attempt's
-- time limit last. Only this program can have caused that.
local function is_late(self, timeout_s)
  local seconds = self.tried()
  if seconds < math.max(self.ttl, timeout_s + LATE_S) then return false end
  self.late_s = seconds
  return true
end

local function lose_lease(self, why)
  local format = "%s; this program was paused or too busy to renew it for %.1f s"
  M.lose(self, self.late_s and format:format(why, self.late_s) or why)
end

-- A rejection, such as that of a token, may pass. The cluster is running, so the lease expires
-- meanwhile.
local function note_lease_failure(self, err)
  local client = self.client
  self.rejected = err.status and (self.rejected or clock.stopwatch(client.host))
  if err.code == "not_held" or self.rejected and self.rejected() >= self.ttl then
    return lose_lease(self, tostring(err))
  end
  if not self.failed then
    local format = "moonclave: still trying to renew the lease %s: %s"
    client.log(format:format(self.name, tostring(err)))
  end
  self.failed = clock.stopwatch(client.host)
end

-- Returns a list of the lease and of those that are renewed with it: they have a similar length,
-- and are half due. A lease leaves `group.wanted` when it is sent with another, and returns when
-- its holder or its thread next looks at it. So the others cannot keep an abandoned lease alive.
--
-- A lease whose single renewal is under way is included too. With slow responses that is nearly
-- always the case, and leases that are once renewed at different times would never meet again.
local function batch_of(self)
  local batch, group = { self }, self.group
  if not group or group.singly and group.singly() < SINGLY_S then return batch end
  for other in pairs(group.wanted) do
    local is_similar = other.ttl <= self.ttl * 2 and other.ttl >= self.ttl / 2
    if other ~= self and is_similar and #batch < RENEWALS_MAX then
      local is_half_due = other.age() >= other.ttl * clock.RENEW_SHARE / 2
      local is_in_batch = other.is_sent() and not other.is_sent_alone
      if is_half_due and not is_in_batch then batch[#batch + 1] = other end
    end
  end
  return batch
end

local function never() return false end

-- Sends a renewal or a release. These may be applied twice, and must work when the caller has no
-- keys left. So they have an idempotency key only if the app's `require_key` insists.
local function ask(client, name, arguments, timeout_s, done_code)
  local call, elapsed = retry.call("command", name, arguments), clock.stopwatch(client.host)
  call.once, call.done_code = "", done_code
  local reply, err = retry.ask(client, call, timeout_s)
  local is_bad = err and err.code == "bad_request"
  if not (is_bad and tostring(err.message):find(KEY_DEMAND, 1, true)) then return reply, err end
  return client:command(name, arguments, { timeout = math.max(timeout_s - elapsed(), 0.01) })
end

-- Sends the renewal of a batch. Returns the messages of the lost leases by name, or nil and an
-- error.
local function send(batch, timeout_s)
  local first, ids, lost = batch[1], {}, {}
  local elapsed = clock.stopwatch(first.client.host)
  local function is_sent() return elapsed() < timeout_s end -- nginx may end this thread meanwhile.
  for i, one in ipairs(batch) do
    is_late(one, timeout_s)
    ids[i], one.is_sent, one.tried = one.id, is_sent, elapsed
    one.is_sent_alone = not batch[2]
    if i > 1 then one.group.wanted[one] = nil end
  end
  local arguments = batch[2] and { ids = ids } or first.renewal.arguments
  local reply, err = ask(first.client, first.renewal.name, arguments, timeout_s)
  timeout_s = -math.huge
  if err then return nil, err end
  for _, one in ipairs(batch[2] and reply.lost or {}) do
    lost[json.encode(one.id, "id")] = "not_held: " .. one.message
  end
  return lost
end

-- A lease that is lost in the batch of another learns that in its own thread, so that its `on_lost`
-- runs there.
local function renew_if_due(self)
  local client, interval_s = self.client, self.ttl * clock.RENEW_SHARE
  if self.loss then lose_lease(self, self.loss) end
  if not is_valid(self) then return end
  if self.group then self.group.wanted[self] = true end
  if self.age() < interval_s or self.is_sent() then return end
  if self.rejected and self.failed() < math.min(interval_s, 1) then return end

  local batch, age = batch_of(self), clock.stopwatch(client.host)
  local timeout_s = self.kind == "lock" and math.max(M.left_s(self), 0.01)
    or math.min(math.max(self.ttl / 2, 1), client.timeout)
  local lost, err = send(batch, timeout_s)

  -- A cluster with low limits rejects batches, so the leases are renewed singly for a while.
  if err and batch[2] and NO_BATCHES[err.code] then
    self.group.singly = clock.stopwatch(client.host)
    return renew_if_due(self)
  end

  local is_held = is_valid(self)
  for _, one in ipairs(lost and batch or {}) do
    if lost[one.name] then
      is_late(one, timeout_s)
      one.loss = lost[one.name]
      one.group.wanted[one] = nil
    else
      one.age, one.rejected, one.failed, one.late_s = age, nil, nil, nil
    end
  end

  if not is_held then return end
  if self.loss then
    lose_lease(self, self.loss)
  elseif err and self.kind == "lease" then
    -- A request whose time this program has used up says nothing about the nodes.
    if not is_late(self, timeout_s) or err.status then note_lease_failure(self, err) end
  elseif err and err.status then
    M.lose(self, tostring(err))
  end
end

---Starts to renew a grant that is `age()` seconds old, with this command of the module.
function M.start(self, age, command, arguments)
  local host = self.client.host
  self.age, self.renewal = age, { name = self.module .. "." .. command, arguments = arguments }
  self.is_sent, self.tried = never, clock.stopwatch(host)

  if self.kind == "lease" then
    local groups = self.client.lease_groups
    self.group = groups[self.module] or { wanted = setmetatable({}, { __mode = "k" }) }
    groups[self.module], self.group.wanted[self] = self.group, true
  end

  self.has_thread = host.spawn ~= nil
  if not self.has_thread then return end
  host.spawn(function()
    while is_valid(self) do
      host.sleep(clock.TICK_S)
      renew_if_due(self)
    end
  end)

  -- The token function can delay a renewal without limit, so another thread watches the time.
  if self.kind == "lock" and self.on_lost then
    host.spawn(function() M.sleep(self, math.huge) end)
  end
end

---Returns true until the loss or the release. Once false, it stays false. In a host without
---threads, this also sends the renewals, so it must be called at least twice in each `ttl`.
function M.held(self)
  if not self.has_thread then renew_if_due(self) end
  return is_valid(self)
end

---Waits for so many seconds, or until `held` is false. Returns the same as `held`.
function M.sleep(self, seconds)
  local host = self.client.host
  local slept = clock.stopwatch(host)
  while M.held(self) and slept() < seconds do
    host.sleep(math.max(math.min(seconds - slept(), clock.TICK_S), 0))
  end
  return is_valid(self)
end

---Stops renewing, and sends the module's command `release`. Returns whether that has succeeded.
function M.release(self, arguments)
  finish(self)
  local name, timeout_s = self.module .. ".release", math.min(self.ttl, 5)
  local _, err = ask(self.client, name, arguments, timeout_s, "not_held")
  return not err
end

return M
