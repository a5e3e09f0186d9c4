-- Takes workflows out of `moonclave failures` after a deploy that gives all of their listed calls
-- the option `compensation = false`. A replay of each history shows what the new code declares, so
-- a workflow stays listed for the calls of its finished children and of its earlier rounds.
local calls = require "moonclave.workflows.calls"
local effects = require "moonclave.workflows.effects"
local history = require "moonclave.workflows.history"
local kept = require "moonclave.workflows.kept"
local runs = require "moonclave.workflows.runs"

local M = {}

-- One timer looks at this many workflows, or replays this many bytes of them.
local BATCH, BATCH_BYTES = 100, 16 << 10

---Returns the number of calls in the summary that effects.lua puts before a long list.
---@param text string
---@return integer
local function total_of(text)
  local total = 0
  for number in (text:match "^calls: [^(]*" or ""):gmatch "(%d+) of " do
    total = total + tonumber(number)
  end
  return total
end

---Returns true if the workflow is listed only for calls that the app declares harmless.
---@param world table
---@param run table
---@param text string The result of kept.unreversed.
---@return boolean
local function is_declared(world, run, text)
  if text:find "its compensation" or text:find(kept.LATE, 1, true) then return false end
  local is_harmless, budget = {}, world.options.instructions_max // 8 + 1
  for _, step in ipairs(effects.replay_declarations(world, run, budget)) do
    if step.is_harmless then is_harmless[calls.key(run, step)] = true end
  end
  for call_key in text:gmatch "%(key (%x+)%)" do
    if not is_harmless[call_key] then return false end
  end
  if not kept.is_cut(text) then return true end

  -- The text lacks some keys, so the history must account for the whole of its summary. That counts
  -- no rejected calls.
  if not run.has_no_rejection then return false end
  local found = effects.find(history.decode(run.steps), true)
  for _, call in ipairs(found) do
    if not is_harmless[calls.key(run, call.step)] then return false end
  end
  return #found == total_of(text) and not run.unread and run.status ~= "done"
end

---@param world table
---@param run table
local function unlist(world, run)
  run.overtaken, run.unreversed, run.has_no_rejection = kept.given_up_bug(run), nil, nil
  if run.overtaken or kept.has_failed_unexpectedly(run) then return end
  kept.remove(world.state, run)
  runs.expire(world, run, run.ended)
end

---Has a timer look at the kept workflows whose ids come `after` this one. It is one that every
---version of the module has, because a timer without a command would stop a rollback.
---@param world table
---@param after string
function M.schedule(world, after) world.ctx.after(0, "suspend_unfit", { kept_after = after }) end

---Call this in that timer.
---@param world table
---@param after string
function M.clear(world, after)
  local seen, bytes = 0, 0
  for id in range(world.state.kept, { after = after, limit = BATCH }) do
    local run = runs.find(world.state, id)
    local text = run.ended and run.steps and kept.unreversed(run)
    seen, bytes = seen + 1, bytes + runs.size(run)
    if text and is_declared(world, run, text) then unlist(world, run) end
    if seen == BATCH or bytes > BATCH_BYTES then
      M.schedule(world, id)
      return
    end
  end
end

return M
