-- The scheduler in the simulator. With webhooks, the clients also send the requests of unreliable
-- workers (../sim/workers).
local workers = require "moonclave.sim.workers"

-- Each schedule either waits for its timer, or has one call.
local function alive(state)
  for call_key, call in pairs(state.calls) do
    if not call.dropped and (state.schedules[call.id] or {}).call ~= call_key then
      return false, call.id .. " has a call too many"
    end
  end
  for name, schedule in pairs(state.schedules) do
    if (not state.calls[schedule.call or ""]) == not schedule.timer then
      return false, name .. " must be either due or waiting"
    end
  end
  return true
end

return function(name, options, _, files)
  local function set(random)
    return {
      name = random:key(),
      cron = random:choice { "* * * * * *", "*/2 * * * * *" },
      timezone = options.timezones and random:choice { "UTC", "Europe/Berlin" } or nil,
      missed = random:choice { "latest", "all", "skip" },
      url = options.webhooks and "http://hook/" or nil,
      command = not options.webhooks and random:choice(options.commands) or nil,
    }
  end

  local part = {
    commands = { set = set, remove = function(random) return { name = random:key() } end },
    queries = { schedules = function() return {} end },
    weights = { set = 3 },
    invariants = { alive = alive },
  }
  if not options.webhooks then return part end
  return workers.add(part, name, { webhook = function() return true end }, files)
end
