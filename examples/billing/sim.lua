-- For `moonclave sim examples/billing`: each event counts once, and no event exceeds the quota.
-- The model of a tenant has the month and the units of each event, by id.
local QUOTA = 30

-- The simulator's clocks may jump by years. A query reports the month that it has seen.
local function month_of(operation)
  if operation.name == "usage" then return operation.result and operation.result.month end
  return operation.time and os.date("!%Y-%m", operation.time // 1000 + 9 * 3600) -- in Tokyo
end

local function total(events, month)
  local sum = 0
  for _, event in pairs(events) do
    if event.month == month then sum = sum + event.units end
  end
  return sum
end

-- Returns the right result or error code, and the tenant's events afterwards.
local function execute(events, name, event, month)
  if name == "subscribe" then return events and "conflict", events or {} end
  if not events then return "not_found" end
  if name == "erase" then return nil end
  if name == "usage" then return total(events, month), events end
  local old = events[event.id]
  if name == "correct" and not old then return "not_found", events end
  if name == "record" and old then return "duplicate", events end
  if name == "record" and total(events, month) + event.units > QUOTA then
    return "over_quota", events
  end
  events[event.id] = { month = old and old.month or month, units = event.units }
  return old and old.units or "recorded", events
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
      local expected, after =
        execute(events, operation.name, operation.arguments, month_of(operation))
      local answer = operation.error and operation.error.code or operation.result
      if type(answer) == "table" then answer = answer.units end
      return operation.unknown or answer == expected, after
    end,
  },
}
