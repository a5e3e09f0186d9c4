-- The workflows that `moonclave failures` lists. Besides the suspended ones, these are the *kept*
-- ones: they have failed although the app has not rejected them, and do not expire.
--
--   state.kept[id]    the time at which a kept workflow has ended
--   state.listed[id]  true for each kept or suspended workflow
--
-- Both tables are created for the first kept workflow.
local values = require "moonclave.runner.values"

local M = {}

---Returns the table whose keys are the ids of the listed workflows.
function M.items(state) return state.listed or state.runs.suspended end

---Returns true if a workflow that is ending must be kept. A child passes its error to its parent.
function M.needs_operator(run)
  if run.status ~= "failed" or run.parent or run.cancel then return false end
  local err = values.decode(run.error)
  return err.code == "call_failed" or values.is_bug(err)
end

---Lists a workflow that has ended.
function M.add(state, run)
  if not state.kept then
    state.kept, state.listed = {}, {}
    for id in pairs(state.runs.suspended) do
      state.listed[id] = true
    end
  end
  state.kept[run.id], state.listed[run.id] = run.ended, true
end

---Notes that a workflow was stored under a new status.
function M.on_add(state, run)
  if run.status == "suspended" and state.listed then state.listed[run.id] = true end
end

---Takes a workflow off the list.
function M.remove(state, run)
  if not state.kept then return end
  state.kept[run.id], state.listed[run.id] = nil, nil
end

---Corrects the tables in a deploy, because the module of release 0.5.0 does not maintain them.
function M.sweep(state)
  local kept, listed, runs = state.kept, state.listed, state.runs
  if not kept then return end
  for id in pairs(listed) do
    local run = runs.failed[id]
    if not (run and run.ended == kept[id]) then
      kept[id], listed[id] = nil, runs.suspended[id] and true
    end
  end
  for id in pairs(runs.suspended) do
    if not listed[id] then listed[id] = true end
  end
end

return M
