-- Decides whether flows.rerun may start a failed or cancelled workflow again. Its calls then get
-- new keys, so each effect that was not compensated would happen a second time.
--
--   run.examined  the round in which effects.lua and signals.lua have seen the workflow fail or be
--                 cancelled. It is missing or outdated if an older module has ended the workflow
local children = require "moonclave.workflows.children"
local effects = require "moonclave.workflows.effects"
local history = require "moonclave.workflows.history"
local kept = require "moonclave.workflows.kept"

local M = {}

local LISTED = "`moonclave failures %s` lists %s, and a rerun would repeat its calls under new "
  .. "keys: %s. Settle that, dismiss the entry, and then use %s.rerun"
local UNEXAMINED = "the workflow %s has ended before calls without a compensation were listed, "
  .. "and a rerun would repeat %s: check what has had its effect"
local START_AGAIN = ". Then use %s.delete, and %s.start with the same id and input"

---Returns the reason why an ended workflow without a parent must not start again, or nil.
---@param world table
---@param run table
---@param find_run fun(state: table, id: string): table?
---@return string?
function M.objection(world, run, find_run)
  local state, module = world.state, world.ctx.name
  if kept.unreversed(run) then
    return LISTED:format(module, "the workflow " .. run.id, kept.unreversed(run), module)
  end
  for id in kept.descendants(state, run) do
    local child = find_run(state, id)
    -- An id may have been used before, and an older module does not update that index.
    if child and child.started >= run.started and kept.unreversed(child) then
      return LISTED:format(module, "the child " .. id, kept.unreversed(child), module)
    end
  end

  local is_examined, steps = run.examined == run.round, history.decode_folded(run.steps)
  for _, step in ipairs(steps) do
    if step.done and step.place:find "^%-" then -- flow:restart has kept this compensation.
      local text = "the workflow %s has compensated its earlier rounds, and a rerun would repeat "
        .. "only the last: use %s.delete, and %s.start with the input of the first round"
      return text:format(run.id, module, module)
    elseif children.is_step(step) and not is_examined then
      return (UNEXAMINED .. START_AGAIN):format(
        run.id,
        "the calls of its children",
        module,
        module
      )
    end
  end

  if run.unread and not (is_examined and run.signals) then
    local text = "the workflow %s has not kept its %d unread signals, so a rerun would miss them: "
      .. "prepare to send them again"
    return (text .. START_AGAIN):format(run.id, run.unread, module, module)
  end
  if is_examined then return nil end

  local found = effects.find(steps, true)
  local budget = world.options.instructions_max // 8 + 1
  local call = found[1] and effects.without_declared(world, run, found, budget)[1]
  if not call then return nil end
  return (UNEXAMINED .. START_AGAIN):format(
    run.id,
    "its call of " .. call.step.name,
    module,
    module
  )
end

return M
