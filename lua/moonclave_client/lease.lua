-- A lease of the module moonclave.leases. renewal.lua keeps it, and describes `held` and `sleep`.
local clock = require "moonclave_client.clock"
local json = require "moonclave_client.json"
local renewal = require "moonclave_client.renewal"
local retry = require "moonclave_client.retry"

---@class moonclave_client.lease
---@field id integer
local lease = { kind = "lease", held = renewal.held, sleep = renewal.sleep }
lease.__index = lease

---Returns true if the lease is held and cannot have expired. It can become true again.
function lease:confirmed() return self:held() and renewal.left_s(self) > 0 end

local function change(self, verb, name, value)
  if not self:held() then return nil, renewal.lose(self, "it has ended") end
  local arguments = { lease = self.id, name = name, value = value }
  local _, err = self.client:command(self.module .. "." .. verb, arguments)
  if not err then return true end
  return nil, err.code == "not_held" and renewal.lose(self, tostring(err)) or err
end

---Sets a value that ends with the lease. Returns true, or nil and an error: "lease_lost" if the
---lease has ended, and "held" if another caller has the name.
function lease:put(name, value) return change(self, "put", name, value) end

---Deletes a value of the lease. Returns true, or nil and an error such as "lease_lost".
function lease:delete(name) return change(self, "delete", name) end

---Stops renewing. Returns whether the cluster has confirmed the release. Otherwise the lease
---expires.
function lease:release() return renewal.release(self, { id = self.id }) end
lease.__close = lease.release

-- Implements client:lease.
return function(client, options)
  local module, ttl = options.module or "leases", options.ttl or 10
  local arguments = { ttl_ms = math.ceil(ttl * 1000), values = options.values }
  local call = retry.call("command", module .. ".grant", arguments)
  call.needs_key, call.urgent_s = true, ttl
  local age = clock.stopwatch(client.host)
  local granted, err = retry.ask(client, call, client.timeout)
  if err then return nil, err end
  local self = setmetatable({
    client = client,
    id = granted.id,
    name = json.encode(granted.id, "id"), -- Before Lua 5.3, tostring rounds large integers.
    module = module,
    ttl = ttl,
    on_lost = options.on_lost,
  }, lease)
  renewal.start(self, age, "renew", { id = self.id })
  return self
end
