-- The scheduler in the simulator. With webhooks, the clients take the place of the worker: they
-- take calls, and answer them.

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

return function(_, options)
  local taken = {}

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

  local function work(random)
    local call = table.remove(taken)
    local failure = random(3) == 1 and "status 500" or nil
    return {
      answers = { call and { key = call.key, attempt = call.attempt, failure = failure } },
      actions = { "webhook" },
      lease_ms = random(50, 1000),
    }
  end

  return {
    commands = {
      set = set,
      remove = function(random) return { name = random:key() } end,
      work = options.webhooks and work or nil,
    },
    queries = { schedules = function() return {} end },
    weights = {
      set = 3,
      work = options.webhooks and 10 or nil,
    },
    answered = function(operation)
      if operation.name == "work" and operation.result then
        taken[#taken + 1] = operation.result.calls[1]
      end
    end,
    invariants = { alive = alive },
  }
end
