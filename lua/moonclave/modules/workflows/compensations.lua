-- The compensations in a history, which flow:add_compensation registers and runs.lua executes. A
-- compensation is a step of the kind "compensation". It runs an action if it has `options`, and
-- otherwise a command.
local history = require "moonclave.workflows.history"
local values = require "moonclave.runner.values"

local M = {}

---Returns true if the step is a compensation that has neither finished nor been skipped.
function M.is_open(step)
  return step.kind == "compensation" and not step.done and not step.dropped
end

---Returns true for an open compensation or call whose action no worker has ever served. Its name
---may be mistyped, and since it has had no effect, a new version of the app may correct the name.
function M.is_unserved(state, step)
  local is_action = step.kind == "call" or step.kind == "compensation" and step.options ~= nil
  return is_action and not step.done and not step.dropped and not state.served[step.name]
end

---Returns true if M.is_unserved holds for one of the steps.
function M.has_unserved(state, steps)
  for _, step in ipairs(steps) do
    if M.is_unserved(state, step) then return true end
  end
  return false
end

---Returns the open compensations in `steps`, as the first steps of the workflow's next round.
function M.carry(run, steps)
  local carried = {}
  for _, step in ipairs(steps) do
    if M.is_open(step) then
      local kept = copy(step)
      if not history.is_detached(step) then
        kept.place = ("-%d:%s"):format(run.round, step.place)
        kept.label = step.label and ("-%d:%s"):format(run.round, step.label)
      end
      carried[#carried + 1] = kept
    end
  end
  return carried
end

---Returns the reason why the app would reject the command of a compensation, or nil.
function M.objection_to(world, step)
  if step.options then return nil end
  local accepted, why = world.ctx.check(step.name, values.decode(step.input))
  if not accepted then
    return ("step %s, %s, would fail: %s"):format(step.place, history.title(step), why)
  end
end

---Returns the reason why the app would reject one of the open compensations in `steps`, or nil.
function M.objection(world, steps)
  for _, step in ipairs(steps) do
    local why = M.is_open(step) and M.objection_to(world, step)
    if why then return why end
  end
end

return M
