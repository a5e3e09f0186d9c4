-- Runs commands of the app, or calls webhooks, by cron lines in UTC. The option `commands` lists
-- the commands that a schedule may run. With the option `webhooks`, a schedule may have a URL,
-- which the task in api.lua calls.
local next_time = require "moonclave.scheduler.cron"

local commands, queries = {}, {}

local ATTEMPTS = 5

-- A webhook has at most one call in progress. `due` has the names of those whose call can be made
-- now, oldest first.
local function init() return { schedules = {}, due = {} } end

local TEXT = { type = "string", required = true }
local ARGUMENTS = {
  set = { name = TEXT, cron = TEXT, url = "string", command = "string", arguments = "any" },
  remove = { name = TEXT },
  called = { name = TEXT, time = { type = "integer", required = true }, failure = "string" },
}

local function refuse(message) error { code = "bad_request", message = message } end

local function is_allowed(options, command)
  for _, allowed in ipairs(options.commands or {}) do
    if allowed == command then return true end
  end
  return false
end

-- Returns why the schedule's command does not accept its arguments, or nil.
local function objection_to(schedule, ctx)
  return schedule.command and select(2, ctx.check(schedule.command, schedule.arguments))
end

local function plan(name, schedule, ctx)
  schedule.time, schedule.attempt = next_time(schedule.cron, ctx.time), 1
  schedule.timer = ctx.at(schedule.time, "wake", { name = name })
end

local function record(schedule, failure)
  schedule.failure = failure
  if not failure then schedule.calls = schedule.calls + 1 end
end

-- Removes a schedule. Returns whether there was one.
function commands.remove(state, command, ctx)
  local schedule = state.schedules[command.name]
  if not schedule then return false end
  ctx.cancel(schedule.timer)
  state.due[key(schedule.time, command.name)] = nil
  state.schedules[command.name] = nil
  return true
end

-- Adds or replaces a schedule, which has either a command with its arguments, or a url. Returns the
-- time of its next call. If the cron line stays the same, so does that time.
function commands.set(state, command, ctx)
  if (command.url == nil) == (command.command == nil) then
    refuse "a schedule has either a command or a url"
  end
  if command.command and not is_allowed(ctx.options, command.command) then
    refuse(
      ("no schedule may run %s: list it in the scheduler's option `commands`"):format(
        command.command
      )
    )
  end
  if command.url and not ctx.options.webhooks then
    refuse "a url needs the scheduler's option `webhooks`"
  end
  if command.url and not command.url:find "^https?://" then
    refuse "the url must begin with http:// or https://"
  end
  if command.url and command.arguments ~= nil then
    refuse "only a command has arguments, a url has none"
  end
  local schedule = state.schedules[command.name]
  if
    not schedule
    or schedule.cron ~= command.cron
    or (schedule.url == nil) ~= (command.url == nil)
  then
    commands.remove(state, command, ctx)
    schedule = { cron = command.cron, calls = 0 }
    plan(command.name, schedule, ctx)
    state.schedules[command.name] = schedule
  end
  schedule.url, schedule.command, schedule.arguments =
    command.url, command.command, command.arguments
  schedule.invalid = objection_to(schedule, ctx)
  return schedule.time
end

-- A schedule's timer. Its command gets a second timer, so that the schedule goes on if the command
-- exceeds a limit.
function commands.wake(state, command, ctx)
  local schedule = ctx.timer and state.schedules[command.name]
  if not schedule or schedule.timer ~= ctx.timer then
    refuse "only the timer of a schedule calls this command"
  end
  if schedule.url then
    schedule.timer, state.due[key(schedule.time, command.name)] = nil, command.name
  else
    schedule.failure = "the command has not ended"
    ctx.after(0, "run", command)
    plan(command.name, schedule, ctx)
  end
end

-- The second timer, which runs the schedule's command.
function commands.run(state, command, ctx)
  if not ctx.timer then refuse "only the timer of a schedule calls this command" end
  local schedule = state.schedules[command.name]
  if not schedule or not schedule.command then return end
  local _, err = ctx.try(schedule.command, schedule.arguments)
  record(schedule, err and tostring(err.message))
  if err then log(("the schedule %s has failed: %s"):format(command.name, schedule.failure)) end
end

-- The task reports the call of a webhook. A failed one is tried again after 1, 2, 4 and 8 seconds.
-- Returns false if the call is no longer due.
function commands.called(state, command, ctx)
  local due_key = key(command.time, command.name)
  local schedule = state.due[due_key] and state.schedules[command.name]
  if not schedule then return false end
  state.due[due_key] = nil
  record(schedule, command.failure)
  if command.failure and schedule.attempt < ATTEMPTS then
    schedule.timer = ctx.after(500 << schedule.attempt, "wake", { name = command.name })
    schedule.attempt = schedule.attempt + 1
  else
    plan(command.name, schedule, ctx)
  end
  return true
end

-- Returns the call of a webhook that has been due for longest, or false.
function queries.due(state)
  local _, name = at(state.due, 1)
  if not name then return false end
  local schedule = state.schedules[name]
  return { name = name, url = schedule.url, time = schedule.time, attempt = schedule.attempt }
end

-- All schedules, by name.
function queries.schedules(state) return state.schedules end

-- Refuses a version of the app under which a schedule could no longer run.
local function on_deploy(state, ctx)
  for _, command in ipairs(ctx.options.commands or {}) do
    if ctx.has(command) ~= "command" then
      return nil,
        ("the option `commands` of %s names %s, which is not a command"):format(
          ctx.name,
          command
        )
    end
  end
  for name, schedule in pairs(state.schedules) do
    if
      not (schedule.url and ctx.options.webhooks or is_allowed(ctx.options, schedule.command))
    then
      return nil,
        ("the options of %s no longer allow the schedule %s: remove it first"):format(
          ctx.name,
          name
        )
    end
    -- A schedule that has never been valid must not hold up a deploy.
    local objection = objection_to(schedule, ctx)
    if objection and not schedule.invalid then
      return nil, ("the schedule %s would fail: %s: remove it first"):format(name, objection)
    end
    schedule.invalid = objection
  end
end

return function(name, options)
  if
    options.commands ~= nil and type(options.commands) ~= "table"
    or not (options.commands or options.webhooks)
  then
    error(
      ('the module %s needs the option commands = { "NAME" }, or webhooks = true'):format(name),
      3
    )
  end
  return {
    version = 1,
    init = init,
    on_deploy = on_deploy,
    commands = commands,
    queries = queries,
    arguments = ARGUMENTS,
    options = { "commands", "webhooks" },
    sim = "moonclave.scheduler.sim",
    api = options.webhooks and "moonclave.scheduler.api" or nil,
    access = options.webhooks and { called = "internal", run = "internal", wake = "internal" }
      or nil,
  }
end
