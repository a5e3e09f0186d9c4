-- The scheduler in the simulator. With webhooks, the clients take the place of the task: they
-- report the calls that they found due.

-- Each schedule either waits for its timer, or is due once.
local function alive(state)
  local due = {}
  for _, name in pairs(state.due) do
    if due[name] or not state.schedules[name] then
      return false, name .. " has a call too many"
    end
    due[name] = true
  end
  for name, schedule in pairs(state.schedules) do
    if (not due[name]) == not schedule.timer then
      return false, name .. " must be either due or waiting"
    end
  end
  return true
end

return function(_, options)
  local call = { name = "a", time = 0 }

  local function set(random)
    return {
      name = random:key(),
      cron = random:choice { "* * * * * *", "*/2 * * * * *" },
      url = options.webhooks and "http://hook/" or nil,
      command = not options.webhooks and random:choice(options.commands) or nil,
    }
  end

  local function called(random)
    return {
      name = call.name,
      time = call.time,
      failure = random(3) == 1 and "status 500" or nil,
    }
  end

  return {
    commands = {
      set = set,
      remove = function(random) return { name = random:key() } end,
      called = called,
    },
    queries = { due = function() return {} end, schedules = function() return {} end },
    weights = {
      set = 3,
      called = options.webhooks and 10 or 0,
      due = options.webhooks and 15 or 0,
    },
    answered = function(operation) call = operation.name == "due" and operation.result or call end,
    invariants = { alive = alive },
  }
end
