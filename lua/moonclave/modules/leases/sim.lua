-- Leases in the simulator: no value outlives its lease, and the totals of each caller are right.
local check_fields = require "moonclave.base.names".check

---Put this setting into `sim.lua`, as in `modules = { leases = { names = { "agents/a" } } }`.
---@class leases.sim
---@field names? string[] The names that simulated clients put. Set it if your `may_put` rejects the
---  default names, such as `sim/a`.

local DEFAULT_NAMES = { "sim/a", "sim/b", "sim/c" }

local function attached(state)
  for name, entry in pairs(state.values) do
    local lease = state.leases[entry.lease]
    if not (lease and lease.names[name]) then return false, name .. " has no lease" end
  end
  for id, lease in pairs(state.leases) do
    for name in pairs(lease.names) do
      if (state.values[name] or {}).lease ~= id then
        return false, ("the lease %d lists %s, but does not own it"):format(id, name)
      end
    end
  end
  return true
end

local function counted(state)
  local surplus = {}
  for identity, totals in pairs(state.usage) do
    surplus[identity] = totals.leases
  end
  for _, leases in ipairs { state.leases, state.ended } do
    for _, lease in pairs(leases) do
      surplus[lease.identity] = (surplus[lease.identity] or 0) - 1
    end
  end
  for _, leases in pairs(surplus) do
    if leases ~= 0 then return false, "a caller's leases are miscounted" end
  end
  return true
end

return function(module, _, settings)
  check_fields(("modules.%s of sim.lua"):format(module), settings, { "names" }, 0)
  local names = settings and settings.names or DEFAULT_NAMES
  local granted = {} -- the ids that the clients have received

  local function answered(operation)
    if operation.name == "grant" and operation.result then
      granted[#granted + 1] = operation.result.id
    end
  end

  local function named(random) return { name = random:choice(names) } end

  local function recent(random) return { id = granted[#granted - random(0, 2)] or 0 } end

  local function grant(random)
    return { ttl_ms = random(500), values = { [random:choice(names)] = random:unique() } }
  end

  local function put(random)
    return { lease = recent(random).id, name = random:choice(names), value = random:unique() }
  end

  return {
    commands = {
      grant = grant,
      renew = recent,
      release = recent,
      revoke = recent,
      put = put,
      delete = named,
    },
    queries = { get = named, lease = recent, list = function() return {} end },
    weights = { grant = 4, renew = 4, put = 2 },
    answered = answered,
    invariants = { attached = attached, counted = counted },
  }
end
