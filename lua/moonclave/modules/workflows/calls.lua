-- The calls that workflows make to actions, and their idempotency keys. ../runner/calls.lua queues
-- and retries them.
local claims = require "moonclave.runner.claims"
local failures = require "moonclave.failures"
local json = require "moonclave.json"
local runner = require "moonclave.runner.calls"
local sha256 = require "moonclave.sha256"
local values = require "moonclave.runner.values"

local NOTHING_EXPECTED = {}
-- The codes of outages. An action may have copied one from an error, or chosen it for a service
-- that has not responded, so they do not prove that an attempt has had no effect.
local OUTAGES = {
  call_failed = true,
  commit_unknown = true,
  disk_full = true,
  http_failed = true,
  http_timeout = true,
  http_too_large = true,
  internal = true,
  not_leader = true,
  shutting_down = true,
  state_full = true,
  timeout = true,
  unavailable = true,
}

local M = {
  next_ticket = runner.next_ticket,
  has_begun = runner.has_begun,
  drop = runner.drop,
  stop = runner.stop,
  end_pause = runner.end_pause,
  is_held = runner.is_held,
  apply_limits = runner.apply_limits,
}

---Returns the `origin` of a new workflow: 16 bytes that identify its work. `input` is JSON text.
---It depends only on the request and the salt, so a start that is repeated after a restore has the
---same origin, and the same start in an unrelated cluster has another.
function M.origin(world, id, name, input)
  local request = key(world.ctx.name, id, name) .. (input or "")
  return sha256.digest((world.state.salt or "") .. request):sub(1, 16)
end

---Returns the key of a step's call. The key stays the same if the call is repeated after a backup
---was restored. Other steps may then precede it, so the key depends on the step's label and action.
---The call's input is not part of the key, because it may contain a time or a new id.
function M.key(run, step)
  return sha256.hex(key(run.origin, run.round, step.label or step.place, step.name)):sub(1, 32)
end

-- A call from a restored backup may have had attempts in the history that was discarded. Each call
-- has the `epoch` in which it was queued, unless that is 0 or state.first_epoch (init.lua).
local function is_restored(world, call)
  return (call.epoch or world.state.first_epoch or 0) ~= world.ctx.epoch
end

---Returns true unless it is certain that no attempt of the call has begun.
function M.may_have_begun(world, call_key)
  return runner.has_begun(world, call_key) or is_restored(world, world.state.calls[call_key])
end

---Queues the call of a step. `input` is JSON text, and `given` has the options of the call.
function M.add(world, run, step, input, given)
  local call = { id = run.id, place = step.place, label = step.label, input = input }
  local call_key, ended = M.key(run, step), run.failed_call
  call.epoch = world.ctx.epoch ~= 0 and world.ctx.epoch or nil
  if ended and ended.key == call_key then claims.carry(ended, call) end
  if step.kind == "compensation" then call.is_compensation = true end
  runner.add(world, call_key, step.name, call, given)
end

---Gives the next attempt of a step's call another input, which is JSON text. A call that has ended
---with a bug may still be in its event.
function M.change_input(world, run, step, input)
  local call = world.state.calls[M.key(run, step)]
  if call and not call.dropped then return runner.change_input(call, input) end
  for _, event in range(world.state.events, { prefix = key(run.id) }) do
    if event.call and event.place == step.place then runner.change_input(event.call, input) end
  end
end

local function key_of_call(run, call)
  return M.key(run, { place = call.place, label = call.label, name = runner.action_of(call) })
end

---Returns true if a call runs a SELECT, which has no effects.
local function is_select(call) return runner.action_of(call):find "^select:" ~= nil end

---Returns true if only an operator may repeat the call of an event that reports a bug.
function M.is_exhausted(world, event)
  if is_select(event.call) then return false end
  return event.unknown or not runner.has_attempts_left(world, event.call)
end

---Returns the text of the bug if an event reports one in the last attempt of a call.
function M.final_bug(event)
  return event.call and event.unknown and values.text_of(values.decode(event.error))
end

---Takes back the call of an event that reports a bug, and holds it. Returns its key. A call that
---has used up its attempts gets them all again, for the operator's retry.
function M.hold(world, run, event)
  local call_key = key_of_call(run, event.call)
  local failure = values.cut(values.text_of(values.decode(event.error)))
  local goes_on = not event.unknown and runner.has_attempts_left(world, event.call)
  local failed = goes_on and event.call.failures + 1 or 0
  runner.hold(world, call_key, copy(event.call), failure, failed)
  return call_key
end

---Returns true if a call is being retried after a bug, or was held after one (M.hold) and is not
---running again.
function M.is_stuck(run, call)
  if call.failed_at then return run.retries_bug end
  return call.failure and not call.leased
end

---Queues the held calls of a workflow.
function M.release(world, run, steps)
  for _, step in ipairs(steps) do
    local call_key = step.kind == "call" and not step.done and M.key(run, step)
    if call_key and M.is_held(world, call_key) then M.end_pause(world, call_key) end
  end
end

---Describes the first call that a workflow is retrying: returns a text, and its failed attempts.
function M.describe_failing(world, run, steps)
  for _, step in ipairs(steps) do
    local is_open = step.kind == "call" and not step.done or step.calling
    local call = is_open and world.state.calls[M.key(run, step)]
    if call and call.failed_at then
      local text = ("still retrying the action %s: %s"):format(step.name, call.failure)
      return text, math.max(call.failures, 1)
    end
  end
end

---Notes that the call of a compensation has failed. If flows.retry repeats it, its attempts
---continue with the next number, and a late result of an old attempt still counts.
function M.note_failure(run, ending)
  local call, failure =
    ending.call, ending.failure or values.text_of(values.decode(ending.error))
  run.failed_call =
    claims.carry(call, { key = key_of_call(run, call), failure = values.cut(failure) })
end

---Returns an error if the call of a compensation has failed, and no operator has retried it since.
function M.unretried_failure(run, step)
  local ended = run.failed_call
  if not ended or ended.is_retried or ended.key ~= M.key(run, step) then return nil end
  return { code = "call_failed", message = ended.failure }
end

-- Returns the JSON text of a call's rejection. An action rejects only an attempt that has had no
-- effect. That says nothing about its earlier attempts, and neither does the rejection of a command
-- or query that the action has sent.
local function rejection_of(world, call, text)
  local err = json.decode(text)
  local is_first = call.attempt == 1 and not is_restored(world, call)
  local is_proof = is_first and not (err.from_cluster or OUTAGES[err.code])
  if is_select(call) or is_proof then return text end
  err.outcome_unknown = true
  return json.encode(err)
end

---Returns the event that tells a workflow about the ending of its call.
function M.event_of(world, ending)
  local call = ending.call
  local err = ending.failure
    and values.encode {
      code = "call_failed",
      outcome_unknown = not is_select(call) or nil,
      message = ("the last of %d attempts of %s failed: %s"):format(
        call.failures,
        runner.action_of(call),
        ending.failure
      ),
    }

  -- A rejection may still become a bug, if the workflow does not catch it.
  local is_bug = ending.is_bug
    or ending.error
      and failures.kind_of(values.decode(ending.error), NOTHING_EXPECTED) == "bug"

  return {
    call = is_bug and not call.is_compensation and call or nil,
    place = call.place,
    input = call.has_new_input and (call.input or "null") or nil,
    result = ending.result,
    error = err or ending.error and rejection_of(world, call, ending.error),
    unknown = err and true,
  }
end

return M
