-- Runs commands of the app, or starts workflows, by cron lines. The option `commands` lists the
-- commands that a schedule may run. With the option `timezones`, a schedule may have a time zone.
local failures = require "moonclave.failures"
local health = require "moonclave.scheduler.health"
local review = require "moonclave.scheduler.review"
local timers = require "moonclave.runner.timers"
local times = require "moonclave.scheduler.times"
local workflows = require "moonclave.scheduler.workflows"

local commands, queries = {}, {}

local NOT_ENDED = "the command has not ended"
local ABORTED = "the command has exceeded a limit: the node's log has the error"
local NOT_KEPT = "only the latest failed run was kept and retried: do the work of the earlier runs "
  .. "in another way, and then dismiss them"
local RESTARTS = "a retry starts the workflow again with new idempotency keys, "
  .. "so it repeats even the effects that were not compensated"
local EXCESS_PERCENT = 5
local PAUSE_MIN_MS, PAUSE_MAX_MS = 1000, 60000

-- The app passes this module as an option. If this file had its name in quotes, every app with a
-- scheduler would be deployed with the rules of all zones.
local TIMEZONES_OPTION = ("timezones = require %q"):format [[moonclave.timezones]]

-- Two indexes let a health check find schedules in trouble without a walk over all. `failing` and
-- `waiting` map a name to the time since which its runs have failed, or have waited for an earlier
-- run. `failed_runs` maps a name to { count, first, last, failure }: the number of failed runs
-- since `dismiss`, the times for which the first and the last were due, and the last error. Its
-- `task` has the `command` and the `arguments` of the last if the schedule may have changed since,
-- and is false once that run was retried.
-- `zones` counts the schedules in each time zone. `unfit` exists only after a rollback, and maps a
-- name to the reason why the app cannot run that schedule.
local function init()
  return { schedules = {}, failing = {}, waiting = {}, failed_runs = {}, zones = {} }
end

local BY_NAME = { arguments = { name = "bytes" } }
local DECLARE = {
  set = {
    arguments = {
      name = "bytes",
      cron = "string",
      timezone = "string?",
      command = "string",
      arguments = "any?",
      missed = { type = "string?", one_of = { "latest", "all", "skip" } },
      overlap = { type = "string?", one_of = { "wait", "allow", "replace" } },
    },
  },
  delete = BY_NAME,
  dismiss = BY_NAME,
  get = BY_NAME,
  list = {
    arguments = {
      after = "bytes?",
      limit = { type = "integer", default = 50, min = 1, max = 500 },
    },
  },
  check = { access = "internal" },
  run = { access = "internal" },
  wake = { access = "internal" },
}

local function reject(message) error { code = "bad_request", message = message } end

local function is_allowed(options, command)
  for _, allowed in ipairs(options.commands) do
    if allowed == command then return true end
  end
  return false
end

-- Returns why the schedule's command does not accept its arguments, or nil.
local function objection_to(name, schedule, ctx)
  local arguments = schedule.arguments
  if workflows.module_of(schedule.command, ctx) then
    local objection = workflows.objection_to(arguments)
    if objection then return objection end
    arguments = workflows.arguments_of(name, schedule, ctx.time)
  end
  local is_accepted, err = pcall(ctx.check, schedule.command, arguments)
  if not is_accepted and type(err) ~= "table" then error(err, 0) end
  return not is_accepted and err.message or nil
end

-- Returns why the app cannot use this time zone, or nil.
local function objection_to_zone(zone, ctx)
  if not zone then return nil end
  if not ctx.options.timezones then
    return "a timezone needs the scheduler's option " .. TIMEZONES_OPTION
  end
  local _, err = ctx.options.timezones.check(zone)
  return err and err.message
end

local function unfit_reason(state, name) return state.unfit and state.unfit[name] end

local function set_timer(name, schedule, ctx)
  schedule.timer = ctx.at(schedule.time, "wake", { name = name })
end

local function record(state, name, failure, ctx)
  local schedule = state.schedules[name]
  schedule.failure = failure
  state.failing[name] = failure and (state.failing[name] or ctx.time)
  if not failure then schedule.runs = schedule.runs + 1 end
end

-- `task` has the run's command and arguments, unless they are those of the schedule.
local function note_failed_run(state, name, due, failure, task)
  local failed = state.failed_runs[name] or { count = 0, first = due, last = due }
  failed.count, failed.first = failed.count + 1, math.min(failed.first, due)
  if due >= failed.last then
    failed.last, failed.failure, failed.task = due, failure, task
  end
  state.failed_runs[name] = failed
end

local function task_of(state, name)
  local task = state.failed_runs[name].task or state.schedules[name]
  return { command = task.command, arguments = task.arguments }
end

-- A command that exceeds a limit cannot record its failure. This records it later, unless the
-- run's timer is still pending.
local function note_aborted_run(state, name, ctx)
  local schedule = state.schedules[name]
  if not schedule.run_timer or timers.is_pending(ctx, schedule.run_timer) then return end
  note_failed_run(state, name, schedule.run_due, ABORTED)
  schedule.run_timer, schedule.run_due = nil, nil
end

-- Notes that a schedule leaves out its times from `first` until before its next time.
local function note_skipped(name, schedule, first)
  schedule.skipped = { from = first, before = schedule.time }
  log(
    ("warning: the schedule %s skips its times from %s until before %s"):format(
      name,
      os.date("!%FT%TZ", first // 1000),
      os.date("!%FT%TZ", schedule.time // 1000)
    )
  )
end

local function find(state, name)
  return state.schedules[name]
    or error { code = "not_found", message = "there is no schedule " .. name }
end

local function count_zone(state, zone, change)
  if not zone then return end
  local total = (state.zones[zone] or 0) + change
  state.zones[zone] = total > 0 and total or nil
end

local function remove(state, name, ctx)
  ctx.cancel(find(state, name).timer)
  note_aborted_run(state, name, ctx)
  count_zone(state, state.schedules[name].timezone, -1)
  state.schedules[name], state.failing[name], state.waiting[name] = nil, nil, nil
  if state.unfit then state.unfit[name] = nil end
end

-- Deletes a schedule. A workflow that it has started continues.
function commands.delete(state, command, ctx)
  remove(state, command.name, ctx)
  state.failed_runs[command.name] = nil
  return true
end

-- Forgets the failed runs of a schedule, so that `moonclave health` no longer reports them.
function commands.dismiss(state, command, ctx)
  local schedule = find(state, command.name)
  note_aborted_run(state, command.name, ctx)
  state.failed_runs[command.name] = nil
  if not schedule.run_timer then state.failing[command.name] = nil end
  return true
end

-- Stores and returns a new schedule with the line and the zone of `command`. It takes over the
-- workflow that an older schedule of that name has begun.
local function replace(state, command, ctx)
  local name = command.name
  local old = state.schedules[name] or {}
  local schedule = {
    cron = command.cron,
    timezone = command.timezone,
    runs = 0,
    workflow = copy(old.workflow),
  }
  times.set_after(schedule, ctx.time, ctx)
  if old.time and old.time <= ctx.time then note_skipped(name, schedule, old.time) end
  set_timer(name, schedule, ctx)
  if old.time then remove(state, name, ctx) end
  state.schedules[name] = schedule
  count_zone(state, schedule.timezone, 1)
  return schedule
end

-- Adds or replaces a schedule, which runs a command with its arguments. Returns the
-- time of its next run. If the cron line and the time zone stay the same, so does that time.
function commands.set(state, command, ctx)
  if not is_allowed(ctx.options, command.command) then
    reject(
      ("no schedule may run %s: list it in the scheduler's option `commands`"):format(
        command.command
      )
    )
  end
  local starts_workflow = workflows.module_of(command.command, ctx)
  if command.overlap and not starts_workflow then
    reject "only a schedule that starts a workflow has `overlap`: other runs never overlap"
  end
  if command.overlap == "replace" and command.missed == "all" then
    reject 'with overlap = "replace", missed runs would cancel each other: leave out missed = "all"'
  end
  local objection = objection_to_zone(command.timezone, ctx)
    or objection_to(command.name, command, ctx)
  if objection then reject(objection) end
  local schedule, name = state.schedules[command.name], command.name
  if schedule then note_aborted_run(state, name, ctx) end
  local failed = state.failed_runs[name]
  if failed and failed.task == nil then failed.task = copy(task_of(state, name)) end
  if not schedule or schedule.cron ~= command.cron or schedule.timezone ~= command.timezone then
    schedule = replace(state, command, ctx)
  end
  schedule.command, schedule.arguments = command.command, command.arguments
  schedule.missed, schedule.overlap = command.missed, command.overlap
  if state.unfit then state.unfit[name] = nil end
  return schedule.time
end

-- If the timer of the last run is being retried, because the state is full or an index is not
-- ready, returns the milliseconds until the schedule should look again.
local function pause_for_retry_ms(schedule, ctx)
  if not schedule.run_timer or not timers.is_pending(ctx, schedule.run_timer) then
    return nil
  end
  return math.min(math.max(ctx.time - schedule.time, PAUSE_MIN_MS), PAUSE_MAX_MS)
end

-- Applies the rules `overlap` and `missed` to a schedule whose timer has run. Returns true if the
-- schedule runs now, and otherwise sets another timer.
local function runs_now(state, name, schedule, ctx)
  local pause_ms, first = workflows.pause_ms(schedule, ctx), schedule.time
  schedule.waiting, state.waiting[name] = pause_ms and true, pause_ms and first
  pause_ms = pause_ms or pause_for_retry_ms(schedule, ctx)
  if pause_ms then
    schedule.timer = ctx.after(pause_ms, "wake", { name = name })
    return false
  end
  local is_due = times.catch_up(schedule, ctx)
  if schedule.time > first then note_skipped(name, schedule, first) end
  if not is_due then set_timer(name, schedule, ctx) end
  return is_due
end

-- A schedule's timer. Its command gets a second timer, so that the schedule continues if the
-- command exceeds a limit.
function commands.wake(state, command, ctx)
  local schedule = ctx.timer and state.schedules[command.name]
  if not schedule or schedule.timer ~= ctx.timer then
    reject "only the timer of a schedule calls this command"
  end
  -- Without its zone a schedule has no next time, so it waits for on_deploy to set its timer.
  if unfit_reason(state, command.name) and objection_to_zone(schedule.timezone, ctx) then
    return
  end
  -- The command may free space, so it must also run in a full state. If it needs space instead, its
  -- timer waits, and no further runs pile up behind it.
  if schedule.failure ~= NOT_ENDED then ctx.exceed_limit(EXCESS_PERCENT) end
  if not runs_now(state, command.name, schedule, ctx) then return end
  note_aborted_run(state, command.name, ctx)
  record(state, command.name, NOT_ENDED, ctx)
  schedule.run_timer, schedule.run_due = ctx.at(schedule.time, "run", command), schedule.time
  times.advance(schedule, ctx)
  set_timer(command.name, schedule, ctx)
end

-- The second timer, which runs the schedule's command. Its ctx.due is the time of the run.
-- The repetition of a failed run has that run's `task`.
function commands.run(state, command, ctx)
  if not ctx.timer then reject "only the timer of a schedule calls this command" end
  local schedule = state.schedules[command.name]
  if not schedule then return end
  if schedule.run_timer == ctx.timer then
    schedule.run_timer, schedule.run_due = nil, nil
  end
  local task = command.task or schedule
  local _, err
  if unfit_reason(state, command.name) then
    err = { message = unfit_reason(state, command.name) }
  elseif not workflows.module_of(task.command, ctx) then
    _, err = ctx._attempt("command", task.command, task.arguments)
  elseif command.task then
    _, err = workflows.retry(command.name, task, ctx)
  else
    _, err = workflows.start(command.name, schedule, ctx)
  end
  if not state.schedules[command.name] then return end -- The command has deleted its schedule.
  if err then timers.wait_if_temporary(err) end
  if err and err.code then failures.report(ctx, "schedule", command.name, err) end
  local failure = err and not ctx.is_expected(err) and failures.describe_bug(err) or nil
  if not (command.task and schedule.run_timer) then
    record(state, command.name, failure, ctx)
  end
  if not failure then return end
  note_failed_run(state, command.name, ctx.due, failure, command.task)
  log(("the schedule %s has failed: %s"):format(command.name, failure))
end

-- The timer that follows the workflow of a run. No client waits for that workflow, so its failure
-- counts as a failed run.
function commands.check(state, run, ctx)
  if not ctx.timer then reject "only the timer of a schedule calls this command" end
  -- The workflow's module may be dormant, and the workflow can still fail when it returns.
  if unfit_reason(state, run.name) then return ctx.after(PAUSE_MAX_MS, "check", run) end
  local failure = state.schedules[run.name] and workflows.check(run, ctx)
  if failure then note_failed_run(state, run.name, run.due, failure) end
end

-- The module's `failures`. A schedule keeps only its latest failed run, which a retry repeats.
local failed_runs = {
  items = function(state) return state.failed_runs end,
  dismiss = function(state, name, ctx) commands.dismiss(state, { name = name }, ctx) end,
}

function failed_runs.describe(state, name, ctx)
  local failed, task = state.failed_runs[name], task_of(state, name)
  local due = failed.task == false and failed.first or failed.last
  return {
    arguments = task,
    error = failed.failure,
    count = failed.count,
    due = due,
    warning = workflows.module_of(task.command, ctx) and RESTARTS,
  }
end

-- If every run of the schedule matters, the earlier failed runs must not vanish with the latest.
function failed_runs.retry(state, name, ctx)
  local failed = state.failed_runs[name]
  if failed.task == false then
    error { code = "conflict", message = name .. ": " .. NOT_KEPT }
  end
  ctx.at(failed.last, "run", { name = name, task = task_of(state, name) })
  if failed.count > 1 and state.schedules[name].missed == "all" then
    failed.count, failed.task, failed.failure = failed.count - 1, false, NOT_KEPT
  else
    state.failed_runs[name] = nil
  end
end

-- Returns a schedule as clients see it.
local function show(state, name, ctx)
  local schedule, failed = find(state, name), copy(state.failed_runs[name])
  if failed then failed.task = nil end
  if failed and failures.are_hidden(ctx) then failed.failure = failures.HIDDEN end
  return {
    name = name,
    cron = schedule.cron,
    timezone = schedule.timezone,
    command = schedule.command,
    arguments = schedule.arguments,
    missed = schedule.missed,
    overlap = schedule.overlap,
    due = schedule.time,
    runs = schedule.runs,
    failure = schedule.failure and failures.are_hidden(ctx) and failures.HIDDEN
      or schedule.failure,
    failed_runs = failed,
    skipped = schedule.skipped,
    waiting = schedule.waiting,
    workflow = schedule.workflow and schedule.workflow.id,
  }
end

-- Returns a schedule, with the time at which its next run is `due`.
function queries.get(state, query, ctx) return show(state, query.name, ctx) end

-- Returns a page of `schedules`, sorted by name. The answer's `after` leads to the next page.
function queries.list(state, query, ctx)
  local page = moonclave.array {}
  for name in range(state.schedules, { after = query.after }) do
    if #page == query.limit then return { schedules = page, after = page[#page].name } end
    page[#page + 1] = show(state, name, ctx)
  end
  return { schedules = page }
end

-- Rejects a version of the app under which a schedule could no longer run, unless it is a rollback.
-- Moves the schedules whose zones have new rules.
local function on_deploy(state, ctx)
  for _, command in ipairs(ctx.options.commands) do
    if ctx.has(command) ~= "command" then
      reject(
        ("the option `commands` of %s names %s, which is not a command"):format(
          ctx.name,
          command
        )
      )
    end
  end
  local unfit = {}
  for name, schedule in pairs(state.schedules) do
    local was_unfit, unusable =
      unfit_reason(state, name), objection_to_zone(schedule.timezone, ctx)
    local is_overdue = was_unfit and schedule.time <= ctx.time
    if not unusable and (times.follow_rules(schedule, ctx) or is_overdue) then
      ctx.cancel(schedule.timer)
      set_timer(name, schedule, ctx)
    end
    if is_allowed(ctx.options, schedule.command) then
      unfit[name] = unusable or objection_to(name, schedule, ctx)
    else
      unfit[name] = ("the option `commands` of %s lacks %s"):format(ctx.name, schedule.command)
    end
    if unfit[name] and not (was_unfit or ctx.is_rollback) then
      reject(("the schedule %s would fail: %s: delete it first"):format(name, unfit[name]))
    end
  end
  state.unfit = next(unfit) and unfit
end

return function(name, options)
  if type(options.commands) ~= "table" then
    error(('the module %s needs the option commands = { "NAME" }'):format(name), 3)
  end
  if options.timezones ~= nil and type(options.timezones) ~= "table" then
    error(("the module %s needs its option in the form %s"):format(name, TIMEZONES_OPTION), 3)
  end
  return {
    kind = "scheduler",
    version = 2, -- Version 2 adds only the optional field `replaced` (workflows.lua).
    init = init,
    rollback = { [2] = function(state) return state end },
    health = health,
    review = review,
    failures = failed_runs,
    on_deploy = on_deploy,
    commands = commands,
    queries = queries,
    declare = DECLARE,
    options = { "commands", "timezones" },
    sim = "moonclave.modules.scheduler.sim",
  }
end
