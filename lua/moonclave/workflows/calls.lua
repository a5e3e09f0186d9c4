-- Calls of external actions: their queues, limits, leases and retries.
--
--   state.calls[key]                  a call: queued (`ticket`), `leased`, or waiting for a retry
--   state.lanes[key(action, group)]   counts the calls that share limits; deleted if there are none
--   state.queue[lane .. key(ticket)]  the keys of the queued calls, oldest first
--   state.ready[key(action, ticket)]  the lanes from which a worker may take a call now
--
-- Ticket numbers only increase. A lane gets a new ticket after each call that is taken from it, so
-- groups are served round-robin. `world` has the module's state, ctx and options (init.lua).
local options = require "moonclave.workflows.options"
local sha256 = require "moonclave.sha256"
local values = require "moonclave.workflows.values"

local M = {}

local PAUSE_MS_MAX = 60000
local BATCH_BYTES = 1 << 20 -- a worker gets no further call after inputs of this size

-- ---- lanes ----

---Returns a new ticket number, which is higher than all earlier ones.
function M.next_ticket(state)
  local ticket = state.tickets + 1
  state.tickets = ticket
  return ticket
end

---Marks a lane as ready if it has a queued call and its limits allow another call. Call this after
---each change to the lane.
function M.review(world, name, lane)
  local state, action, ticket = world.state, lane.action, lane.ticket
  local limits, queued, leased, recent =
    options.of_action(world.options, action), lane.queued, lane.leased, lane.recent
  local is_ready = queued > 0
    and leased < limits.concurrency
    and recent < (limits.rate or math.huge)
  if is_ready and not ticket then
    ticket = M.next_ticket(state)
    state.ready[key(action, ticket)], lane.ticket = name, ticket
  elseif ticket and not is_ready then
    state.ready[key(action, ticket)], lane.ticket = nil, nil
  end
  if queued + leased + recent == 0 then state.lanes[name] = nil end
end

---Decrements one of a lane's counters: "queued", "leased", or "recent" (the calls that count
---towards the rate limit).
function M.count_down(world, name, field)
  local lane = world.state.lanes[name]
  lane[field] = lane[field] - 1
  M.review(world, name, lane)
end

local function enqueue(world, call_key, call)
  local state, name = world.state, call.lane
  local lane = state.lanes[name]
  if not lane then
    lane = { action = unkey(name), queued = 0, leased = 0, recent = 0 }
    state.lanes[name] = lane
  end
  call.ticket, lane.queued = M.next_ticket(state), lane.queued + 1
  state.queue[name .. key(call.ticket)] = call_key
  if not lane.ticket then M.review(world, name, lane) end
end

-- ---- for workflows ----

---Returns the `origin` of a new workflow: 16 bytes that identify its work. `input` is JSON text.
---It depends only on the request, so a start that is repeated after a restore has the same origin.
function M.origin(world, id, name, input)
  return sha256.digest(key(world.ctx.name, id, name) .. (input or "")):sub(1, 16)
end

---Returns the key of a step's call. The key stays the same if the call is repeated after a backup
---was restored. The workflow may then call another action at the same place, so the action's name
---is part of the key. The call's input is not, because it may contain a time or a new id.
function M.key(run, step)
  return sha256.hex(key(run.origin, run.round, step.place, step.name)):sub(1, 32)
end

---Queues the call of a step. `input` is JSON text, and `given` has the options of the call.
function M.add(world, run, step, input, given)
  local call_key = M.key(run, step)
  -- A worker may still hold this call for an earlier workflow with the same origin.
  if world.state.calls[call_key] then M.finish(world, call_key, {}) end
  local call = {
    id = run.id,
    place = step.place,
    lane = key(step.name, given.group or ""),
    input = input,
    attempt = 0,
    tries = given.tries,
    lease_ms = given.lease_ms,
    retry_ms = given.retry_ms,
  }
  enqueue(world, call_key, call)
  world.state.calls[call_key] = call
end

---Returns true if a worker has ever taken the call. A call that no longer exists was answered.
function M.has_begun(world, call_key)
  local call = world.state.calls[call_key]
  return not call or call.attempt > 0
end

---Abandons a call. If a worker holds it, the call counts towards its limits until that attempt
---ends, but keeps none of its workflow's data.
function M.drop(world, call_key)
  local call = world.state.calls[call_key]
  if not call then return end
  call.dropped, call.id, call.input, call.failure = true, nil, nil, nil
  if call.leased then return end
  world.state.calls[call_key] = nil
  world.ctx.cancel(call.timer)
  if not call.ticket then return end
  world.state.queue[call.lane .. key(call.ticket)] = nil
  M.count_down(world, call.lane, "queued")
end

---Ends the pause before a call's next attempt, if there is one.
function M.end_pause(world, call_key)
  local call = world.state.calls[call_key]
  if not call or call.leased or call.ticket then return end
  world.ctx.cancel(call.timer)
  call.timer = nil
  enqueue(world, call_key, call)
end

-- ---- for workers ----

---Returns the key in state.ready of the action's next lane, and the lane's name, or nil.
function M.first_ready(state, action) return range(state.ready, { prefix = key(action) })() end

-- Leases a call, and returns the lease's length: the configured length, capped at `lease_ms_max`.
local function lease(world, call_key, call, limits, lease_ms_max)
  local lease_ms = call.lease_ms or limits.lease_ms
  if lease_ms_max and lease_ms_max < lease_ms then lease_ms = lease_ms_max end
  call.leased, call.timer = true, world.ctx.after(lease_ms, "end_lease", call_key)
  return lease_ms
end

---Renews the lease of a call.
function M.renew(world, call_key, lease_ms_max)
  local call = world.state.calls[call_key]
  world.ctx.cancel(call.timer)
  lease(
    world,
    call_key,
    call,
    options.of_action(world.options, (unkey(call.lane))),
    lease_ms_max
  )
end

-- Leases the action's next call. Returns the call as a worker receives it and the size of its
-- input, or nil.
local function take_one(world, action, lease_ms_max)
  local state = world.state
  local position, name = M.first_ready(state, action)
  if not name then return nil end
  local lane, queued, call_key = state.lanes[name], range(state.queue, { prefix = name })()
  local call, limits = state.calls[call_key], options.of_action(world.options, action)
  local attempt, input = call.attempt + 1, call.input
  state.ready[position], state.queue[queued], lane.ticket, call.ticket = nil, nil, nil, nil
  lane.queued, lane.leased, call.attempt = lane.queued - 1, lane.leased + 1, attempt
  if limits.rate then
    lane.recent = lane.recent + 1
    world.ctx.after(limits.per_ms, "end_period", name)
  end
  M.review(world, name, lane)
  return {
    key = call_key,
    attempt = attempt,
    action = action,
    id = call.id,
    input = values.decode(input),
    lease_ms = lease(world, call_key, call, limits, lease_ms_max),
  },
    #(input or "")
end

---Leases up to `limit` calls, round-robin across the actions. Returns the calls, and whether more
---may be ready.
function M.take(world, actions, limit, lease_ms_max)
  local taken, bytes, turns = {}, 0, copy(actions)
  -- Start at a random action, so that a small limit does not always favour the first.
  local turn = world.ctx.random(math.max(#turns, 1))
  while turns[1] and #taken < limit and bytes < BATCH_BYTES do
    turn = turn % #turns + 1
    local call, size = take_one(world, turns[turn], lease_ms_max)
    if call then
      taken[#taken + 1], bytes = call, bytes + size
    else
      table.remove(turns, turn)
      turn = turn - 1
    end
  end
  return taken, turns[1] ~= nil
end

---Ends the attempt of a leased call. `outcome` has `result` or `error` as JSON text, or `failure`,
---which says why the attempt has failed. If that ends the call and its workflow waits for it,
---returns the event for the workflow.
function M.finish(world, call_key, outcome)
  local call, ctx, failure = world.state.calls[call_key], world.ctx, outcome.failure
  ctx.cancel(call.timer)
  M.count_down(world, call.lane, "leased")
  if failure and not call.dropped then
    local action = unkey(call.lane)
    local limits = options.of_action(world.options, action)
    failure = values.cut(failure)
    if call.attempt < (call.tries or limits.tries) then
      local first_ms = call.retry_ms or limits.retry_ms
      local pause_ms =
        math.min(first_ms << math.min(call.attempt - 1, 15), math.max(first_ms, PAUSE_MS_MAX))
      call.leased, call.failure = nil, failure
      call.timer = ctx.after(pause_ms + ctx.random(0, pause_ms // 4), "end_pause", call_key)
      return nil
    end
    outcome = {
      error = values.encode {
        code = "call_failed",
        message = ("the last of %d attempts of %s failed: %s"):format(
          call.attempt,
          action,
          failure
        ),
      },
    }
  end
  world.state.calls[call_key] = nil
  return not call.dropped
      and { place = call.place, result = outcome.result, error = outcome.error }
    or nil
end

return M
