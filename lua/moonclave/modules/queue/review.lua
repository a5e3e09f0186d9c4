-- The queue's review function: what a deploy, a removal or a restore means for its jobs.
local calls = require "moonclave.runner.calls"
local plural = require "moonclave.runner.health".plural
local timers = require "moonclave.runner.timers"

local M = {}

local NOT_RETRIED = "the deploy does not retry %s. If this version can do the work, run `moonclave "
  .. "failures %s --retry --all` afterwards"
local OF_OPEN_JOBS = {
  remove = "%s will not run while the app lacks this module",
  restore = "%s will run, even if completed since the backup",
}

local IDS_SHOWN = 100
local RESTORE_MS_MAX = 86400000
local HOW =
  "`%s.list { id = ID }` in the REPL shows a job, and `%s.delete { id = ID }` removes it"
local BEFORE_RELEASE = {
  {
    code = "only_attempts",
    severity = "critical",
    message = "%s with attempts = 1 may have run since the backup, and would run again",
  },
  {
    code = "new_keys",
    severity = "critical",
    message = "%s from repeating or newly set timers, from those of an older module, or with a new "
      .. "id or a time in the body, may have run under another idempotency key since the backup",
  },
  {
    code = "timer_jobs",
    severity = "warning",
    message = "%s from restored timers may have run under another idempotency key since the backup",
  },
}

---Notes in a job that a timer pushes after a restore whether its key may be new. The timer may
---itself be new. If it repeats, it leaves out runs, and does their work in another. And any long
---number in the body's `text` may be a new id. If the restore has brought this version of the
---module, an older one has run the timer before, until the restore was complete.
function M.note_push(state, job, text, ctx)
  job.was_held = ctx._holds_work
  job.may_have_new_key = ctx.timer > ctx.epoch
    or timers.is_pending(ctx, ctx.timer)
    or text:find "%d%d%d%d%d%d%d%d%d%d" ~= nil
    or state.migrated and ctx.due < state.migrated + RESTORE_MS_MAX
    or nil
end

-- Returns the code of the problem that a job has before a release, or nil. Ids from before the
-- restore are below ctx.epoch, and so are those from the hold of an earlier restore.
local function problem_of(world, job)
  if job.dropped then return nil end
  local is_restored = job.id <= world.ctx.epoch
  if (is_restored or job.first_key) and calls.may_repeat_once(world, job) then
    return "only_attempts"
  end
  if not job.first_key or is_restored and (not job.was_held or job.attempt > 0) then
    return nil
  end
  return job.may_have_new_key and "new_keys" or "timer_jobs"
end

local function review_release(world)
  local name, found, problems = world.ctx.name, {}, {}
  for _, job in pairs(world.state.calls) do
    local code = problem_of(world, job)
    if code then
      found[code] = found[code] or {}
      table.insert(found[code], job.id)
    end
  end

  for _, kind in ipairs(BEFORE_RELEASE) do
    local ids, problem = found[kind.code] or {}, copy(kind)
    local shown = table.concat(ids, ", ", 1, math.min(#ids, IDS_SHOWN))
    if #ids > IDS_SHOWN then shown = ("%s and others: see `%s.list {}`"):format(shown, name) end
    problem.count = #ids
    problem.message = kind.message:format(("%s (%s)"):format(plural(#ids, "job"), shown))
    problem.detail = HOW:format(name, name)
    table.insert(problems, problem)
  end
  return problems
end

---The module's `review`, which takes a `world` of ../runner/calls.lua.
function M.run(world, occasion)
  if occasion == "release" then return review_release(world) end
  local state, ctx = world.state, world.ctx
  local dead, open = count(state.dead), count(state.calls)
  if occasion == "deploy" then
    local message = NOT_RETRIED:format(plural(dead, "dead letter"), ctx.name)
    return { { code = "dead_letters", count = dead, message = message } }
  end
  local message = OF_OPEN_JOBS[occasion]
  return message
    and { { code = "open_jobs", count = open, message = message:format(plural(open, "job")) } }
end

return M
