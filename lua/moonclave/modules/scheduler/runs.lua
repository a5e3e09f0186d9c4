-- The runs of a schedule, from their beginning until they have succeeded or are dismissed.
--
-- A run begins when `wake` sets its timer. From then on it keeps its *task*, which is the `command`
-- and the `arguments` that the schedule had at that time. A schedule has these fields for the run
-- whose timer is pending, as it is after a temporary error:
--
--   run_timer  the id of that timer
--   run_due    the time for which the run was due
--   run_saved  { timer, task } if `set` was called meanwhile. Version 2 of the module never clears
--              this field, so it counts only if `timer` is the schedule's `run_timer`
--
-- `state.failed_runs` maps a name to { count, first, last, failure, task }: the number of failed
-- runs since `dismiss`, the times for which the first and the last were due, and the error and the
-- task of the last. `task` is false once that run was retried. Version 2 has left it out if it was
-- the schedule's. The failed runs of a deleted schedule are listed there too, and so are
-- missed runs (missed.lua).
--
-- A task has `is_unstarted` until its run has started a workflow (workflows.lua).
--
-- The timer of a retry carries the `task`, and the time at which its schedule was `created`. If the
-- schedule had been deleted before the retry, it has `is_detached` instead.
local missed = require "moonclave.scheduler.missed"
local timers = require "moonclave.runner.timers"
local workflows = require "moonclave.scheduler.workflows"

local M = {}

local ABORTED = "the command has exceeded a limit: the node's log has the error"
local NOT_KEPT = "only the latest failed run was kept and retried: do the work of the earlier runs "
  .. "in another way, and then dismiss them"
local TOO_MANY = "more runs have failed or were missed than were kept: do the work of those that "
  .. "were not retried in another way, and then dismiss them"
local RETRIES_MAX = 100 -- of missed runs, in one command

local function copy_task(schedule)
  return { command = schedule.command, arguments = copy(schedule.arguments) }
end

-- ---- the run whose timer is pending ----

local function pending_task(schedule)
  local saved = schedule.run_saved
  local task = copy_task(saved and saved.timer == schedule.run_timer and saved.task or schedule)
  task.is_unstarted = true
  return task
end

local function clear_pending(schedule)
  schedule.run_timer, schedule.run_due, schedule.run_saved = nil, nil, nil
end

---Begins the run for the schedule's time.
function M.begin(name, schedule, ctx)
  clear_pending(schedule)
  schedule.run_timer = ctx.at(schedule.time, "run", { name = name })
  schedule.run_due = schedule.time
end

---Takes the arguments of the timer `run`. Returns the task of that run or retry, or nil if it has
---been ended.
function M.take_task(state, run, ctx)
  local schedule = state.schedules[run.name]
  if run.is_detached then return run.task end
  if not schedule then return nil end
  if run.task then
    local is_set_again = schedule.created and schedule.created ~= run.created
    return not is_set_again and run.task or nil
  end

  -- Version 2 did not cancel the timer when it deleted a schedule or changed its line.
  if schedule.run_timer ~= ctx.timer then return nil end
  local task = pending_task(schedule)
  clear_pending(schedule)
  return task
end

---Ends the pending run of a schedule, if there is one. Returns the first time that the schedule
---leaves out if it stops now, or nil if there is none.
function M.stop(schedule, ctx)
  local due = schedule.run_due
  if schedule.run_timer then ctx.cancel(schedule.run_timer) end
  clear_pending(schedule)
  return due or schedule.time <= ctx.time and schedule.time or nil
end

-- ---- failed runs ----

---Lists a failed run. `due` is in milliseconds, and `failure` is the text of its error.
function M.note_failed(state, name, due, failure, task)
  local failed = state.failed_runs[name] or { count = 0, first = due, last = due }
  failed.count, failed.first = failed.count + 1, math.min(failed.first, due)
  if due >= failed.last or failed.failure == missed.FAILURE then
    failed.last, failed.failure, failed.task = due, failure, task
  end
  state.failed_runs[name] = failed
end

---Lists the times from `first` until before `before`, which a schedule leaves out.
function M.note_missed(state, name, first, before, ctx)
  local task = copy_task(state.schedules[name])
  task.is_unstarted = true
  missed.note(state, name, task, first, before, ctx)
end

---Lists the pending run of a schedule that gets another line, and its overdue times.
function M.note_replaced(state, name, ctx)
  local schedule = state.schedules[name]
  local due = schedule.run_due
  if due then missed.note(state, name, pending_task(schedule), due, due + 1, ctx) end
  M.note_missed(state, name, schedule.time, ctx.time + 1, ctx)
end

---A command that exceeds a limit cannot record its failure. This records it later, unless the
---run's timer is still pending.
function M.note_aborted(state, name, ctx)
  local schedule = state.schedules[name]
  if not schedule.run_timer or timers.is_pending(ctx, schedule.run_timer) then return end
  M.note_failed(state, name, schedule.run_due, ABORTED, pending_task(schedule))
  clear_pending(schedule)
end

---Returns the task of a schedule's latest failed run, or false if it is not kept.
function M.failed_task(state, name)
  local task = state.failed_runs[name].task
  if task == nil then return copy_task(state.schedules[name]) end
  return task
end

local function set_retry(schedule, name, task, due, ctx)
  local retry = { name = name, task = task }
  retry.created, retry.is_detached = schedule and schedule.created, not schedule or nil
  ctx.at(due, "run", retry)
end

-- Workflows begin one at a time, because the rule `overlap` does not apply to retries.
local function retry_missed(state, name, ctx)
  local failed = state.failed_runs[name]
  for _ = 1, RETRIES_MAX do
    local task, due = missed.take(failed)
    set_retry(state.schedules[name], name, task, due, ctx)
    if not failed.gaps or workflows.module_of(task.command, ctx) then break end
  end
  if not failed.gaps then failed.failure = TOO_MANY end
  if failed.count == 0 then state.failed_runs[name] = nil end
end

---Repeats the latest failed run, or else makes up for missed runs. If every run of the schedule
---matters, the earlier failed runs must not vanish with the latest. Rejects with "conflict" if only
---those are left, or if the run's workflow is no longer kept.
function M.retry(state, name, ctx)
  local schedule, failed = state.schedules[name], state.failed_runs[name]
  local task = M.failed_task(state, name)
  if not task and failed.gaps then return retry_missed(state, name, ctx) end
  local objection = not task and (failed.failure == TOO_MANY and TOO_MANY or NOT_KEPT)
    or workflows.objection_to_retry(name, task, failed.last, ctx)
  if objection then error { code = "conflict", message = name .. ": " .. objection } end

  set_retry(schedule, name, task, failed.last, ctx)

  local all_matter = not schedule or schedule.missed == "all" or missed.must_list(schedule)
  if failed.count > 1 and (all_matter or failed.gaps) then
    failed.count, failed.task = failed.count - 1, false
    failed.failure = failed.gaps and missed.FAILURE or NOT_KEPT
  else
    state.failed_runs[name] = nil
  end
end

-- ---- before a schedule changes ----

---Saves the task of each run that still takes it from the schedule.
function M.save_tasks(state, name, ctx)
  M.note_aborted(state, name, ctx)
  local schedule, failed = state.schedules[name], state.failed_runs[name]
  if schedule.run_timer then
    schedule.run_saved = { timer = schedule.run_timer, task = pending_task(schedule) }
  end
  if failed and failed.task == nil then failed.task = copy_task(schedule) end
end

return M
