-- The calls of outside work: their queues, limits, leases and retries.
--
--   state.calls[key]                  a call: queued (`ticket`), `leased`, or in a pause (`timer`)
--   state.lanes[key(action, group)]   counts the calls that share limits; deleted if there are none
--   state.queue[lane .. key(ticket)]  the keys of the queued calls, oldest first
--   state.ready[key(action, leased, ticket)]     the lanes from which a worker may take a call now
--   state.retrying[key(action, failed_at, key)]  the keys of the open calls that have failed
--   state.renewed[key(action, began, key)]       the keys of the calls whose attempt was renewed
--   state.waiting[what][key]          the ids of the calls whose attempt waits for a "process" to
--                                     run in, or for "space" to store its outcome
--   state.served[action]              the time at which a worker last took a call of the action
--   state.salt                        16 random hexadecimal digits, which the module includes in
--                                     its keys. Data from queue version 1 or workflows 2 has none
--
-- The lane with the fewest leased calls is served first, so a group whose calls are slow does not
-- collect the slots of the others. Ticket numbers only increase, and a lane gets a new ticket with
-- each new `position` in state.ready, so lanes with equally many are served round-robin.
--
-- A call's `attempt` numbers all its attempts. Its `failures` counts only the attempts that were at
-- fault, and the option `attempts` limits those. An attempt is not at fault if its worker releases
-- it, or if its lease expires for a reason that lies in the cluster (M.end_lease). Nor is it at
-- fault if its worker answers with `waits`, as it does for a SELECT. `postponed` counts those
-- attempts since the last failure.
--
-- An *only attempt* (M.is_once) is not repeated if it may have begun. Its expired lease is always a
-- failure, and workers release it only if they have not begun it.
--
-- `world` has the module's `state` and `ctx`, the `options` for options.of_action, and optionally
-- `decode`, which turns a call's stored input into the input for a worker. If it has
-- `on_failing`, then on_failing(state, call, is_failing) is called when a call enters or leaves
-- state.retrying. If it has `on_late_success`, then on_late_success(world, key, token) gets the
-- successes of calls that have ended, and returns true if it accepts one. If it has `on_bug`, then
-- on_bug(state, call) follows each attempt that has reported a bug and is not the last. If it has
-- `on_dropped_bug`, then on_dropped_bug(state, call, failure) follows a bug of a dropped call.
--
-- If a call has a `first_key`, workers get that key in place of the one under which it was added.
-- place_of(state, key) must then return the key under which such a call is stored.
--
-- A function that ends a call returns its *ending*, unless the call was dropped. That is a table
-- with the `call`, which is no longer in the state, and one of `result` and `error` (JSON text; no
-- result is nil) and `failure` (why the last permitted attempt has failed). A failure `is_bug` if
-- its `status` does not mean "try again", or if it is final, which no outage is.
local claims = require "moonclave.runner.claims"
local failures = require "moonclave.failures"
local options = require "moonclave.runner.options"
local sha256 = require "moonclave.sha256"
local values = require "moonclave.runner.values"

local M = {}

-- A pause doubles until it is a minute, or PAUSE_GROWTH_MAX times the first pause if that is more.
local PAUSE_MS_MAX, PAUSE_GROWTH_MAX = 60000, 120
-- The first pause after a temporary error, whatever the call's retry_ms.
local POSTPONED_PAUSE_MS = 1000
local RETRY_AFTER_MS_MAX = 3600000
local SILENCE_MS = 60000 -- how long an only attempt waits for a silent worker on the leader
local BATCH_BYTES = 1 << 20 -- a worker gets no further call after inputs of this size
-- A call whose attempts are lost or released this often is reported as failing, although it was not
-- at fault. It may kill its node, or take longer than the time between two deploys.
local LOSSES_REPORTED = 5
-- A restore puts ctx.epoch about 2^32 or more above all earlier tokens. The dry run of a deploy
-- also raises it, by far less than this limit, and must accept the outcomes that it replays.
local RESTORE_JUMP_MIN = 1 << 30
local IDS_SHOWN = 3
-- The summary must fit into the steps of a health function. It makes at most SEARCHES_MAX searches
-- for actions with old calls, and describes at most ACTIONS_MAX of them.
local SEARCHES_MAX, ACTIONS_MAX = 300, 15

---Adds the runner's tables to a module's first state, and returns that state.
function M.init(state)
  state.calls, state.lanes, state.queue, state.ready = {}, {}, {}, {}
  state.retrying, state.renewed, state.served, state.tickets = {}, {}, {}, 0
  state.waiting = { process = {}, space = {} }
  -- Other services see the salt. The hash keeps them from computing the entry's other numbers.
  state.salt = sha256.hex(key(math.random(math.mininteger, math.maxinteger))):sub(1, 16)
  return state
end

---Returns the name of a call's action.
function M.action_of(call) return (unkey(call.lane)) end

-- Returns an option of a call, or else that of its action.
local function option(world, call, name)
  return call[name] or options.of_action(world.options, M.action_of(call))[name]
end

---Returns true if a call has `attempts = 1`, and so its effect must not be repeated. A SELECT has
---no effect, and an owner may give a single attempt to a call that `is_repeatable`.
function M.is_once(world, call)
  return option(world, call, "attempts") == 1
    and not call.is_repeatable
    and not M.action_of(call):find "^select:"
end

-- ---- lanes ----

---Returns a new ticket number, which is higher than all earlier ones.
function M.next_ticket(state)
  local ticket = state.tickets + 1
  state.tickets = ticket
  return ticket
end

-- Returns how many calls may be taken from a lane now.
local function available(world, lane)
  local queued = lane.queued
  if queued == 0 then return 0 end
  local limits = options.of_action(world.options, lane.action)
  local by_rate = limits.rate and limits.rate - lane.recent or queued
  return math.min(queued, limits.concurrency - lane.leased, by_rate)
end

-- Marks a lane as ready if it has a queued call and its limits allow another call. Call this after
-- each change to the lane.
local function review(world, name, lane)
  local state, old, is_ready = world.state, lane.position, available(world, lane) > 0
  if old and is_ready and select(2, unkey(old)) == lane.leased then return end
  if old then
    state.ready[old], lane.position = nil, nil
  end
  if is_ready then
    local position = key(lane.action, lane.leased, M.next_ticket(state))
    state.ready[position], lane.position = name, position
    if not old then lane.since = world.ctx.time end
  end
  if lane.leased == 0 and lane.queued == 0 and lane.recent == 0 then state.lanes[name] = nil end
end

---Applies the limits of a new version of the app to the calls that are waiting.
function M.apply_limits(world)
  for name, lane in pairs(world.state.lanes) do
    review(world, name, lane)
  end
end

-- Decrements one of a lane's counters: "queued", "leased", or "recent" (the calls that count
-- towards the rate limit).
local function count_down(world, name, field)
  local lane = world.state.lanes[name]
  lane[field] = lane[field] - 1
  if not world.unreviewed then return review(world, name, lane) end
  world.unreviewed[name] = true
end

---The timer after which an attempt no longer counts towards the rate limit of its lane.
function M.end_period(world, name)
  local lane = world.state.lanes[name]
  -- An import replaces the lanes, and keeps the timers.
  if lane and lane.recent > 0 then count_down(world, name, "recent") end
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
  if not lane.position then review(world, name, lane) end
end

-- ---- leases ----

-- Starts or renews the lease of a call's attempt.
local function lease(world, call_key, call, lease_ms)
  local ctx = world.ctx
  call.leased, call.granted_ms, call.term = true, lease_ms, ctx.term
  call.downtime, call.timer = ctx.downtime, ctx.at(ctx.time + lease_ms, "end_lease", call_key)
end

-- Notes what the attempt of a leased call waits for, or with nil, that it does not wait.
local function set_waiting(world, call_key, call, what)
  local old = call.waiting_for
  if old == what then return end
  if old then world.state.waiting[old][call_key] = nil end
  if what then world.state.waiting[what][call_key] = call.id end
  call.waiting_for = what
end

-- Removes a call from its queue, its pause or its lease. Its record keeps the fields of those.
local function withdraw(world, call_key, call)
  local ticket = call.ticket
  if ticket then
    world.state.queue[call.lane .. key(ticket)] = nil
    return count_down(world, call.lane, "queued")
  end
  world.ctx.cancel(call.timer)
  set_waiting(world, call_key, call, nil)
  if call.is_renewed then
    world.state.renewed[key(M.action_of(call), call.began, call_key)] = nil
  end
  if call.leased then count_down(world, call.lane, "leased") end
end

-- Ends the lease of a call's attempt. The caller must then queue the call, pause it or drop it.
local function unlease(world, call_key, call)
  withdraw(world, call_key, call)
  call.leased, call.timer, call.is_renewed, call.downtime = nil, nil, nil, nil
end

-- Removes a call from state.retrying, if it is there.
local function end_failing(world, call_key, call)
  if not call.failed_at then return end
  world.state.retrying[key(M.action_of(call), call.failed_at, call_key)] = nil
  if world.on_failing then world.on_failing(world.state, call, false) end
end

local function delete(world, call_key, call)
  end_failing(world, call_key, call)
  withdraw(world, call_key, call)
  world.state.calls[call_key] = nil
end

-- ---- for the module that owns the calls ----

---Queues a call of an action. `call` becomes its record, and has the owner's `id`, the `input`, and
---any other fields that the owner needs. If the input is a large table, `input_bytes` saves
---measuring it for each attempt. `given` has the options of this call, and may have a `delay_ms`
---before the first attempt.
function M.add(world, call_key, action, call, given)
  -- A worker may still hold a dropped call with the same key.
  local dropped = world.state.calls[call_key]
  if dropped then unlease(world, call_key, dropped) end
  call.lane, call.attempt, call.failures = key(action, given.group or ""), call.attempt or 0, 0
  call.attempts, call.retry_ms = given.attempts, given.retry_ms
  call.lease_ms, call.timeout_ms = given.lease_ms, given.timeout_ms
  if (given.delay_ms or 0) > 0 then
    call.timer = world.ctx.after(given.delay_ms, "end_pause", call_key)
  else
    enqueue(world, call_key, call)
  end
  world.state.calls[call_key] = call
end

---Gives the next attempt of a call another input. A running attempt may still succeed, so `input`
---stays that of the latest attempt. The call `has_new_input` once an attempt has received it.
function M.change_input(call, input) call.next_attempt = { input = input } end

---Returns true if a worker has ever taken the call. A call that no longer exists was answered.
function M.has_begun(world, call_key)
  local call = world.state.calls[call_key]
  return not call or call.attempt > 0
end

---Abandons a call. If a worker holds it, the next renewal is rejected, which tells the worker to
---stop. Until that attempt ends, the call counts towards its limits, but keeps none of its data.
function M.drop(world, call_key)
  local call = world.state.calls[call_key]
  if not call then return end
  if not call.leased then return delete(world, call_key, call) end
  end_failing(world, call_key, call)
  set_waiting(world, call_key, call, nil)
  call.dropped, call.id, call.input, call.failure, call.failed_at = true, nil, nil, nil, nil
  call.next_attempt = nil
end

---Makes the running attempt of a call its last one, and rejects its renewals, which tells the
---worker to stop. Unlike a dropped call, the call still has an ending. Returns false, and changes
---nothing, if the call is queued or in a pause.
function M.stop(world, call_key)
  local call = world.state.calls[call_key]
  if not call or call.dropped then return true end -- It has had its ending.
  call.stopping = call.leased
  return call.leased or false
end

---Ends the pause before a call's next attempt, if there is one.
function M.end_pause(world, call_key)
  local call = world.state.calls[call_key]
  if not call or call.leased or call.ticket then return end
  world.ctx.cancel(call.timer)
  call.timer = nil
  enqueue(world, call_key, call)
end

-- A held call is in a pause, whose timer checks each minute that the call must still wait.
local function set_hold_timer(world, call_key, call)
  call.timer = world.ctx.after(PAUSE_MS_MAX, "end_pause", call_key)
  call.hold_timer = call.timer
end

---Returns true between M.hold and M.end_pause.
function M.is_held(world, call_key)
  local call = world.state.calls[call_key]
  return call and call.timer and call.timer == call.hold_timer
end

---The timer of a pause. A held call stays held while world.is_suspended(state, call) is true.
function M.on_pause_timer(world, call_key)
  local call = world.state.calls[call_key]
  if M.is_held(world, call_key) and world.is_suspended(world.state, call) then
    return set_hold_timer(world, call_key, call)
  end
  M.end_pause(world, call_key)
end

-- ---- taking calls ----

-- Returns the key in state.ready of the action's next lane, and the lane's name, or nil.
local function first_ready(state, action) return range(state.ready, { prefix = key(action) })() end

-- Returns the names of the actions of which a call can be taken.
local function ready_actions(state)
  local names, position = {}, at(state.ready, 1)
  while position do
    names[#names + 1] = unkey(position)
    position = range(state.ready, { from = key(names[#names], math.maxinteger) })()
  end
  return names
end

---Returns a ticket number if a call of one of the actions can be taken, and otherwise false. The
---number changes whenever one of these actions becomes ready, even while another one stays ready.
---A worker that follows this result therefore cannot miss a call. The default is all actions.
function M.ready(state, actions)
  local highest = false
  for _, action in ipairs(actions or ready_actions(state)) do
    local position = first_ready(state, action)
    if position then highest = math.max(highest or 0, (select(3, unkey(position)))) end
  end
  return highest
end

-- Returns the approximate size of a value in a reply, in bytes.
local function size_of(value)
  if type(value) ~= "table" then return type(value) == "string" and #value or 9 end
  local bytes = 0
  for field, inner in pairs(value) do
    bytes = bytes + size_of(field) + size_of(inner)
  end
  return bytes
end

-- Stores a call that has left its queue under another key.
local function move(state, action, from, to)
  local call = state.calls[from]
  state.calls[from], state.calls[to] = nil, call
  if not call.failed_at then return end
  state.retrying[key(action, call.failed_at, from)] = nil
  state.retrying[key(action, call.failed_at, to)] = to
end

-- Begins the next attempt of a call that has left its queue, and appends the call to `batch` as a
-- worker receives it.
local function begin_attempt(world, batch, action, call_key, is_first)
  local call, limits = world.state.calls[call_key], options.of_action(world.options, action)

  -- A call must be stored under the key with which its worker answers.
  local own_key = call.first_key
  if own_key then
    if call.attempt == 0 then call.key = own_key end
    own_key = call.key
  end
  if own_key and own_key ~= call_key and not batch.answers_by_id then
    move(world.state, action, call_key, own_key)
    call, call_key = world.state.calls[own_key], own_key
  end

  -- An input that the operator has accepted applies from this attempt on.
  if call.next_attempt then
    call.input, call.has_new_input, call.next_attempt = call.next_attempt.input, true, nil
  end

  local worker, attempt, input = batch.worker, call.attempt + 1, call.input
  local lease_ms = worker.lease_ms or call.lease_ms or limits.lease_ms
  call.ticket, call.attempt, call.began, call.supervised =
    nil, attempt, world.ctx.time, worker.supervised
  lease(world, call_key, call, lease_ms)
  local token = call.timer -- The ids of timers increase, even across a restore.
  claims.grant(world, call, token)

  if batch.bytes then batch.bytes = batch.bytes + (call.input_bytes or size_of(input)) end
  if world.decode then input = world.decode(input) end
  batch.calls[#batch.calls + 1] = {
    key = own_key or call_key,
    token = token,
    attempt = attempt,
    failures = call.failures,
    action = action,
    id = call.id,
    input = input,
    lease_ms = lease_ms,
    timeout_ms = call.timeout_ms or limits.timeout_ms,
    limited = limits.concurrency < math.maxinteger or nil,
    first = worker.reserve and is_first or nil,
    once = (call.attempts or limits.attempts) == 1 and M.is_once(world, call) or nil,
  }
end

-- Returns how many calls of a lane a worker with `free` slots takes. The last worker.reserve slots
-- are for lanes without a leased call. Of the other slots, a lane leaves as many free as it holds.
local function fair_share(worker, lane, free)
  if not worker.reserve then return free end
  local leased = lane.leased
  return math.max((free - worker.reserve - leased) // 2, leased == 0 and 1 or 0)
end

-- Leases up to `wanted` calls from the action's next lane, or only one if other lanes wait for
-- their turn. Returns their number. `batch` has the `worker`, its `calls`, and the `bytes` of
-- their inputs if those are limited. The worker has `free` slots for the action.
local function take_turn(world, batch, action, wanted, free)
  local state, ctx = world.state, world.ctx
  local lanes = range(state.ready, { prefix = key(action) })
  local position, name = lanes()
  if not name then return 0 end

  local lane, limits, taken = state.lanes[name], options.of_action(world.options, action), 0
  wanted = math.min(wanted, fair_share(batch.worker, lane, free))
  if wanted == 0 then return 0 end -- The following lanes hold at least as many slots.
  wanted = wanted > 1 and not lanes() and math.min(wanted, available(world, lane)) or 1

  for queued, call_key in range(state.queue, { prefix = name }) do
    state.queue[queued], taken = nil, taken + 1
    if limits.rate then
      lane.recent = lane.recent + 1
      ctx.after(limits.per_ms, "end_period", name)
    end
    begin_attempt(world, batch, action, call_key, taken == 1 and lane.leased == 0)
    if taken >= wanted or batch.bytes >= BATCH_BYTES then break end
  end

  state.ready[position], state.served[action] = nil, ctx.time
  lane.position, lane.queued, lane.leased = nil, lane.queued - taken, lane.leased + taken
  review(world, name, lane)
  return taken
end

-- Rejects a command or timer that asks for work during the hold after a restore. An empty result
-- would claim that no work is left. The status makes clients and timers try again.
local function reject_held()
  error {
    code = "unavailable",
    status = 503,
    message = "no work is handed out since a restore: review the restored work, and then run "
      .. "`moonclave restore --release`",
  }
end

---Leases the action's next call, and returns it as a worker receives it, or nil. `worker` may have
---the `lease_ms` that it wants. If it is `supervised`, it enforces the timeout itself, and reports
---an attempt that has killed its process.
function M.take_one(world, action, worker)
  if world.ctx._holds_work then reject_held() end
  local batch = { worker = worker, calls = {}, answers_by_id = true }
  take_turn(world, batch, action, 1, 1)
  return batch.calls[1]
end

---Leases up to worker.take calls, in equal shares for worker.actions, and no more calls of an
---action than worker.capacity has for it. Returns the calls, and whether more may be ready.
function M.take(world, worker)
  if worker.take > 0 and world.ctx._holds_work then reject_held() end
  local batch, left = { worker = worker, calls = {}, bytes = 0 }, worker.take
  local turns, counts, capacity = copy(worker.actions or {}), {}, worker.capacity or {}

  -- The first action may fill the batch, so the order is random. Only starting at a random action
  -- would favour an action that follows idle ones.
  for i = 2, #turns do
    local other = math.random(i)
    turns[i], turns[other] = turns[other], turns[i]
  end

  local turn, share, turns_left = 0, 0, 0
  while turns[1] and left > 0 and batch.bytes < BATCH_BYTES do
    if turns_left == 0 then
      share, turns_left = math.max(left // #turns, 1), #turns
    end
    turn, turns_left = turn % #turns + 1, turns_left - 1
    local action = turns[turn]

    local before, taken = counts[action] or 0, 0
    local free = (tonumber(capacity[action]) or worker.take) - before
    local wanted = math.min(share, free)
    while taken < wanted and batch.bytes < BATCH_BYTES do
      local more = take_turn(world, batch, action, wanted - taken, free - taken)
      if more == 0 then break end
      taken = taken + more
    end

    counts[action], left = before + taken, left - taken
    if taken < share and batch.bytes < BATCH_BYTES then
      table.remove(turns, turn)
      turn = turn - 1
    end
  end

  return batch.calls, turns[1] ~= nil
end

-- ---- ending attempts ----

-- A job's input may be a large table, and one command may end hundreds of calls.
local function shallow_copy(call)
  local fields = {}
  for name, value in pairs(call) do
    fields[name] = value
  end
  return fields
end

local function conclude(world, call_key, call, field, value)
  delete(world, call_key, call)
  return not call.dropped and { call = call, [field] = value } or nil
end

local function note_failure(world, call_key, call, failure)
  call.failure = failure
  if call.failed_at then return end
  call.failed_at = world.ctx.time
  world.state.retrying[key(M.action_of(call), call.failed_at, call_key)] = call_key
  if world.on_failing then world.on_failing(world.state, call, true) end
end

-- Queues a call again after a pause of `pause_ms`, or of `retry_after_ms` if that is longer.
local function pause(world, call_key, call, pause_ms, retry_after_ms)
  pause_ms = math.max(pause_ms, math.min(retry_after_ms or 0, RETRY_AFTER_MS_MAX))
  if pause_ms == 0 then return enqueue(world, call_key, call) end
  local due = world.ctx.time + pause_ms + math.random(0, pause_ms // 4)
  call.timer = world.ctx.at(due, "end_pause", call_key)
end

---Returns the pause in milliseconds after this many temporary errors in a row.
function M.postponed_pause_ms(errors)
  return math.min(POSTPONED_PAUSE_MS << math.min(errors - 1, 15), PAUSE_MS_MAX)
end

-- Ends an attempt that was at fault. `answer` may have the fields `retry_after_ms`, `final`,
-- `status` and `reported` of a worker's answer.
local function fail(world, call_key, call, failure, answer)
  answer = answer or {}
  local failed = call.failures + 1
  local is_bug = answer.final
    or answer.status and not failures.means_try_again(answer.status, true)
  unlease(world, call_key, call)
  call.failures, call.postponed, failure = failed, nil, values.cut(failure)

  if is_bug and not answer.reported then
    moonclave._report_bug("action", world.ctx.name .. "." .. M.action_of(call), failure)
  end
  if is_bug and call.dropped and world.on_dropped_bug then
    world.on_dropped_bug(world.state, call, failure)
  end

  if
    answer.final
    or call.dropped
    or call.stopping
    or failed >= option(world, call, "attempts")
  then
    local ending = conclude(world, call_key, call, "failure", failure)
    if ending then ending.is_bug = is_bug end
    return ending
  end

  note_failure(world, call_key, call, failure)
  if is_bug and world.on_bug then world.on_bug(world.state, call) end
  local first_ms = option(world, call, "retry_ms")
  local pause_ms = math.min(
    first_ms << math.min(failed - 1, 15),
    math.max(first_ms * PAUSE_GROWTH_MAX, PAUSE_MS_MAX)
  )
  pause(world, call_key, call, pause_ms, answer.retry_after_ms)
end

---Returns true if a call that has ended with an `error` could have another attempt.
function M.has_attempts_left(world, call)
  return call.failures + 1 < option(world, call, "attempts")
end

---Takes back the `call` of an ending, and holds it until M.end_pause. It then counts as having had
---this number of `failed` attempts.
function M.hold(world, call_key, call, failure, failed)
  call.leased, call.ticket, call.is_renewed, call.downtime, call.expired =
    nil, nil, nil, nil, nil
  call.failures, call.failure, call.failed_at = failed, failure, nil
  set_hold_timer(world, call_key, call)
  world.state.calls[call_key] = call
end

-- Ends an attempt whose request has met a temporary error. The call waits, and tries again.
local function postpone(world, call_key, call, answer)
  unlease(world, call_key, call)
  call.postponed = (call.postponed or 0) + 1
  note_failure(world, call_key, call, values.cut(answer.failure))
  pause(world, call_key, call, M.postponed_pause_ms(call.postponed), answer.retry_after_ms)
end

-- Returns a failure if the attempt has run for longer than its timeout. A supervised attempt may
-- first have to wait for a process, so only its worker knows how long it has run.
local function timeout_of(world, call)
  local timeout_ms = option(world, call, "timeout_ms")
  return not call.supervised
    and world.ctx.time >= call.began + timeout_ms
    and ("the attempt took longer than its timeout_ms of %d"):format(timeout_ms)
end

-- Ends an attempt that was not at fault, and queues the call again.
local function hand_back(world, call_key, call)
  unlease(world, call_key, call)
  if call.dropped or call.stopping then
    return conclude(world, call_key, call, "failure", "the attempt was stopped")
  end
  call.losses = (call.losses or 0) + 1
  if call.losses >= LOSSES_REPORTED then
    local failure = ("%d attempts were lost or handed back"):format(call.losses)
    call.postponed = nil
    note_failure(world, call_key, call, failure)
  end
  enqueue(world, call_key, call)
end

-- Ends an attempt that its worker has given up. It is at fault only if it has timed out.
local function release(world, call_key, call)
  local timeout = timeout_of(world, call)
  if timeout then return fail(world, call_key, call, timeout) end
  return hand_back(world, call_key, call)
end

---The timer of a lease. Returns the ending of the call, if this ends it. No worker can renew a
---lease while the cluster is unavailable, so the lease is first extended by that time.
---
---The attempt may have killed its worker, so it is at fault, with two exceptions. A supervised
---worker would have reported that, so its silence means that its node has gone. And after a change
---of leader, any worker may have lost the reply that gave it the call. An attempt that is known
---to have run to its end always counts, and so does an only attempt.
function M.end_lease(world, call_key)
  local call, ctx = world.state.calls[call_key], world.ctx
  local ends = ctx.due + ctx.downtime - call.downtime
  if ends > ctx.time then
    call.downtime, call.timer = ctx.downtime, ctx.at(ends, "end_lease", call_key)
    return nil
  end
  if call.waiting_for == "space" then
    return fail(world, call_key, call, "its outcome was lost while there was no space for it")
  end
  if not call.supervised and call.term == ctx.term then
    local failure = timeout_of(world, call) or "no worker answered within the lease"
    return fail(world, call_key, call, failure)
  end

  local may_answer = call.term == ctx.term and call.expired ~= call.token
  call.expired = call.token
  if not M.is_once(world, call) then return hand_back(world, call_key, call) end
  if not may_answer then return fail(world, call_key, call, values.INTERRUPTED) end
  -- The worker's node still leads, so the cluster may only be rejecting its commands.
  call.downtime, call.timer = ctx.downtime, ctx.after(SILENCE_MS, "end_lease", call_key)
end

-- If the cluster has rejected a worker's commands for longer than a lease, the worker still has the
-- attempt. Gives that attempt its lease back, unless another has taken its place.
local function restore_lease(world, call_key, call, answer)
  local lane = call.ticket and world.state.lanes[call.lane]
  if not lane or answer.renew and lane.leased >= option(world, call, "concurrency") then
    return
  end
  lane.leased = lane.leased + 1
  withdraw(world, call_key, call)
  call.ticket, call.expired = nil, nil
  lease(world, call_key, call, call.granted_ms)
end

local function renew(world, call_key, call, lease_ms, waiting_for)
  local timeout = waiting_for ~= "space" and timeout_of(world, call)
  if timeout then return nil, "timed_out", timeout end
  set_waiting(world, call_key, call, waiting_for)
  world.ctx.cancel(call.timer)
  lease(world, call_key, call, lease_ms or call.granted_ms)
  if call.is_renewed or waiting_for then return nil end
  call.is_renewed = true
  world.state.renewed[key(M.action_of(call), call.began, call_key)] = call_key
end

local function is_well_formed(answer)
  local given = (answer.result and answer.result ~= null and 1 or 0)
    + (answer.error and 1 or 0)
    + (answer.failure and 1 or 0)
    + (answer.renew and 1 or 0)
    + (answer.release and 1 or 0)
  return given <= 1
    and (not answer.error or values.has_code(answer.error))
    and (not answer.waits or answer.failure and not answer.final)
end

local function is_success(answer)
  return not (answer.error or answer.failure or answer.renew or answer.release)
end

-- Work that has succeeded need not be repeated, so a result counts however late it is. A rejection
-- counts until the next attempt begins, because that attempt may succeed.
local function counts_late(world, call, answer)
  if call.dropped or answer.failure or answer.renew or answer.release then return false end
  return claims.is_newest(world, call, answer.token)
    or not answer.error and claims.is_earlier(world, call, answer.token)
end

-- Returns true if a restore invalidates the answer. Another worker may have been given the call in
-- the discarded history, so the lease cannot be renewed. The attempt's commands may have been
-- undone, so its outcome does not count either. The call is repeated when the lease ends.
local function is_overtaken(world, call, answer)
  if answer.renew then return call and call.term and call.term < world.ctx.epoch end
  if answer.failure or answer.release then return false end
  return answer.token <= world.ctx.epoch - RESTORE_JUMP_MIN
end

-- Workers pass on any error with a code. Returns it as a failure unless it is a rejection.
local function classified(world, answer)
  local err = answer.error
  if answer.request then
    err.from_module = err.from_module or world.ctx._owner_of(answer.request)
  end
  local kind = values.has_code(err) and failures.kind_of(err, nil, not err.from_cluster)
  if not kind or kind == "rejection" or not is_well_formed(answer) then return answer end
  return {
    key = answer.key,
    token = answer.token,
    failure = values.text_of(err),
    status = kind == "temporary" and 503 or 500,
    retry_after_ms = values.retry_after_of(err),
  }
end

---Accepts a worker's answer (init.lua has its fields). A renewal lasts for `lease_ms`, or else as
---long as the last lease. Returns the ending of the call if this ends it, and then a code and a
---message if the answer is rejected.
function M.answer(world, answer, lease_ms)
  if answer.error then answer = classified(world, answer) end
  local call_key = answer.key
  local call = world.state.calls[call_key]
  if not call and world.place_of then
    call_key = world.place_of(world.state, call_key)
    call = world.state.calls[call_key]
  end

  if is_overtaken(world, call, answer) then
    return nil, "lease_ended", "the lease is from before a restore, recovery or import"
  end

  local is_newest = call and claims.is_newest(world, call, answer.token)
  if is_newest and call.expired == answer.token then
    restore_lease(world, call_key, call, answer)
  end
  local is_current = is_newest and call.leased

  -- A late success also completes a dead letter, which an operator would otherwise run again.
  if not call and world.on_late_success and is_success(answer) then
    if world.on_late_success(world, call_key, answer.token) then return nil end
  end

  local must_stop = call and answer.renew and (call.dropped or call.stopping)
  if not call or must_stop or call.dropped and not is_current then
    return nil, "call_ended", "the call was answered before, or nobody waits for it any more"
  end
  if not is_current and not counts_late(world, call, answer) then
    return nil,
      "lease_ended",
      "the attempt was answered before, its lease has ended, or another caller has taken it: "
        .. "the call continues with the same key"
  end

  if not is_well_formed(answer) then
    return nil,
      "bad_request",
      "an answer has at most one of result, error (with a code), failure, renew and release, "
        .. "and has waits only with a failure that is not final"
  end

  if answer.renew then return renew(world, call_key, call, lease_ms, answer.waiting_for) end
  if answer.release then return release(world, call_key, call) end
  if answer.waits and not (call.dropped or call.stopping) then
    return postpone(world, call_key, call, answer)
  end
  if answer.failure then return fail(world, call_key, call, answer.failure, answer) end

  local field = answer.error and "error" or "result"
  local text, wrong, code = values.encode(answer[field])
  if wrong then -- The action has had its effect, and would probably return the same again.
    wrong = ("the %s %s"):format(field, wrong)
    return is_current and fail(world, call_key, call, wrong, { final = true }) or nil,
      code,
      wrong
  end

  if call.leased and not is_current then -- A later attempt holds the lease until it has stopped.
    local ending = { call = shallow_copy(call), [field] = text }
    M.drop(world, call_key)
    return ending
  end
  return conclude(world, call_key, call, field, text)
end

---Like M.answer, for a list. Returns the endings, and the rejections as a worker receives them.
function M.answer_all(world, answers, lease_ms)
  local endings, rejected, lanes = {}, {}, {}
  world.unreviewed = lanes -- Each lane moves in state.ready once, and not for each answer.
  for _, answer in ipairs(answers) do
    local ending, code, message = M.answer(world, answer, lease_ms)
    endings[#endings + 1] = ending
    if code then
      rejected[#rejected + 1] =
        { key = answer.key, token = answer.token, code = code, message = message }
    end
  end
  world.unreviewed = nil
  for name in pairs(lanes) do
    review(world, name, world.state.lanes[name])
  end
  return endings, rejected
end

-- ---- for monitoring ----

---Returns true for an only attempt that is waiting. If it is from a restored backup, it may have
---been made since. An attempt that was running needs no review, because it fails.
function M.may_repeat_once(world, call) return not call.leased and M.is_once(world, call) end

-- Returns the actions with a call that has been failing, ready or running since before a time, in
-- that order, and true if the search was not completed.
local function old_actions(state, before_ms)
  local names, is_listed, searches = {}, {}, 0
  for _, index in ipairs { state.retrying, state.ready, state.renewed } do
    local position, value = at(index, 1)
    while position do
      if searches == SEARCHES_MAX then return names, true end
      local action, since = unkey(position)
      if index == state.ready then since = state.lanes[value].since end
      if since < before_ms and not is_listed[action] then
        if #names == ACTIONS_MAX then return names, true end
        names[#names + 1], is_listed[action] = action, true
      end
      position, value = range(index, { from = key(action, math.maxinteger) })()
      searches = searches + 1
    end
  end
  return names, false
end

-- Looks at an action's entries in state.retrying or state.renewed from before a time. Returns their
-- number, the oldest call, the ids of the first few, and whether all of those few were
-- postponed.
local function oldest(state, index, action, before_ms)
  local within, first, ids = { from = key(action), to = key(action, before_ms) }, nil, {}
  local total, are_postponed = count(index, within), true
  within.limit = IDS_SHOWN
  for _, call_key in range(index, within) do
    local call = state.calls[call_key]
    first, ids[#ids + 1] = first or call, call.id
    are_postponed = are_postponed and call.postponed ~= nil
  end
  return total, first or {}, ids, are_postponed
end

-- Adds the fields about the action's next lane to its summary, if a call can be taken.
local function add_ready(state, one)
  local _, name = first_ready(state, one.action)
  if not name then return end
  local lane, prefix = state.lanes[name], key(one.action)
  one.ready_since, one.queued_ids = lane.since, {}
  one.queued = count(state.queue, { prefix = prefix })
  one.is_busy = lane.leased > 0 or count(state.renewed, { prefix = prefix }) > 0
  for _, call_key in range(state.queue, { prefix = name, limit = IDS_SHOWN }) do
    table.insert(one.queued_ids, state.calls[call_key].id)
  end
end

---Returns a list with a table for each action whose calls have been failing, ready or running since
---before `before_ms`, and true if there are too many actions to check them all. This takes
---O(log n) for each action. The fields of a table are:
---  action       the name
---  failing      the number of open calls whose first failure was before `before_ms`
---  ids          the ids of the oldest three of them. `failure` is the last failure of the oldest
---  are_postponed  true if the last attempts of those three were only postponed
---  running      the number of attempts that began before `before_ms`, and are being renewed
---  running_ids  the ids of the oldest three of them. The oldest began at `running_since`
---  ready_since  since when a call could have been taken, but was not; nil if none can be taken
---  queued       with ready_since: the number of queued calls. `queued_ids` has the next three ids
---  is_busy      with ready_since: true if workers are known to be running other calls
---  taken_at     the time at which a worker last took a call, or nil
function M.summary(state, before_ms)
  local list, actions, is_incomplete = {}, old_actions(state, before_ms)
  for i, action in ipairs(actions) do
    local failing, failed, ids, are_postponed = oldest(state, state.retrying, action, before_ms)
    local running, slowest, running_ids = oldest(state, state.renewed, action, before_ms)
    list[i] = {
      action = action,
      failing = failing,
      ids = ids,
      failure = failed.failure,
      are_postponed = are_postponed,
      running = running,
      running_ids = running_ids,
      running_since = slowest.began,
      taken_at = state.served[action],
    }
    add_ready(state, list[i])
  end

  return list, is_incomplete
end

return M
