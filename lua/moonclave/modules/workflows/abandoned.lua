-- Finds the calls without a compensation whose effect may outlast the compensation of the work that
-- they belong to. For example, a timeout cancels a child during its payout, and the child's debit
-- is credited. kept.lua lists such calls.
--
-- A cancel abandons a whole workflow, and flow:first or a failed flow:all abandons branches. A call
-- counts if it had begun by then, and an earlier step of the abandoned work has a compensation. So
-- a timeout around a call alone does not count.
--
--   run.abandoned[call's key]    the call's action, until the workflow's compensations have run
--   group.follows_compensation   true if the group's step is abandoned after such an earlier step,
--                                which then counts for the calls of the cancelled children too
local calls = require "moonclave.workflows.calls"
local children = require "moonclave.workflows.children"
local compensations = require "moonclave.workflows.compensations"
local history = require "moonclave.workflows.history"
local kept = require "moonclave.workflows.kept"
local values = require "moonclave.runner.values"

local M = {}

-- Returns the prefix of the places in the abandoned work that has this step, or nil if it has none.
local function work_of(step, prefix)
  if prefix == "" then return prefix end
  local place = step.place:gsub("^%+", "")
  local branch = place:sub(1, #prefix) == prefix and place:match("^%d+%.", #prefix + 1)
  return branch and prefix .. branch or nil
end

local function note_step(world, run, step)
  if children.is_step(step) then
    local group = children.group_of(world.state, run, step)
    if group then group.follows_compensation = true end
  elseif step.kind == "call" and not step.compensation and not step.name:find "^select:" then
    local call_key = calls.key(run, step)
    if not calls.has_begun(world, call_key) then return end
    run.abandoned = run.abandoned or {}
    run.abandoned[call_key] = step.name
  end
end

local function has_compensation(state, run, step)
  if step.kind == "compensation" then return compensations.is_open(step) and not step.urgent end
  local group = step.done and children.is_step(step) and children.group_of(state, run, step)
  return group and next(group.held) ~= nil
end

---Notes the calls that count, before the pending steps whose places begin with `prefix` are
---dropped. The prefix is "" for a cancel, and otherwise the place of a step with branches and ".".
function M.note(world, run, steps, prefix)
  local group = run.group and world.state.groups[run.group]
  local is_compensated = { [""] = group and group.follows_compensation } -- by the work's prefix
  for _, step in ipairs(steps) do
    if has_compensation(world.state, run, step) then
      local work = work_of(step, prefix)
      if work then is_compensated[work] = true end
    elseif not (step.done or step.dropped) and is_compensated[work_of(step, prefix)] then
      note_step(world, run, step)
    end
  end
end

-- Returns true if the app has compensated a successful call without declaring that on the call:
-- with flow:add_compensation as the next step, or on the flow:child or flow:map of the parent.
local function is_reversed(step, has_run)
  local branch, position = step.place:match "^(.-)(%d+)$"
  return has_run[branch .. tonumber(position) + 1] or has_run[compensations.OF_PARENT]
end

-- Returns the words for the outcome of a call, or nil if it need not be listed. A rejected call has
-- either had no effect, or is listed by kept.note_unreversed.
local function outcome_of(step, has_run)
  if step and step.error and values.decode(step.error).code ~= "call_failed" then return nil end
  if not step or step.error then return "had begun, and its outcome is unknown" end
  return not is_reversed(step, has_run) and "has succeeded" or nil
end

---Lists the noted calls of a workflow whose compensations have run.
function M.list(world, run, steps)
  if not run.abandoned then return end
  local by_key, has_run = {}, {}
  for _, step in ipairs(history.unfold(steps)) do
    if step.kind == "call" and step.done then by_key[calls.key(run, step)] = step end
    if step.kind == "compensation" then has_run[step.place] = step.done end
  end

  for call_key, action in pairs(run.abandoned) do
    local outcome = outcome_of(by_key[call_key], has_run)
    if outcome then
      kept.note_abandoned(
        world.state,
        run,
        ("%s (key %s) %s"):format(action, call_key, outcome)
      )
    end
  end
  run.abandoned = nil
end

return M
