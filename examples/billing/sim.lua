-- For `moonclave sim examples/billing`: each event counts once, and no event exceeds the quota.
-- The model of a tenant has the units of its events by id. A run stays within one month.
local QUOTA = 30

local function total(events)
  local sum = 0
  for _, units in pairs(events) do
    sum = sum + units
  end
  return sum
end

-- Returns the right result or error code, and the tenant's events afterwards.
local function execute(events, name, event)
  if name == "subscribe" then return events and "conflict", events or {} end
  if not events then return "not_found" end
  if name == "erase" then return nil end
  if name == "usage" then return total(events), events end
  local old = events[event.id]
  if name == "correct" and not old then return "not_found", events end
  if name == "record" and old then return "duplicate", events end
  if name == "record" and total(events) + event.units > QUOTA then
    return "over_quota", events
  end
  events[event.id] = event.units
  return old or "recorded", events
end

local function tenant(random) return { tenant = random:key() } end

local function event(random)
  return { tenant = random:key(), id = "e" .. random(8), units = random(10) }
end

return {
  commands = {
    subscribe = function(random)
      return { tenant = random:key(), zone = "Asia/Tokyo", quota = QUOTA, unit_cents = 3 }
    end,
    record = event,
    correct = event,
    erase = tenant,
  },
  queries = { usage = tenant },
  weights = { subscribe = 2, record = 8, correct = 2, erase = 0.5, usage = 4 },
  settings = { clients = 3 },
  modules = { flows = { http = function() return { status = 204 } end } },

  model = {
    init = function() return nil end,
    partition = function(operation)
      return operation.arguments and operation.arguments.tenant or false
    end,
    step = function(events, operation)
      local expected, after = execute(events, operation.name, operation.arguments)
      local answer = operation.error and operation.error.code or operation.result
      if type(answer) == "table" then answer = answer.units end
      return operation.unknown or answer == expected, after
    end,
  },
}
