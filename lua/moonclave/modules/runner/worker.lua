-- The worker that runs the calls of a module with Lua functions. It is a task on the leader, and
-- has one command in flight at a time. Each command sends the answers and renewals that are ready,
-- and takes as many calls as the worker has capacity for, so batches grow with the load.
--
-- The functions run through moonclave.worker.attempts, which keeps them out of this process. So the
-- worker renews their leases whatever they do, and learns whether an attempt was at fault.
--
-- The task only decides whether calls are taken. The attempts, the sender and the renewals run
-- outside it, so that they continue after a deploy, a signal or a change of leader has cancelled
-- it.
--
-- The worker never discards an outcome, because the action would then run again. If a command is
-- rejected, its answers are sent apart (Worker:record). An outcome for which there is no space is
-- *deferred*: the worker keeps renewing its lease, and tries again later.
local attempts = require "moonclave.worker.attempts"
local classify_error = require "moonclave.worker.classify_error"
local cluster = require "moonclave.cluster"
local run_action = require "moonclave.runner.action"
local values = require "moonclave.runner.values"
local sleep = sleep -- the app may have a global of that name

-- The calls of a node that has died are repeated after LEASE_MS. A lease is renewed after each
-- fifth of its length.
local LEASE_MS, RENEWALS_PER_LEASE = 10000, 5
local TAKE_MAX = 256 -- calls that one command takes
local BATCH_MAX = 500 -- answers in one command, and also renewals
local BATCH_BYTES = 1 << 19 -- a batch gets no further answer after this size
local PAUSE_MS, DEFER_MS, WARN_MS = 250, 1000, 60000
-- The errors that do not depend on the command, and those that waiting does not cure.
local UNAVAILABLE = {
  commit_unknown = true,
  not_leader = true,
  overloaded = true,
  shutting_down = true,
  timeout = true,
  unavailable = true,
}
local UNACCEPTABLE = { bad_request = true, command_failed = true, too_large = true }

local M = {}

---How many calls of one action may be taken and not answered. There is no limit for all actions
---together, because one action whose attempts hang could use it up. Half of these slots are the
---reserve for groups that hold none, so one group gets at most a quarter (fair_share in calls.lua).
---The simulator lowers this number.
M.held_max = 1024

local Worker = {}
Worker.__index = Worker

local function warn(format, ...) attempts.log("warn", format:format(...)) end

-- One worker may hold two attempts of a call, while the older one is being stopped.
local function name_of(attempt) return attempt.key .. " " .. attempt.token end

-- ---- attempts ----

-- Takes a call and an outcome of moonclave.worker.attempts, and returns the same values as
-- action.lua. A release would repeat the call, so an only attempt gets one only if it has not run.
local function answer_of(call, outcome, value, is_disturbed, has_not_begun)
  if outcome == "failed" then return { failure = values.cut(value) }, #value end
  if outcome ~= "returned" then
    local may_repeat = has_not_begun or not call.once
    return may_repeat and { release = true } or { failure = values.INTERRUPTED }, 0
  end
  if is_disturbed and not call.once and value.answer.failure and not value.answer.final then
    return { release = true }, 0
  end
  return value.answer, value.bytes, value.is_of_fsm
end

function Worker:post(running, answer, bytes, is_of_fsm)
  local call = running.call
  answer.key, answer.token = call.key, call.token

  if answer.failure then
    warn(
      "attempt %d of %s.%s for %s failed: %s",
      call.attempt,
      self.name,
      call.action,
      call.id,
      answer.failure
    )
  end

  -- A bug in this api.lua counts for its version. The state machine lists other bugs of actions.
  if (answer.final or answer.status == 500) and not is_of_fsm then
    attempts.report_error(answer.failure, ("action %s.%s"):format(self.name, call.action))
    answer.reported = true
  end

  table.insert(self.outcomes, { answer = answer, bytes = bytes, running = running })
  self:notify()
end

-- Notes that a command which was sent at `sent_ms` has granted or renewed an attempt's lease. The
-- lease cannot have begun earlier. The attempt must stop a little before the lease ends.
local function note_lease(running, sent_ms)
  local lease_ms = running.call.lease_ms
  local interval_ms = lease_ms // RENEWALS_PER_LEASE
  running.renew_ms, running.stop_ms = sent_ms + interval_ms, sent_ms + lease_ms - interval_ms
end

-- If a lease cannot be renewed, another node may take its place under the action's `concurrency`,
-- so the attempt must stop. Without that limit it continues, because a late result still counts.
local function must_stop(running, now_ms)
  return running.call.limited and now_ms >= running.stop_ms
end

function Worker:start(call, sent_ms)
  local running, name = { call = call }, name_of(call)
  self.held[call.action] = self.held[call.action] + 1
  note_lease(running, sent_ms)
  self.running[name] = running

  self.tick_ms = math.min(self.tick_ms, call.lease_ms // (2 * RENEWALS_PER_LEASE) + 1)
  self:run_once "watch_leases"
  if must_stop(running, attempts.now_ms() + self.tick_ms) then
    return self:post(running, { release = true }, 0)
  end

  running.attempt = attempts.start {
    name = self.name .. "." .. call.action,
    argument = call,
    key = call.key,
    is_urgent = call.first,
    timeout_ms = call.timeout_ms,
    on_end = function(...)
      running.attempt = nil
      self:post(running, answer_of(call, ...))
    end,
  }
end

-- An attempt is stopped on time, and not at the next tick, because killing a process that blocks
-- takes most of the rest of its lease.
function Worker:watch_leases()
  local pause_ms = self.tick_ms
  while next(self.running) do
    sleep(pause_ms)
    pause_ms = self.tick_ms
    local now_ms = attempts.now_ms()
    for _, running in pairs(self.running) do
      local attempt = running.attempt
      -- The next leader may be able to start an attempt that this node cannot.
      local is_stranded = attempt and not self.is_leading and attempt:cannot_start()
      if is_stranded or attempt and must_stop(running, now_ms) then
        attempt:stop()
      elseif attempt and must_stop(running, now_ms + pause_ms) then
        pause_ms = running.stop_ms - now_ms
      end
      if now_ms >= running.renew_ms then self:notify() end
    end
  end
end

-- ---- commands ----

-- A *report* is an `answer` with the entry of self.running to which it belongs.
local function renewal_of(running)
  local answer = { key = running.call.key, token = running.call.token, renew = true }
  if running.is_deferred then answer.waiting_for = "space" end
  if running.attempt and running.attempt:cannot_start() then answer.waiting_for = "process" end
  return { answer = answer, running = running }
end

-- Returns the reports for the next command: outcomes, and then renewals. The second result is false
-- if a lease that may have expired is left out, whose call the command must not take again.
function Worker:compose(now_ms)
  local reports, bytes, open, is_ending = {}, 0, {}, {}
  for _, report in ipairs(self.outcomes) do
    if not report.is_handled then
      open[#open + 1] = report
      if #reports < BATCH_MAX and bytes <= BATCH_BYTES then
        reports[#reports + 1], is_ending[report.running] = report, true
        bytes = bytes + report.bytes
      end
    end
  end
  self.outcomes = open

  -- The oldest leases come first, or slow commands would renew the same ones every time.
  local due = {}
  for _, running in pairs(self.running) do
    if now_ms >= running.renew_ms and not is_ending[running] then due[#due + 1] = running end
  end
  if #due > BATCH_MAX then
    table.sort(due, function(a, b) return a.renew_ms < b.renew_ms end)
  end
  for i = 1, math.min(#due, BATCH_MAX) do
    reports[#reports + 1] = renewal_of(due[i])
  end

  return reports, #due <= BATCH_MAX or now_ms < due[BATCH_MAX + 1].stop_ms
end

-- Returns the free slots of each action after these reports.
function Worker:capacity(reports)
  local capacity = moonclave.object {}
  for action, held in pairs(self.held) do
    capacity[action] = M.held_max - held
  end
  for _, report in ipairs(reports) do
    local action = report.running.call.action
    if not report.answer.renew then capacity[action] = capacity[action] + 1 end
  end
  return capacity
end

-- Handles the reply to a command that was sent at `sent_ms` with these reports.
function Worker:receive(reply, reports, sent_ms)
  local rejections = {}
  for _, rejection in ipairs(reply.rejected) do
    rejections[name_of(rejection)] = rejection
  end

  for _, report in ipairs(reports) do
    local answer, running, name = report.answer, report.running, name_of(report.answer)
    local rejection, action = rejections[name], running.call.action
    if answer.renew then
      note_lease(running, sent_ms)
      if rejection and running.attempt then running.attempt:stop() end
    else
      report.is_handled, self.held[action] = true, self.held[action] - 1
      if self.running[name] == running then self.running[name] = nil end
      if rejection and not answer.release then
        warn("the answer for the call %s was rejected: %s", answer.key, rejection.message)
      end
    end
  end

  for _, call in ipairs(reply.calls) do
    self:start(call, sent_ms)
  end
end

-- Sends one command, and returns its error or nil. A command that takes nothing is kept small,
-- because a leader that is low on disk space accepts only 1 KiB.
function Worker:send(reports, take, careful)
  local command = {
    answers = moonclave.array {},
    take = take,
    careful = careful,
    lease_ms = LEASE_MS,
    supervised = true,
  }
  for i, report in ipairs(reports) do
    command.answers[i] = report.answer
  end

  if take > 0 then
    command.actions, command.capacity = self.names, self:capacity(reports)
    command.reserve, self.has_news = M.held_max // 2, false
  end

  local sent_ms = attempts.now_ms()
  local is_done, reply = pcall(cluster.command, self.name .. ".work", command)
  if not is_done and type(reply) ~= "table" then error(reply, 0) end

  if take == 0 or not is_done or reply.more then self.has_news = true end
  if not is_done then return reply end
  self:receive(reply, reports, sent_ms)
end

-- Handles an outcome that the cluster has rejected although it was sent alone.
function Worker:set_aside(report, err)
  local running, answer = report.running, report.answer
  report.is_handled = true
  if UNACCEPTABLE[err.code] and not (running.is_replaced or answer.release) then
    running.is_replaced = true
    local failure = values.cut("the outcome cannot be stored: " .. err.message)
    return self:post(
      running,
      { failure = failure, final = answer.final or not answer.failure },
      0
    )
  end
  if not (running.is_deferred or answer.release) then
    warn("the outcome of the call %s cannot be stored yet: %s", answer.key, err.message)
    running.is_deferred, running.renew_ms = true, 0
  end
  table.insert(self.deferred, report)
  self.retry_ms = attempts.now_ms() + DEFER_MS
end

-- Sends reports in the form that needs least of the cluster: without taking calls or running the
-- app's code, and in halves until they are accepted. Returns false if it gives up, because the
-- cluster is unavailable or rejects even one renewal.
function Worker:record(reports)
  local err, half = self:send(reports, 0, true), #reports // 2
  if not err then return true end
  if UNAVAILABLE[err.code] then return false end
  if half > 0 then
    return self:record { table.unpack(reports, 1, half) }
      and self:record { table.unpack(reports, half + 1) }
  end
  if reports[1].answer.renew then return false end
  self:set_aside(reports[1], err)
  return true
end

function Worker:retry_deferred()
  local report = table.remove(self.deferred, 1)
  local err = self:send({ report }, 0, true)
  if err then self:set_aside(report, err) end
end

-- Handles the error of a command. Returns false if the worker should pause.
function Worker:recover(reports, err)
  if UNAVAILABLE[err.code] then return false end
  if attempts.now_ms() >= self.warn_ms then
    warn("%s.work fails: %s", self.name, err.message)
    self.warn_ms = attempts.now_ms() + WARN_MS
  end
  if reports[1] then return self:record(reports) end
  self.take = math.max(self.take // 2, 1)
  return self.take > 1
end

-- Sends commands while there is anything to answer, to renew or to take.
function Worker:exchange()
  while true do
    local is_retrying = self.deferred[1] and attempts.now_ms() >= self.retry_ms
    if is_retrying then self:retry_deferred() end
    local reports, may_take = self:compose(attempts.now_ms())
    local take = self.is_leading and may_take and self.take or 0
    if reports[1] or take > 0 and self.has_news then
      local err = self:send(reports, take)
      if not err then
        self.take = math.min(2 * self.take, TAKE_MAX)
      elseif not self:recover(reports, err) then
        sleep(PAUSE_MS)
      end
    elseif not is_retrying then
      return
    end
  end
end

-- Runs a method in its own coroutine, unless it is already running.
function Worker:run_once(method)
  if self.active[method] then return end
  self.active[method] = true
  attempts.spawn(function()
    local _ <close> = setmetatable({}, { __close = function() self.active[method] = nil end })
    self[method](self)
  end)
end

function Worker:notify()
  self.has_news = true
  self:run_once "exchange"
end

-- ---- for modules ----

---Returns the table api.actions of an app. Raises an error if it is invalid.
function M.actions_of(app)
  local actions = app.actions or {}
  if type(actions) ~= "table" then
    error(("api.actions must be a table, not a %s"):format(type(actions)), 0)
  end
  for name, action in pairs(actions) do
    if type(name) ~= "string" or type(action) ~= "function" then
      error(
        (
          "api.actions[%s] is not an action: write function "
          .. "api.actions.NAME(input, call) ... end"
        ):format(name),
        0
      )
    end
  end
  return actions
end

---Returns the task that runs the calls of the module `name`. `actions` has the functions by name.
---Call this while api.lua loads.
function M.task(name, actions)
  local worker = setmetatable({
    name = name,
    names = {},
    held = {}, -- for each action, the number of calls that are taken and not answered
    running = {}, -- those calls by name_of, each with its lease, and its `attempt` until that ends
    outcomes = {}, -- the reports that end attempts, and are still to be sent, oldest first
    deferred = {}, -- the reports that the cluster has rejected
    retry_ms = 0, -- the time at which the first of those is sent again
    warn_ms = 0, -- the time from which the next rejected command is logged
    take = TAKE_MAX, -- less after the cluster has rejected a command that only takes calls
    active = {}, -- the methods that run_once is running
    tick_ms = LEASE_MS,
  }, Worker)

  for action, body in pairs(actions) do
    table.insert(worker.names, action)
    worker.held[action] = 0
    attempts.define(name .. "." .. action, function(call)
      -- After a temporary error, a SELECT waits between attempts (action.lua).
      if not action:find "^select:" then
        attempts.begin_action(attempts.now_ms() + call.timeout_ms)
      end
      local answer, bytes, is_of_fsm = run_action(body, call)
      return { answer = answer, bytes = bytes, is_of_fsm = is_of_fsm }
    end)
  end
  table.sort(worker.names)

  local function is_busy() return worker.active.exchange or next(worker.running) ~= nil end
  return function()
    local _ <close> = setmetatable({}, { __close = function() worker.is_leading = false end })
    worker.is_leading = true
    attempts.hold(is_busy)

    local next_ticket = cluster.live(
      name .. ".ready",
      { actions = worker.names },
      { immediate = true }
    )
    while true do
      -- The query is rejected during an import, and has a new result afterwards.
      local is_answered, ticket = pcall(next_ticket)
      if not is_answered and classify_error(ticket) ~= "rejection" then error(ticket, 0) end
      if ticket then worker:notify() end
    end
  end
end

return M
