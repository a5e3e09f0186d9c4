-- Checks that healthy work finishes, whatever other attempts and workers do. A seeded run may end
-- in the middle of an outage, so this checks each stage on the way of a call instead of its end:
--
--   1. A call that is ready is taken, even if the attempts of other actions hang. In particular,
--      a runner offers all slots of an action that the calls of this action do not occupy.
--   2. A healthy attempt runs to its end, even if it is slow or its worker drains. An attempt that
--      hangs is stopped at its timeout.
--   3. No other attempt of the call begins meanwhile (but see Checks:check_overlap).
--   4. The worker answers the attempt, or hands it back before it exits.
--   5. A success ends the call, even if it is late.
--   6. A healthy attempt that was cut off does not count as a failure.
--
-- Stages 1, 2 and 4 need the cluster, so they are demanded only of a runner that is *connected*:
-- all its commands in the period concerned have succeeded within its `prompt_ms`. The slots are
-- checked in every command, because a shortage rarely lasts long enough to stall a call.
--
-- The checks see only commands, replies and calls of actions, and not the runner's variables. A
-- `runner` is a table of runners.lua. Times are virtual milliseconds, except for `lease_ends`,
-- which is a ctx.time, because the cluster's clock may jump.
local names = require "moonclave.base.names"

local M = {}

local Checks = {}
Checks.__index = Checks

local TIMEOUT_SLACK_MS = 1000

---Returns the checks of one run. Their field `problem` describes the first violation.
function M.new() return setmetatable({ calls = {}, by_token = {} }, Checks) end

function Checks:fail(format, ...) self.problem = self.problem or format:format(...) end

-- Returns what is known of a call: its `attempts` in runners by number, and when it has succeeded.
function Checks:call(call_key)
  self.calls[call_key] = self.calls[call_key] or { attempts = {} }
  return self.calls[call_key]
end

local function title(call)
  return ("attempt %d of %s for %s"):format(call.attempt, call.action, call.id)
end

local function is_connected(runner, since_ms)
  for request in pairs(runner.commands) do
    if runner.process.now_ms - request.sent_ms > runner.prompt_ms then return false end
  end
  return runner.disconnected_ms < since_ms
end

-- ---- commands ----

local function grant(attempt, request, operation)
  attempt.granted_ms = request.sent_ms
  attempt.lease_ends = operation.time and operation.time + attempt.call.lease_ms
end

function Checks:answered(answer, code, request, operation)
  local known = self:call(answer.key)
  local attempt = self.by_token[answer.token]
  if attempt and answer.renew and not code then
    grant(attempt, request, operation)
  elseif attempt then
    attempt.is_settled, attempt.runner.held[attempt] = true, nil
  end
  local is_success = not (answer.error or answer.failure or answer.renew or answer.release)
  if is_success and (not code or code == "lease_ended") then
    known.succeeded_ms = known.succeeded_ms or operation.returned_us / 1000
  end
end

-- Two attempts may overlap only if the cluster's clock has jumped past the end of the lease, or if
-- the runner was disconnected and the action has no limit on its concurrency.
function Checks:check_overlap(attempt, call, operation)
  local runner = attempt.runner
  if not attempt.is_running or attempt.is_settled or runner.process.is_over then return end
  local is_overdue = runner.process.now_ms - attempt.granted_ms >= attempt.call.lease_ms
    and (attempt.call.limited or is_connected(runner, attempt.taken_ms))
  if is_overdue or operation.time and operation.time < (attempt.lease_ends or 0) then
    self:fail(
      "%s overlaps attempt %d, which is still running",
      title(call),
      attempt.call.attempt
    )
  end
end

function Checks:taken(call, request, operation)
  local known, blameless = self:call(call.key), 0
  if known.succeeded_ms and known.succeeded_ms < operation.invoked_us / 1000 then
    self:fail("%s repeats a call whose success was reported", title(call))
  end

  for number = 1, call.attempt - 1 do
    local earlier = known.attempts[number]
    if earlier then self:check_overlap(earlier, call, operation) end
    if earlier and not earlier.may_fail then blameless = blameless + 1 end
  end
  if call.failures > call.attempt - 1 - blameless then
    self:fail(
      "%s follows a healthy attempt that was cut off, and counted as failed",
      title(call)
    )
  end

  local runner = request.runner
  if not runner or request.has_timed_out or runner.process.is_over then return end
  local attempt = {
    call = call,
    runner = runner,
    taken_ms = request.sent_ms,
    idle_ms = runner.process.now_ms,
  }
  grant(attempt, request, operation)
  known.attempts[call.attempt], runner.held[attempt] = attempt, true
  self.by_token[call.token] = attempt
end

---Records a `work` command that has succeeded. `request` has the `arguments` and, if a runner has
---sent it, the `runner` and `sent_ms`.
function Checks:worked(request, operation)
  local codes = {}
  for _, one in ipairs(operation.result.rejected) do
    codes[one.key .. " " .. one.token] = one.code
  end
  for _, answer in ipairs(request.arguments.answers or {}) do
    self:answered(answer, codes[answer.key .. " " .. answer.token], request, operation)
  end
  for _, call in ipairs(operation.result.calls) do
    self:taken(call, request, operation)
  end
end

-- Returns the set of the tokens of the attempts that a `work` command ends.
local function ended_by(arguments)
  local tokens = {}
  for _, answer in ipairs(arguments.answers) do
    if not answer.renew then tokens[answer.token] = true end
  end
  return tokens
end

---Checks the capacity that a runner offers in the `arguments` of a `work` command.
function Checks:offered(runner, arguments)
  if not arguments.capacity then return end
  local ended, counts = ended_by(arguments), {}
  for token, action in pairs(runner.occupied) do
    if not ended[token] then counts[action] = (counts[action] or 0) + 1 end
  end
  for _, action in ipairs(runner.actions) do
    local offered, free = arguments.capacity[action], runner.slots - (counts[action] or 0)
    if offered and offered < free then
      self:fail(
        "the action %s starves: its worker offers only %d of its %d free slots",
        action,
        offered,
        free
      )
    end
  end
end

---Records that a runner has received the `result` of a `work` command. Unlike Checks:worked, this
---leaves out the commands that have taken effect without the runner's knowledge.
function Checks.received(_, runner, arguments, result)
  for token in pairs(ended_by(arguments)) do
    runner.occupied[token] = nil
  end
  for _, call in ipairs(result.calls) do
    runner.occupied[call.token] = call.action
  end
end

---Records the result of the query `ready` for one action. Its ticket changes when a call is taken.
function Checks:probed(runner, action, ticket)
  local now_ms, seen = runner.process.now_ms, runner.waiting[action]
  local is_busy = runner.busy_ms[action] and seen and runner.busy_ms[action] >= seen.since_ms
  if
    not seen
    or seen.ticket ~= ticket
    or is_busy
    or not is_connected(runner, seen.since_ms)
  then
    runner.waiting[action] = { ticket = ticket, since_ms = now_ms, polls = runner.polls }
  elseif ticket and not seen.noticed_ms and runner.polls >= seen.polls + 2 then
    seen.noticed_ms = now_ms
  elseif seen.noticed_ms and now_ms - seen.noticed_ms > 4 * runner.prompt_ms then
    self:fail(
      "a call of %s starves, although its worker has no other call of that action",
      action
    )
  end
end

-- ---- attempts ----

---Records that a runner has begun an attempt. Returns a record, which must be closed at the end of
---the attempt. The caller sets its `may_fail` if the attempt is faulty, or reaches its action.
function Checks:begin(call)
  local attempt = self:call(call.key).attempts[call.attempt]
  local runner = attempt.runner
  attempt.is_running, attempt.began_ms = true, runner.process.now_ms
  return setmetatable(attempt, {
    __close = function()
      local now_ms = runner.process.now_ms
      attempt.is_running, attempt.idle_ms = false, now_ms
      local is_excused = attempt.may_fail or attempt.is_settled or now_ms >= runner.drained_ms
      if is_excused or not is_connected(runner, attempt.taken_ms) then return end
      self:fail(
        "%s was healthy, but was stopped after %d ms",
        title(call),
        now_ms - attempt.began_ms
      )
    end,
  })
end

---Checks the attempts that a runner holds. `has_exited` is true if it has ended after draining.
function Checks:review(runner, has_exited)
  local now_ms, problems = runner.process.now_ms, {}
  for attempt in pairs(runner.held) do
    local call = attempt.call
    runner.busy_ms[call.action] = now_ms
    if
      attempt.is_running and now_ms > attempt.began_ms + call.timeout_ms + TIMEOUT_SLACK_MS
    then
      problems[title(call) .. " still hangs after its timeout"] = true
    elseif
      has_exited or not attempt.is_running and now_ms > attempt.idle_ms + call.lease_ms
    then
      problems[title(call) .. " was neither answered nor handed back"] = is_connected(
        runner,
        attempt.taken_ms
      ) or nil
    end
  end

  self.problem = self.problem or names.of(problems)[1]
end

return M
