-- Calls webhooks by cron lines. Timers decide what is due; the task in api.lua makes the calls.
local next_time = require "cron"

local fsm = { version = 1, commands = {}, queries = {} }

local ATTEMPTS = 5

-- A schedule has at most one call in progress. `due` has the names of those whose call can be made now, oldest first.
function fsm.init() return { schedules = {}, due = {} } end

fsm.arguments = {
  set = { name = "string", cron = "string", url = "string" },
  remove = { name = "string" },
  called = { name = "string", time = "integer", failure = "string" },
}

local function plan(name, schedule, ctx)
  schedule.time, schedule.attempt = next_time(schedule.cron, ctx.time), 1
  schedule.timer = ctx.at(schedule.time, "wake", { name = name })
end

-- Removes a schedule. Returns whether there was one.
function fsm.commands.remove(state, command, ctx)
  local schedule = state.schedules[command.name]
  if not schedule then return false end
  if schedule.timer then ctx.cancel(schedule.timer) end
  state.due[key(schedule.time, command.name)] = nil
  state.schedules[command.name] = nil
  return true
end

-- Adds or replaces a schedule. Returns the time of its first call.
function fsm.commands.set(state, command, ctx)
  if not (command.name and command.cron and (command.url or ""):find "^https?://") then
    return nil, { code = "bad_request", message = "give a name, a cron line and an http or https url" }
  end
  fsm.commands.remove(state, command, ctx)
  local schedule = { cron = command.cron, url = command.url, calls = 0 }
  plan(command.name, schedule, ctx)
  state.schedules[command.name] = schedule
  return schedule.time
end

-- A schedule's timer runs this command.
function fsm.commands.wake(state, command, ctx)
  if not ctx.due then return nil, { code = "bad_request", message = "only a timer calls this command" } end
  local schedule = state.schedules[command.name]
  schedule.timer, state.due[key(schedule.time, command.name)] = nil, command.name
end

-- The task reports a call. A failed one is tried again after 1, 2, 4 and 8 seconds. Returns false if the call is no
-- longer due.
function fsm.commands.called(state, command, ctx)
  local due_key = key(command.time or 0, command.name or "")
  local schedule = state.due[due_key] and state.schedules[command.name]
  if not schedule then return false end
  state.due[due_key], schedule.failure = nil, command.failure
  if command.failure and schedule.attempt < ATTEMPTS then
    schedule.timer = ctx.after(500 << schedule.attempt, "wake", { name = command.name })
    schedule.attempt = schedule.attempt + 1
  else
    if not command.failure then schedule.calls = schedule.calls + 1 end
    plan(command.name, schedule, ctx)
  end
  return true
end

-- Returns the call that has been due for longest, or false.
function fsm.queries.due(state)
  local _, name = at(state.due, 1)
  if not name then return false end
  local schedule = state.schedules[name]
  return { name = name, url = schedule.url, time = schedule.time, attempt = schedule.attempt }
end

function fsm.queries.schedules(state) return state.schedules end

return fsm
