-- Lists the compensations that never run although their work was given up: a branch has completed
-- a step, and has then lost its flow:first or failed, and the workflow has still succeeded. They
-- are not run instead, because the workflow's code may rely on the step.
--
-- A child that is done, or a round whose compensations flow:restart keeps, may still be compensated
-- later. It is therefore listed only when its compensations are discarded.
--
--   run.given_up[place]  true for each such compensation that is still kept
--   group.is_given_up    the group's step, or that of an ancestor, is in such a branch
local children = require "moonclave.workflows.children"
local compensations = require "moonclave.workflows.compensations"
local history = require "moonclave.workflows.history"
local kept = require "moonclave.workflows.kept"
local values = require "moonclave.runner.values"

local M = {}

local TEXT = "%s (%s) has succeeded in a branch that was given up, and its compensation %s has "
  .. "not run"

---Lists a workflow for some of its open compensations. A call with an unknown outcome is left to
---kept.note_unreversed.
---@param state table
---@param run table
---@param open table[]
local function list(state, run, open)
  local texts = {}
  for _, step in ipairs(open) do
    local undone = step.place:find "%+" and values.decode(step.input) or {}
    local name = step.place == compensations.OF_PARENT and run.name
      or (step.label or ""):match "%+[^:]*:(.*)"
      or "add_compensation"
    local where = undone.key and "key " .. undone.key or "step " .. step.place:match "[%d.]+$"
    texts[#texts + 1] = not undone.outcome_unknown and TEXT:format(name, where, step.name)
      or nil
  end
  if texts[1] then kept.note_effects(state, run, texts) end
end

---@param state table
---@param run table
---@param step table A flow:child or flow:map.
local function give_up_children(state, run, step)
  local group = children.group_of(state, run, step)
  if group then group.is_given_up = true end
end

---Call this when a workflow is done or restarts. `fate` is what happens to its open compensations.
---@param state table
---@param run table
---@param steps table[]
---@param fate "discarded"|"held"|"carried"
function M.settle(state, run, steps, fate)
  local decided, open, earlier = {}, {}, run.given_up
  for _, step in ipairs(steps) do
    if step.decided then decided[step.place] = step end
    local is_given_up = earlier and earlier[step.place]
      or next(decided) and history.is_given_up(step.place:match "^%+?(.*)", decided)
    if is_given_up and compensations.is_open(step) then open[#open + 1] = step end
    if is_given_up and children.is_step(step) then give_up_children(state, run, step) end
  end

  if earlier then run.given_up = nil end
  if fate == "discarded" then list(state, run, open) end
  for _, step in ipairs(fate ~= "discarded" and open or {}) do
    run.given_up = run.given_up or {}
    run.given_up[fate == "held" and step.place or compensations.carried_place(run, step)] = true
  end
end

---Call this when a group releases a held child. Returns the number of steps that it has read.
---@param state table
---@param group table
---@param run table
---@return integer
function M.release(state, group, run)
  if not (group.is_given_up or run.given_up) then return 0 end
  local open = {}
  for _, step in ipairs(history.decode(run.steps)) do
    if children.is_step(step) then
      if group.is_given_up then give_up_children(state, run, step) end
    elseif group.is_given_up or run.given_up[step.place] then
      open[#open + 1] = step
    end
  end
  run.given_up = nil
  list(state, run, open)
  return run.length
end

return M
