-- Workflows that wait because a step, a compensation or on_end has met a temporary error.
--
--   state.postponed[key(run.postponed_at, id)]  a workflow that waits; the table may be missing:
--     steps[place]  the `kind`, `name` and `failure` of each postponed step
--     count, due    the number of temporary errors in a row, and the time of the next try
--
-- A postponed step is not recorded, so a later pass finds it new, and tries it again. In a branch
-- it stops only that branch. A pass that delivers an event does not try such steps, so that the
-- event decides a race as if they were still waiting.
--
-- During a wake-up, `world.postponed` has the `old` record and the `steps` for the next one. It has
-- `has_event` if an event was delivered, and `has_tried` if a step was tried in vain.
local runner = require "moonclave.runner.calls"
local values = require "moonclave.runner.values"

local M = {}

local NONE = {}

local function position_of(run) return key(run.postponed_at, run.id) end

---Returns the record of a workflow that waits after a temporary error, or nil.
function M.of(state, run)
  return run.postponed_at and (state.postponed or NONE)[position_of(run)]
end

---Deletes the record of a workflow, if it has one.
function M.forget(state, run)
  if not run.postponed_at then return end
  if state.postponed then state.postponed[position_of(run)] = nil end
  run.postponed_at = nil
end

-- ---- during a wake-up ----

---Begins the wake-up of a workflow.
function M.begin(world, run) world.postponed = { old = M.of(world.state, run), steps = {} } end

local function pass_on(err) return err end

local function results_of(returned, ...)
  if returned then return ... end
  if returned == false then error((...), 0) end
  local message, code = ...
  return nil, { code = code, message = message, status = 503 }
end

---Returns the results of ctx._attempt for a command or query. If the code needs an index that is
---not ready or a locked table, returns nil and a temporary error.
function M.call(ctx, kind, name, arguments)
  return results_of(moonclave._deferrable(ctx._attempt, pass_on, kind, name, arguments))
end

---Notes that a step has met the temporary error `err`, and that the workflow must try again.
function M.note(world, step, err)
  local failure = values.cut(values.text_of(err))
  world.postponed.has_tried = true
  world.postponed.steps[step.place] = { kind = step.kind, name = step.name, failure = failure }
end

---Returns true, and lets the step go on waiting, if the new step of a branch must not be tried in
---this pass.
function M.hold(world, step)
  local new = world.postponed
  local held = new.has_event and new.old and new.old.steps[step.place]
  if held then new.steps[step.place] = copy(held) end
  return held and true
end

---Stops waiting for the steps whose places begin with `prefix`.
function M.drop(world, prefix)
  local steps = world.postponed.steps
  for place in pairs(steps) do
    if place:sub(1, #prefix) == prefix then steps[place] = nil end
  end
end

local function waits_for_old_step(new)
  for place in pairs(new.steps) do
    if new.old.steps[place] then return true end
  end
  return false
end

---Ends the wake-up of a workflow, which has not been suspended by it. Returns the milliseconds
---after which the workflow must try again, or nil if no step waits for that.
function M.settle(world, run, is_rolled_back)
  local state, time, new = world.state, world.ctx.time, world.postponed
  if run.ended or not next(new.steps) then return M.forget(state, run) end

  -- A workflow that has got past its steps begins a new wait, with the shortest pause.
  if not (new.old and (is_rolled_back or waits_for_old_step(new))) then
    M.forget(state, run)
    state.postponed, run.postponed_at = state.postponed or {}, time
    state.postponed[position_of(run)] = { count = 0, due = time, steps = {} }
  end

  local record = M.of(state, run)
  if not is_rolled_back then record.steps = {} end
  for place, step in pairs(new.steps) do
    record.steps[place] = step
  end

  if new.has_tried and record.due <= time then
    record.count = record.count + 1
    record.due = time + runner.postponed_pause_ms(record.count)
  end
  return math.max(record.due - time, 0)
end

return M
