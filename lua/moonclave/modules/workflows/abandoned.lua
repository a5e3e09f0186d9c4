-- Finds the calls without a compensation whose effect may outlast the compensation of the work that
-- they belong to. For example, a timeout cancels a child during its payout, and the child's debit
-- is credited. kept.lua lists such calls.
--
-- A cancel abandons a whole workflow, and flow:first or a failed flow:all abandons branches. A call
-- counts if it had begun by then, and a completed step of the abandoned work has a compensation. So
-- a timeout around a call alone does not count. The call is listed when that compensation has run,
-- which for a branch happens only if its workflow later fails or is cancelled.
--
--   run.abandoned[call's key]  a call that counts, until it is listed:
--     action                   the name of its action
--     place, outcome           the place of its step, which M.settle replaces by a text
--     owner                    the id of the workflow that has the compensation
--   group.owner                that id, for the calls of the children of an abandoned step
local calls = require "moonclave.workflows.calls"
local children = require "moonclave.workflows.children"
local compensations = require "moonclave.workflows.compensations"
local kept = require "moonclave.workflows.kept"
local values = require "moonclave.runner.values"

local M = {}

-- Returns a pattern that captures from a step's place which abandoned work has that step.
local function pattern_of_work(prefix)
  if prefix == "" then return "^" end
  return "^%+?(" .. prefix:gsub("%.", "%%.") .. "%d+%.)"
end

local function has_compensation(state, run, step)
  if step.kind == "compensation" then return compensations.is_open(step) and not step.urgent end
  local group = step.done and children.group_of(state, run, step)
  return group and next(group.held) ~= nil
end

-- Returns the id of the workflow that has a compensation for each abandoned work, if one has.
local function owners_of(state, run, steps, pattern)
  local group = run.group and state.groups[run.group]
  local owners = { [""] = group and group.owner }
  for i = 1, #steps do
    local step = steps[i]
    local kind = step.kind
    if kind == "compensation" or kind == "child" or kind == "map" then
      local work = step.place:match(pattern)
      if work and owners[work] ~= run.id and has_compensation(state, run, step) then
        owners[work] = run.id
      end
    end
  end
  return owners
end

---Returns true if a pending call is not noted yet, and may have an effect that nothing compensates.
function M.may_count(world, run, step, call_key)
  if step.compensation or run.abandoned and run.abandoned[call_key] then return false end
  return not step.name:find "^select:" and calls.has_begun(world, call_key)
end

---Notes the calls that count. `pending` lists the abandoned steps that have children, and those for
---which M.may_count was true. `prefix` is "" for a cancel, and otherwise the place of a step with
---branches and ".".
function M.note(state, run, steps, prefix, pending)
  local pattern = pattern_of_work(prefix)
  local owners = owners_of(state, run, steps, pattern)
  for _, step in ipairs(pending) do
    local owner = owners[step.place:match(pattern)]
    if owner and children.is_step(step) then
      local group = children.group_of(state, run, step)
      if group then group.owner = owner end
    elseif owner then
      run.abandoned = run.abandoned or {}
      run.abandoned[calls.key(run, step)] =
        { action = step.name, place = step.place, owner = owner }
    end
  end
end

-- Returns true if the app compensates a successful call without declaring that on the call: with
-- flow:add_compensation as the next step, or on the flow:child or flow:map of the parent.
local function is_reversed(step, by_place)
  local branch, position = step.place:match "^(.-)(%d+)$"
  local function is_compensation(other)
    return other and other.kind == "compensation" and not other.dropped
  end
  return is_compensation(by_place[branch .. tonumber(position) + 1])
    or is_compensation(by_place[compensations.OF_PARENT])
end

-- Returns the words for the outcome of a call, or nil if it need not be listed. A rejected call has
-- either had no effect, or is listed by kept.note_unreversed.
local function outcome_of(run, call_key, step, by_place)
  -- The place may be that of an earlier round, if the module of 1.0.0 has begun the current one.
  if step and step.kind == "call" and step.done and calls.key(run, step) == call_key then
    if not step.error then return not is_reversed(step, by_place) and "has succeeded" or nil end
    if values.decode(step.error).code ~= "call_failed" then return nil end
  end
  return "had begun, and its outcome is unknown"
end

---Takes the outcomes of the noted calls from the history of a workflow that ends or restarts. No
---span has such a call, because it is in a branch, or is the newest call of its action.
function M.settle(run, steps)
  if not run.abandoned then return end
  local by_place = {}
  for _, step in ipairs(steps) do
    by_place[step.place] = step
  end

  for call_key, call in pairs(run.abandoned) do
    if call.place then
      call.outcome, call.place = outcome_of(run, call_key, by_place[call.place], by_place), nil
      if not call.outcome then run.abandoned[call_key] = nil end
    end
  end
end

---Lists the settled calls of a workflow whose compensations have run. A call is passed on to its
---owner instead, if that has neither failed nor been cancelled so far. `find` is runs.find.
function M.list(state, run, find)
  if not run.abandoned then return end
  local texts = {}
  for call_key, call in pairs(run.abandoned) do
    local owner = call.owner ~= run.id and find(state, call.owner)
    if owner and not (owner.error or owner.cancel) then
      owner.abandoned = owner.abandoned or {}
      owner.abandoned[call_key] = copy(call)
    else
      texts[#texts + 1] = ("%s (key %s) %s"):format(call.action, call_key, call.outcome)
    end
  end

  run.abandoned = nil
  if texts[1] then kept.note_abandoned(state, run, texts) end
end

return M
