-- The signals that a workflow has not read when it ends. One is *late* if the last wait for its
-- name has timed out: its sender was told that it has arrived, so kept.lua lists the workflow. That
-- is decided at the end, because until then the workflow may wait again.
--
--   run.unread           the number of unread signals of an ended workflow
--   run.signals          their events, if flows.rerun can start the workflow again
--   run.timed_out[name]  true if the last wait for that name has timed out in an earlier round
local history = require "moonclave.workflows.history"
local kept = require "moonclave.workflows.kept"

local M = {}

local BYTES_MAX, BYTES_PER_SIGNAL = 1 << 20, 32 -- for run.signals
local NAMES_MAX = 100 -- for run.timed_out, beyond those of the last round

---@param step table
---@return boolean
local function has_timed_out(step)
  return step.done and (step.kind == "sleep" or step.kind == "wait" and not step.result)
    or false
end

---Returns true if a dropped wait has lost a race against a branch that has waited for a time.
---@param step table
---@param has_timer table<string, boolean> By the place of a step, ".", and the number of a branch.
---@param decided table<string, integer>
---@return boolean
local function has_lost_to_timer(step, has_timer, decided)
  for _, place in ipairs(history.enclosing(step)) do
    if decided[place] and has_timer[place .. "." .. decided[place]] then return true end
  end
  return false
end

---Returns the set of the names whose last wait has timed out.
---@param steps table[]
---@param earlier table<string, boolean>? That set for the earlier rounds.
---@return table<string, boolean>
local function timed_out(steps, earlier)
  local names, waits, has_timer, decided = earlier and copy(earlier) or {}, {}, {}, {}
  for _, step in ipairs(history.unfold(steps, "wait")) do
    if step.kind == "wait" then waits[#waits + 1] = step end
    if step.decided then decided[step.place] = step.decided end
    if step.due and has_timed_out(step) then
      for dot in step.place:gmatch "%.%d+()%.%d+" do
        has_timer[step.place:sub(1, dot - 1)] = true
      end
    end
  end

  for _, step in ipairs(waits) do
    local is_over = has_timed_out(step)
      or step.dropped and has_lost_to_timer(step, has_timer, decided)
    names[step.name] = is_over or nil
  end
  return names
end

---Notes the waits that have timed out in a round that ends with flow:restart.
---@param run table
---@param steps table[]
function M.carry(run, steps)
  local earlier = run.timed_out
  local names = timed_out(steps, earlier and count(earlier) <= NAMES_MAX and earlier or nil)
  if earlier or next(names) then run.timed_out = next(names) and names or nil end
end

---Deletes the events of a workflow that ends. Lists it for late signals, and keeps the unread ones
---for a retry.
---@param state table
---@param run table
---@param steps table[]
function M.settle(state, run, steps)
  local unread, bytes = {}, 0
  for position, event in range(state.events, { prefix = key(run.id) }) do
    if event.signal then
      unread[#unread + 1] = { signal = event.signal, result = event.result }
      bytes = bytes + BYTES_PER_SIGNAL + #event.signal + #event.result
    end
    state.events[position] = nil
  end

  if unread[1] then
    local is_late = timed_out(steps, run.timed_out)
    for _, event in ipairs(unread) do
      if is_late[event.signal] then kept.note_late_signal(state, run, event.signal) end
      is_late[event.signal] = nil
    end
    run.unread = (run.unread or 0) + #unread
  end

  local may_retry = unread[1] and run.status ~= "done" and not run.parent and bytes <= BYTES_MAX
  if may_retry or run.signals or run.timed_out then
    run.signals, run.timed_out = may_retry and unread or nil, nil
  end
end

return M
