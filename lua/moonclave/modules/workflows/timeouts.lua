-- The timer that ends a workflow's flow:sleep, or its flow:wait with a timeout.
--
-- No such step ends while work is held after a restore or a recovery, because its signal may have
-- been lost, and because the calls that it races cannot run. It is *set aside* instead:
--
--   state.held_waits[key(due, timer)]  a workflows.timeout
--   state.release_timer                the timer of `await_release`
--
-- Both are missing if no step is set aside. Older releases of this module lack `await_release`, so
-- its timer keeps them from being deployed while they would lose those steps.
local history = require "moonclave.workflows.history"
local is_pending = require "moonclave.runner.timers".is_pending
local runs = require "moonclave.workflows.runs"

local POLL_MS = 1000
local BATCH = 100 -- One command gives this many steps their timers back.
-- The time that the other steps of a workflow get to catch up, before a step that races them ends.
local CATCH_UP_MS = 60000

---@class workflows.timeout
---@field [1] string The id of the workflow.
---@field [2] string The place of the step.
---@field timer? integer The step's own timer, once the step has been set aside.
---@field due? integer The time at which that timer was due.

local timers = {}

---@param world table
---@param timeout workflows.timeout
local function set_aside(world, timeout)
  local state, ctx = world.state, world.ctx
  ctx.exceed_limit(math.huge) -- This adds only a little for each existing step.
  if not (state.release_timer and is_pending(ctx, state.release_timer)) then
    state.release_timer = ctx.after(POLL_MS, "await_release")
  end

  timeout.timer, timeout.due = timeout.timer or ctx.timer, timeout.due or ctx.due
  state.held_waits = state.held_waits or {}
  state.held_waits[key(timeout.due, timeout.timer)] = timeout
end

---Returns true if a workflow waits for a call or children, or for an earlier timer, which may end
---the pause between two calls.
---@param steps table[]
---@param step table The step whose timer is due.
---@return boolean
local function has_other_work(steps, step)
  for _, other in ipairs(steps) do
    local is_work = other.due and other.due < step.due or not other.due and other.kind ~= "wait"
    if is_work and history.is_pending(other) then return true end
  end
  return false
end

---Handles a timer that was set aside, or is from before a restore. Returns true if its step must
---end now. Otherwise that step has ended meanwhile, or gets a later timer.
---@param world table
---@param timeout workflows.timeout
---@return boolean
local function ends_now(world, timeout)
  local run, timer = runs.find(world.state, timeout[1]), timeout.timer or world.ctx.timer
  local steps = history.decode_folded(run and not run.ended and run.steps or nil)
  for _, step in ipairs(steps) do
    if step.timer == timer and history.is_pending(step) then
      if not has_other_work(steps, step) then return true end
      step.timer = world.ctx.after(CATCH_UP_MS, "end_wait", { run.id, step.place })
      runs.save(run, steps)
    end
  end
  return false
end

---@param world table
---@param timeout workflows.timeout
function timers.end_wait(world, timeout)
  local state, ctx = world.state, world.ctx
  -- After the release, a timer must not overtake those that are still set aside.
  if ctx._holds_work or state.held_waits and not timeout.timer then
    set_aside(world, timeout)
    return
  end
  if (timeout.timer or ctx.timer <= ctx.epoch) and not ends_now(world, timeout) then return end
  runs.post(state, timeout[1], { place = timeout[2] })
  runs.notify(world, timeout[1], runs.wake_later)
end

---Gives the steps that were set aside new timers in their old order, once work is released.
---@param world table
function timers.await_release(world)
  local state, ctx = world.state, world.ctx
  if not next(state.held_waits) then
    state.held_waits, state.release_timer = nil, nil
    return
  end

  ctx.exceed_limit(math.huge)
  if not ctx._holds_work then
    for position, timeout in range(state.held_waits, { limit = BATCH }) do
      ctx.after(0, "end_wait", timeout)
      state.held_waits[position] = nil
    end
  end
  state.release_timer = ctx.after(ctx._holds_work and POLL_MS or 0, "await_release")
end

return timers
