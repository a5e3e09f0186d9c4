-- The scheduler in the simulator.

-- Each schedule has a timer, and the indexes name only schedules that exist. Only a failed run that
-- has its own task may outlive its schedule.
local function alive(state)
  for name, schedule in pairs(state.schedules) do
    if not schedule.timer then return false, name .. " has no timer" end
  end
  for _, index in ipairs { "failing", "waiting" } do
    for name in pairs(state[index]) do
      if not state.schedules[name] then
        return false, ("%s was deleted, but is listed as %s"):format(name, index)
      end
    end
  end
  for name, failed in pairs(state.failed_runs) do
    if failed.task == nil and not state.schedules[name] then
      return false, name .. " was deleted, but its failed run has no task"
    end
  end
  return true
end

return function(_, options)
  local function set(random)
    return {
      name = random:key(),
      cron = random:choice { "* * * * * *", "*/2 * * * * *" },
      timezone = options.timezones and random:choice { "UTC", "Europe/Berlin" } or nil,
      missed = random:choice { "latest", "all", "skip" },
      command = random:choice(options.commands),
    }
  end

  return {
    commands = { set = set, delete = function(random) return { name = random:key() } end },
    queries = { list = function() return {} end },
    weights = { set = 3 },
    invariants = { alive = alive },
  }
end
