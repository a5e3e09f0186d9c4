-- Renews a lock or a lease. In a host with threads, a thread does so. Elsewhere nothing runs beside
-- the holder, so the methods `held` and `sleep` do.
--
-- A lock is lost as soon as it is unconfirmed, because another program may take it. A lease is
-- renewed for as long as the cluster may have it. Both have the fields `client`, `kind` ("lock" or
-- "lease"), `name`, `module`, `ttl` and `on_lost`.
local clock = require "moonclave_client.clock"
local retry = require "moonclave_client.retry"

local M = {}

---Returns the seconds for which the last renewal can still be trusted.
function M.left_s(self) return self.ttl * clock.TRUST_SHARE - self.age() end

---Stops renewing and calls `on_lost`, unless the renewals have ended before. Returns the error.
function M.lose(self, why)
  local message = ("the %s %s is lost: %s"):format(self.kind, self.name, why)
  local err = retry.error { code = self.kind .. "_lost", message = message }
  if self.ended then return err end
  self.ended = true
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

-- A rejection, such as that of a token, may pass. The cluster is running, so the lease expires
-- meanwhile.
local function note_lease_failure(self, err)
  local client = self.client
  self.rejected = err.status and (self.rejected or clock.stopwatch(client.host))
  if err.code == "not_held" or self.rejected and self.rejected() >= self.ttl then
    return M.lose(self, tostring(err))
  end
  if not self.failed then
    local format = "moonclave: still trying to renew the lease %s: %s"
    client.log(format:format(self.name, tostring(err)))
  end
  self.failed = clock.stopwatch(client.host)
end

local function renew_if_due(self)
  local client, interval_s = self.client, self.ttl * clock.RENEW_SHARE
  if not is_valid(self) or self.age() < interval_s then return end
  if self.rejected and self.failed() < math.min(interval_s, 1) then return end
  local age = clock.stopwatch(client.host)
  local timeout_s = self.kind == "lock" and math.max(M.left_s(self), 0.01)
    or math.min(math.max(self.ttl / 2, 1), client.timeout)
  local _, err = retry.ask(client, self.renewal, timeout_s)
  if not is_valid(self) then return end
  if not err then
    self.age, self.rejected, self.failed = age, nil, nil
  elseif self.kind == "lease" then
    note_lease_failure(self, err)
  elseif err.status then
    M.lose(self, tostring(err))
  end
end

---Starts to renew a grant that is `age()` seconds old, with this command of the module.
function M.start(self, age, command, arguments)
  local host = self.client.host
  self.age, self.renewal = age, retry.call("command", self.module .. "." .. command, arguments)
  self.renewal.once = "" -- A renewal may be applied twice, so it has no idempotency key.
  if not host.spawn then return end
  host.spawn(function()
    while is_valid(self) do
      host.sleep(clock.TICK_S)
      renew_if_due(self)
    end
  end)
end

---Returns true until the loss or the release. Once false, it stays false. In a host without
---threads, this also sends the renewals, so it must be called at least twice in each `ttl`.
function M.held(self)
  if not self.client.host.spawn then renew_if_due(self) end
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
---A release may be applied twice, and must work when the caller has no keys left. So it has an
---idempotency key only if the app's `require_key` insists.
function M.release(self, arguments)
  self.ended = true
  local name, timeout_s = self.module .. ".release", math.min(self.ttl, 5)
  local call = retry.call("command", name, arguments)
  call.once, call.done_code = "", "not_held"
  local _, err = retry.ask(self.client, call, timeout_s)
  if err and err.code == "bad_request" then
    _, err = self.client:command(name, arguments, { timeout = timeout_s })
  end
  return not err
end

return M
