-- Runs the actions of workflows and queues. A worker has `concurrency` slots. Each slot takes one
-- call, runs it, and reports its outcome with the request for the next call. It uses a session
-- instead of idempotency keys, under which the cluster would keep all inputs for minutes.
--
-- In a host with threads, each slot has a second thread that renews its lease. Elsewhere nothing
-- runs beside the action, so call:cancelled() renews it.
local clock = require "moonclave_client.clock"
local follow = require "moonclave_client.follow"
local json = require "moonclave_client.json"
local retry = require "moonclave_client.retry"
local try = require "moonclave_client.try"

local REPORT_S = 10 -- after its grace period, a stopping worker has this long to report outcomes
local IDLE_S = 1 -- an idle slot notices a stop after this time
local VALUE_BYTES_MAX = 256 * 1024
local INTERRUPTED = "the attempt was interrupted, and may have had its effect"
local FATAL =
  { unauthorized = true, forbidden = true, no_such_command = true, bad_response = true }
local UNACCEPTABLE = { bad_request = true, too_large = true, command_failed = true }
local SEND_APART =
  { state_full = true, disk_full = true, index_not_ready = true, importing = true }

---@class moonclave_client.worker
local worker = {}
worker.__index = worker

local function log(self, format, ...) self.client.log("moonclave: " .. format:format(...)) end

-- Returns the seconds since the end of the grace period, which are negative until then.
local function overtime_s(self) return self.stopped and self.stopped() - self.grace or -1 end

-- Returns the error that ends the worker, or nil.
local function fatal_error(self) return self.error or self.client.closed end

local function has_ended(self) return fatal_error(self) or overtime_s(self) > REPORT_S end

-- ---- attempts ----

local function trusted_s(attempt)
  return attempt.call.lease_ms / 1000 * clock.TRUST_SHARE - attempt.age()
end

-- Returns the answer for an attempt that is given up. A release would repeat an only attempt.
local function interruption_of(call)
  return call.once and { failure = INTERRUPTED } or { release = true }
end

-- Returns nil while an attempt may continue, and otherwise the answer that it gets if it ends
-- without an outcome. When a lease ends, another worker may take its place under the action's
-- concurrency limit. Without such a limit the attempt continues, because a late result counts.
local function verdict_of(self, attempt)
  local call = attempt.call
  if attempt.verdict then return attempt.verdict end
  if attempt.elapsed() * 1000 >= call.timeout_ms then
    attempt.verdict =
      { failure = "the attempt took longer than its timeout_ms of " .. call.timeout_ms }
  elseif
    fatal_error(self)
    or overtime_s(self) >= 0
    or call.limited and trusted_s(attempt) <= 0
  then
    attempt.verdict = interruption_of(call)
  end
  return attempt.verdict
end

-- A renewal is safe to repeat. It has no idempotency key, for which there might be no space.
local function renew(self, call, seconds, waiting_for)
  local client = self.client
  local answer = { key = call.key, token = call.token, renew = true, waiting_for = waiting_for }
  local request =
    retry.call("command", self.module .. ".work", { answers = { answer }, take = 0 })
  return retry.ask(client, request, math.min(seconds, client.timeout))
end

local function renew_if_due(self, attempt)
  local client, call = self.client, attempt.call
  if verdict_of(self, attempt) or attempt.age() * 1000 < call.lease_ms * clock.RENEW_SHARE then
    return
  end
  local age = clock.stopwatch(client.host)
  local seconds = call.limited and math.max(trusted_s(attempt), 0.01) or call.lease_ms / 1000
  local reply, err = renew(self, call, seconds)
  if err then return log(self, "a lease was not renewed: %s", tostring(err)) end
  attempt.age = age
  if reply.rejected[1] then
    attempt.verdict = verdict_of(self, attempt) or interruption_of(call)
  end
end

-- The cluster decides the kind of a table with a code, as it does for api.lua. The errors of this
-- client have a metatable, and are not the action's answer.
local function is_own_error(err)
  return type(err) == "table" and type(err.code) == "string" and not getmetatable(err)
end

-- Returns the status by which the cluster tells a temporary error from a bug. An error of this
-- client has no status after an outage.
local function status_of(err)
  local status = type(err) == "table" and math.floor(tonumber(err.status) or 0) or 0
  local is_of_client = type(err) == "table" and getmetatable(err) and type(err.code) == "string"
  if is_of_client and status == 0 then return 503 end
  return status >= 100 and status < 600 and status or 500
end

-- Returns the answer for the rejection of a command or query, and nil for other errors.
local function rejection_of(err)
  local is_rejection, request = retry.is_rejection(err)
  if not is_rejection then return nil end
  local fields = { from_cluster = true }
  for name, value in pairs(err) do
    fields[name] = value
  end
  return { error = fields, request = request }
end

local function failure_of(err)
  local fields = type(err) == "table" and err or {}
  local ms = tonumber(fields.retry_after_ms) or 0
  local fine, text = pcall(tostring, fields.message or fields.code or err)
  return {
    failure = fine and text or "the action's error cannot be converted to text",
    status = status_of(err),
    retry_after_ms = ms > 0 and math.ceil(math.min(ms, 3600000)) or nil,
  }
end

-- An action that has returned or rejected its call must not run again.
local function unsendable(answer, reason)
  return {
    key = answer.key,
    token = answer.token,
    failure = "the result cannot be sent: " .. reason,
    final = answer.final or not (answer.failure or answer.release),
  }
end

-- Runs an attempt, and returns its answer.
local function perform(self, attempt)
  local call = attempt.call
  if self.stopped or verdict_of(self, attempt) then return { release = true } end

  local is_told = false
  function call.cancelled()
    if not self.has_threads then renew_if_due(self, attempt) end
    is_told = verdict_of(self, attempt) ~= nil
    return is_told
  end

  local fine, result, err = try(self.actions[call.action], call.input, call)
  if is_told then return attempt.verdict end -- The action may have stopped halfway.
  if not fine then
    result, err = nil, result or "nil was raised"
  end

  local answer = (result or not err) and { result = result }
    or is_own_error(err) and not (attempt.verdict and err.status) and { error = err }
    or attempt.verdict
    or rejection_of(err)
    or failure_of(err)

  -- The answer is nested as in its request, because the depth of a request is limited.
  local is_data, text = try(json.encode, { answers = { answer } }, "work")
  if is_data and #text <= VALUE_BYTES_MAX then return answer end
  local why = is_data and ("it has %d bytes, and %d are allowed"):format(#text, VALUE_BYTES_MAX)
  return unsendable(answer, why or text)
end

-- ---- slots ----

local function send_in_session(self, slot, arguments, seconds)
  local client = self.client
  if not slot.session then
    local open = retry.call("command", "opening a session")
    open.path = "/v1/sessions"
    local opened, err = retry.ask(client, open, seconds)
    if err then return nil, err end
    slot.session = opened.session
  end
  local call = retry.call("command", self.module .. ".work", arguments)
  call.is_work = true
  call.once = ("moonclave-session: %.0f\r\nmoonclave-sequence: %.0f\r\n"):format(
    slot.session,
    slot.sequence
  )
  return retry.ask(client, call, seconds)
end

-- Reports an answer, if there is one, and returns the next call, if there is one. An answer that
-- the cluster cannot accept becomes a failure, or else is dropped. A full cluster accepts small
-- commands that take no call. An outcome that still does not fit keeps its lease.
local function exchange(self, slot, answer)
  local arguments = {
    answers = { answer },
    actions = self.names,
    take = (self.stopped or fatal_error(self)) and 0 or 1,
    lease_ms = self.lease_ms,
  }

  -- A node that is stuck must be left before the lease ends.
  local seconds = (answer and slot.lease_ms or self.lease_ms or math.huge) / 1000
  -- An action may block until after the worker's end, so its answer is sent at least once.
  repeat
    local reply, err =
      send_in_session(self, slot, arguments, math.min(seconds, self.client.timeout))
    seconds = seconds * 2
    if reply or err.status then slot.sequence = slot.sequence + 1 end
    if reply then
      for _, one in ipairs(reply.rejected) do
        log(self, "the outcome of the call %s was rejected: %s", one.key, one.message)
      end
      return reply.calls[1]
    end

    if self.client.closed then break end
    local sent = arguments.answers[1]
    if FATAL[err.code] or err.code == "bad_request" and not sent then error(err) end
    log(self, "%s.work failed: %s", self.module, tostring(err))

    if err.code == "session_expired" or err.code == "sequence_too_old" then
      slot.session = nil
    elseif sent and SEND_APART[err.code] and arguments.actions then
      arguments.actions, arguments.take, arguments.careful = nil, 0, true
    elseif sent and SEND_APART[err.code] and not sent.release then
      renew(self, sent, slot.lease_ms / 1000, "space")
      self.client.host.sleep(math.min(1, slot.lease_ms / 1000 * clock.RENEW_SHARE))
    elseif not sent or not UNACCEPTABLE[err.code] then
      self.client.host.sleep(err.status and 1 or 0)
    elseif not arguments.careful then
      arguments.careful = true
    else
      arguments.answers[1] = sent == answer and unsendable(sent, err.message) or nil
    end
  until has_ended(self)

  if answer then log(self, "the outcome of the call %s was not reported", answer.key) end
end

local function wait_for_calls(self)
  local client, ready = self.client, {}
  local call = retry.call("query", self.module .. ".ready", { actions = self.names })
  while not (ready.result or self.stopped or fatal_error(self)) do
    local response, err = follow.poll(client, call, ready.tag, client.host.now() + IDLE_S)
    if err and (err.status or client.closed) then error(err) end
    if err then log(self, "still trying to follow %s: %s", call.name, tostring(err)) end
    ready = response or ready
    if ready.error then error(retry.error(ready.error)) end
  end
end

local function serve(self, slot)
  local host, answer = self.client.host, nil
  while answer or not (self.stopped or fatal_error(self)) do
    local age = clock.stopwatch(host)
    local call = exchange(self, slot, answer)
    if call then
      slot.attempt = { call = call, age = age, elapsed = clock.stopwatch(host) }
      slot.lease_ms = call.lease_ms
      answer = perform(self, slot.attempt)
      slot.attempt, answer.key, answer.token = nil, call.key, call.token
      if answer.failure then
        log(self, "%s for %s failed: %s", call.action, call.id, answer.failure)
      end
    else
      answer = nil
      wait_for_calls(self)
    end
  end
end

local function start_slot(self)
  local host, slot = self.client.host, { sequence = 1 }
  self.open_slots = self.open_slots + 1
  host.spawn(function()
    local fine, err = pcall(serve, self, slot)
    if not fine then self.error = self.error or err end
    self.open_slots, slot.is_closed = self.open_slots - 1, true
  end)
  host.spawn(function()
    while not slot.is_closed do
      if slot.attempt then renew_if_due(self, slot.attempt) end
      host.sleep(clock.TICK_S)
    end
  end)
end

---Runs actions until the worker has stopped. Raises an error that no retry can fix, such as
---"forbidden".
function worker:run()
  local host = self.client.host
  self.has_threads = host.spawn ~= nil
  if self.has_threads then
    for _ = 1, self.concurrency do
      start_slot(self)
    end
  elseif self.concurrency > 1 then
    error(
      "the option concurrency must be 1, because this host has no threads: start more processes",
      2
    )
  else
    serve(self, { sequence = 1 })
  end

  while self.open_slots > 0 and not has_ended(self) do
    host.sleep(clock.TICK_S)
  end
  if fatal_error(self) then error(retry.reported(self.client, fatal_error(self)), 0) end
end

---Takes no more calls, and returns at once. `run` returns when the running actions are reported.
function worker:stop() self.stopped = self.stopped or clock.stopwatch(self.client.host) end

-- Implements client:worker.
return function(client, actions, options)
  local names = {}
  for name in pairs(actions) do
    names[#names + 1] = name
  end
  return setmetatable({
    client = client,
    actions = actions,
    names = names,
    module = options.module or "flows",
    concurrency = options.concurrency or 1,
    lease_ms = options.lease and math.ceil(options.lease * 1000),
    grace = options.grace or 10,
    open_slots = 0,
  }, worker)
end
