-- The scheduler's health function: schedules that fail or are late. It reads the indexes
-- in the state (init.lua), so that it need not walk over all schedules.
--
-- A schedule can also be late because all timers are. The node reports that itself.
local health = require "moonclave.runner.health"
local times = require "moonclave.scheduler.times"

local LATE_MS = 60000
local EXAMINED_MAX = 200 -- of each index; further entries count without being examined

-- Returns the first few names in an index for which `counts(name, value)` is true, and the
-- number of all such names. That number may be too high if the index is large.
local function select_from(index, counts)
  local names, total = {}, count(index)
  for name, value in range(index, { limit = EXAMINED_MAX }) do
    if not counts(name, value) then
      total = total - 1
    elseif #names < health.IDS_SHOWN then
      names[#names + 1] = name
    end
  end
  return names, names[1] and total or 0
end

-- A run counts as failed until its command has ended, because a command that exceeds a limit cannot
-- record its own failure. Such a run is reported only after LATE_MS.
local function is_failing(state, name, ctx)
  local since_ms = state.failing[name]
  return since_ms and (not state.schedules[name].run_timer or ctx.time - since_ms >= LATE_MS)
end

local function failing(state, ctx)
  local names, total = select_from(
    state.failing,
    function(name) return is_failing(state, name, ctx) end
  )
  local message = "the last run of a schedule has failed, or has not ended, as in a full state: "
    .. "`moonclave failures` or %s.get shows why. Correct the cause, and retry a run that "
    .. "has failed"
  return {
    code = "schedule_failed",
    count = total,
    message = message:format(ctx.name),
    detail = names[1] and health.detail(names, total, state.schedules[names[1]].failure),
  }
end

local function failed_earlier(state, ctx)
  local names, total = select_from(
    state.failed_runs,
    function(name) return not is_failing(state, name, ctx) end
  )
  local message = "earlier runs of a schedule have failed or were missed: `moonclave failures %s` "
    .. "shows them. Correct the cause and retry them, or dismiss them"
  return {
    code = "runs_failed",
    count = total,
    message = message:format(ctx.name),
    detail = names[1] and health.detail(names, total, state.failed_runs[names[1]].failure),
  }
end

local function late(state, ctx)
  local names, total = select_from(
    state.waiting,
    function(_, since_ms) return ctx.time - since_ms >= LATE_MS end
  )

  local first = names[1] and state.schedules[names[1]]
  local reason = first
    and ("%s late, waiting for %s"):format(
      health.duration(ctx.time - first.time),
      first.workflow.id
    )

  return {
    code = "schedule_late",
    count = total,
    message = "a schedule is late, because it waits for its earlier runs: correct what its "
      .. "workflow waits for, cancel the workflow to give up that run, or give the schedule "
      .. "another `overlap` or `missed`",
    detail = first and health.detail(names, total, reason),
  }
end

local function unfit(state, ctx)
  local names, total = select_from(state.unfit or {}, function() return true end)
  local message = "a schedule cannot run since a rollback: deploy a version that can run it, or "
    .. "call %s.delete"
  return {
    code = "schedule_unfit",
    count = total,
    message = message:format(ctx.name),
    detail = names[1] and health.detail(names, total, state.unfit[names[1]]),
  }
end

local function ambiguous(state, ctx)
  local names, total = select_from(state.ambiguous or {}, function() return true end)
  local reason = names[1] and times.ambiguity_of(state.schedules[names[1]].cron)
  local message = "a schedule may run at the wrong times, because its cron line seems to be "
    .. "written for another scheduler, which reads it differently: correct it with %s.set"
  return {
    code = "schedule_ambiguous",
    count = total,
    message = message:format(ctx.name),
    detail = reason and health.detail(names, total, reason),
  }
end

-- The node reports a problem if it has newer rules for one of these zones.
local function zones_in_use(state)
  local names = {}
  for name in pairs(state.zones) do
    names[#names + 1] = name
  end
  return names[1] and { timezones = names }
end

return function(state, ctx)
  return {
    failing(state, ctx),
    failed_earlier(state, ctx),
    late(state, ctx),
    unfit(state, ctx),
    ambiguous(state, ctx),
    zones_in_use(state),
  }
end
