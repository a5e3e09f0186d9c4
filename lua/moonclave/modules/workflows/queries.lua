-- The module's queries. Each takes `world` (init.lua) and its arguments.
-- guide/workflows.md describes them.
local calls = require "moonclave.workflows.calls"
local children = require "moonclave.workflows.children"
local history = require "moonclave.workflows.history"
local listing = require "moonclave.workflows.listing"
local postponed = require "moonclave.workflows.postponed"
local replay = require "moonclave.workflows.replay"
local runs = require "moonclave.workflows.runs"
local sha256 = require "moonclave.sha256"
local values = require "moonclave.runner.values"

local queries = {}

local PAGE_BYTES = 2 << 20 -- a page ends after replays and results of this size

-- Returns the source lines of a workflow's steps. They come from a dry pass, so they are still
-- correct after a deploy. New code may never return, so the pass has a budget. Once a pass has
-- exceeded it, the query makes no more of them: a page may have hundreds of such workflows.
local function lines_of(world, run, steps)
  if not steps[1] or run.status ~= "running" or world.omits_lines then return {} end
  local budget = math.max(world.options.instructions_max, 1000)
  local fine, pass =
    moonclave._limited(budget, replay.run, tostring, world, run, steps, "lines")
  world.omits_lines = not fine
  return fine and pass.lines or {}
end

-- Returns the steps for which a workflow waits, and its unread signals. A step whose event has
-- arrived is marked as done in `steps`, even if the workflow is suspended.
local function waits_of(world, run, steps)
  local waits, signals = {}, {}
  if run.ended then return waits, signals end

  local lines = lines_of(world, run, steps)
  local waiting_for = history.index(steps)
  for _, event in runs.events(world.state, run.id) do
    local step = waiting_for(event)
    if step then
      history.finish(step, event)
    elseif event.signal then
      signals[#signals + 1] = event
    end
  end

  for _, step in ipairs(steps) do
    local progress, ids
    if children.is_step(step) then
      progress, ids = children.progress(world.state, run, step)
    end
    if progress or history.is_pending(step) then
      local wait, at = runs.show_step(step), lines[step.place]
      wait.progress, wait.children, wait.result = progress, ids, nil

      local call_key = (step.kind == "call" or step.calling) and calls.key(run, step)
      local call = call_key and world.state.calls[call_key]
      if at then
        wait.file, wait.line = at.short_src, at.currentline
      end
      if call then
        wait.key, wait.attempt, wait.leased, wait.failure =
          call_key, call.attempt, call.leased, call.failure
        wait.failures = call.failures > 0 and call.failures or nil
      end

      waits[#waits + 1], wait.input = wait, nil
    end
  end

  local record = postponed.of(world.state, run)
  for place, step in pairs(record and record.steps or {}) do
    local wait = copy(step)
    wait.place, wait.due = place, record.due
    waits[#waits + 1] = wait
  end

  return waits, signals
end

-- Returns a text that changes whenever a decision to retry, cancel or rerun the workflow may have
-- become outdated. The ordinary progress of a running workflow does not change it.
function queries.revision(run)
  local is_ordinary = run.status == "running" and not (run.failing_calls or run.has_returned)
  local progress = is_ordinary and "" or key(run.round) .. (not run.ended and run.steps or "")
  return sha256.hex(key(run.started, run.status, run.cancel or "") .. progress):sub(1, 8)
end

-- Unlike `get`, this replays nothing, and does not change with each step. So it is cheap to follow.
function queries.result(world, query)
  local run = runs.get(world.state, query.id)
  return run.ended and runs.show_outcome(run)
end

function queries.get(world, query)
  local run = runs.get(world.state, query.id)
  local steps = history.decode(run.steps)
  local waits, signals = waits_of(world, run, steps)
  local shown = runs.show(run, steps)
  for i, event in ipairs(signals) do
    signals[i] = { name = event.signal, value = values.decode(event.result) }
  end
  shown.waits, shown.signals, shown.revision = waits, signals, queries.revision(run)
  local total = count(world.state.children, { prefix = key(run.id) })
  shown.child_count = total > 0 and total or nil
  return shown
end

function queries.list(world, query)
  local page, bytes = {}, 0
  for id in listing.ids(world, query.status and { query.status } or runs.STATUSES, query) do
    if #page == query.limit or bytes > PAGE_BYTES then
      return { workflows = page, after = listing.after(query, page[#page]) }
    end
    local run = runs.find(world.state, id)
    local shown = run.ended and runs.show_outcome(run) or runs.show(run)
    shown.revision = queries.revision(run)
    shown.waits = waits_of(world, run, run.ended and {} or history.decode(run.steps))
    page[#page + 1], bytes =
      shown, bytes + (run.ended and #(run.result or run.error or "") or runs.size(run))
  end
  return { workflows = page }
end

function queries.counts(world)
  local counts = { calls = count(world.state.calls), queued = count(world.state.queue) }
  counts.failing = listing.failing(world.state)
  for _, status in ipairs(runs.STATUSES) do
    counts[status] = count(world.state.runs[status])
  end
  return counts
end

return queries
