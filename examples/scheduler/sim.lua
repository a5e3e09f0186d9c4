-- For `moonclave sim examples/scheduler`. The clients play the task: they report the calls that they found due.
local call = { name = "a", time = 0 }

return {
  commands = {
    set = function(random)
      return { name = random:key(), cron = random:choice { "* * * * * *", "*/2 * * * * *" }, url = "http://hook/" }
    end,
    remove = function(random) return { name = random:key() } end,
    called = function(random)
      return { name = call.name, time = call.time, failure = random(3) == 1 and "status 500" or nil }
    end,
  },
  queries = { due = function() return {} end, schedules = function() return {} end },
  weights = { set = 3, remove = 1, called = 10, due = 15, schedules = 1 },
  settings = { clients = 4 },
  answered = function(operation) call = operation.name == "due" and operation.result or call end,

  invariants = {
    -- Each schedule either waits for its timer, or is due once.
    alive = function(state)
      local due = {}
      for _, name in pairs(state.due) do
        if due[name] or not state.schedules[name] then return false, name .. " has a call too many" end
        due[name] = true
      end
      for name, schedule in pairs(state.schedules) do
        if (not due[name]) == (not schedule.timer) then return false, name .. " must be either due or waiting" end
      end
      return true
    end,
  },
}
