-- The workflows that `moonclave failures` lists: the suspended ones, those that are retrying a
-- call after a bug, and the *kept* ones, which have failed although the app has not rejected them,
-- and do not expire. A workflow is also listed, and kept when it ends, if other background work,
-- such as a timeout, its parent or a schedule, has given up work that had met a bug, or a call of
-- an action that no worker has ever served. A workflow that a rejected call has ended is kept if
-- that call may have had an effect, and declares no compensation.
--
--   state.kept[id]     the time at which a kept workflow has ended
--   state.listed[id]   true for each listed workflow
--   run.retries_bug    true from a bug in an attempt until the workflow has no failing call
--   run.overtaken      the text of the first bug whose work was given up, until it is dismissed
--   run.is_unattended  true while a cancel from a timer or from a step of a workflow is under way
--
-- Both tables are created when the first workflow is listed.
local values = require "moonclave.runner.values"

local M = {}

---Returns the table whose keys are the ids of the listed workflows.
function M.items(state) return state.listed or state.runs.suspended end

-- Returns true if a rejection is that of a call which may have had its effect, and which declares
-- no compensation.
local function leaves_effect(steps, err)
  for _, step in ipairs(err.outcome_unknown and err.code ~= "call_failed" and steps or {}) do
    local own = step.kind == "call" and not step.compensation and values.decode(step.error)
    if own and own.outcome_unknown and own.code == err.code then return true end
  end
  return false
end

---Returns true if a workflow that is ending must be kept. A child passes its error to its parent,
---which does not know whether the child has left an effect.
function M.needs_operator(ctx, run, steps)
  if run.overtaken then return true end
  if run.status ~= "failed" or run.cancel then return false end
  local err = values.decode(run.error)
  if leaves_effect(steps, err) then return not ctx.is_expected(err) end
  if run.parent then return false end
  return err.code == "call_failed"
    or err.raised_by == "flow:child"
    or err.raised_by == "flow:map"
end

---Returns true if a workflow is suspended, or is retrying a call after a bug.
function M.is_stuck(run)
  return run.status == "suspended" or run.failing_calls and run.retries_bug
end

---Returns true if a workflow is being cancelled, and a bug that its running call still reports must
---be listed.
function M.lists_late_bugs(run) return run.cancel and (run.parent or run.is_unattended) end

local function is_listed(run) return M.is_stuck(run) or run.overtaken ~= nil end

---Returns true if an ended workflow is kept.
function M.has(state, run) return state.kept and state.kept[run.id] end

local function list(state, id)
  if not state.kept then
    state.kept, state.listed = {}, {}
  end
  if not state.listed[id] then state.listed[id] = true end
end

---Lists a workflow that has ended.
function M.add(state, run)
  list(state, run.id)
  state.kept[run.id] = run.ended
end

---Updates the list after a change of a workflow's status, or of its failing calls.
function M.update(state, run)
  if is_listed(run) then return list(state, run.id) end
  if state.kept and not state.kept[run.id] then state.listed[run.id] = nil end
end

---Keeps a workflow listed for a bug, although the work that has met the bug is being given up.
function M.note_overtaken(state, run, text)
  run.overtaken = run.overtaken or values.cut(text)
  list(state, run.id)
end

---Takes a workflow off the list.
function M.remove(state, run)
  if not state.kept then return end
  state.kept[run.id], state.listed[run.id] = nil, nil
end

return M
