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
local attempts = require "moonclave.worker.attempts"
local cluster = require "moonclave.cluster"
local run_action = require "moonclave.runner.action"
local sleep = sleep -- the app may have a global of that name

-- The calls of a node that has died are repeated after LEASE_MS. A lease is renewed after each
-- fifth of its length.
local LEASE_MS, RENEWALS_PER_LEASE = 10000, 5
local TAKE_MAX = 256 -- calls that one command takes
local BATCH_MAX = 500 -- answers in one command, and also renewals
local BATCH_BYTES = 1 << 19 -- a batch gets no further answer after this size
-- If its command fails FAILURES_MAX times in a row although the cluster is available, the worker
-- drops the answers, and lets their leases expire.
local PAUSE_MS, FAILURES_MAX = 250, 40
local UNAVAILABLE = { not_leader = true, overloaded = true, timeout = true, unavailable = true }

local M = {}

---How many calls of one action may be taken and not answered. There is no limit for all actions
---together, because one action whose attempts hang could use it up. Half of these slots are the
---reserve for groups that hold none, so one group gets at most a quarter (fair_share in calls.lua).
---The simulator lowers this number.
M.held_max = 1024

local Worker = {}
Worker.__index = Worker

local function warn(format, ...) cluster.log("warn", format:format(...)) end

-- One worker may hold two attempts of a call, while the older one is being stopped.
local function name_of(attempt) return attempt.key .. " " .. attempt.attempt end

-- ---- attempts ----

-- Returns the answer for an outcome of moonclave.worker.attempts, and its size in bytes.
local function answer_of(outcome, value, is_disturbed)
  if outcome == "failed" then return { failure = value }, #value end
  if outcome ~= "returned" or is_disturbed and value.answer.failure then
    return { release = true }, 0
  end
  return value.answer, value.bytes
end

function Worker:post(call, answer, bytes)
  answer.key, answer.attempt = call.key, call.attempt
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
  table.insert(self.answers, { answer = answer, bytes = bytes, action = call.action })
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
  if must_stop(running, attempts.now_ms()) then
    return self:post(call, { release = true }, 0)
  end
  self.running[name] = running
  running.attempt = attempts.start {
    name = self.name .. "." .. call.action,
    argument = call,
    key = call.key,
    is_urgent = call.first,
    timeout_ms = call.timeout_ms,
    on_end = function(...)
      if self.running[name] == running then self.running[name] = nil end
      self:post(call, answer_of(...))
    end,
  }
  self.tick_ms = math.min(self.tick_ms, call.lease_ms // (2 * RENEWALS_PER_LEASE) + 1)
  self:run_once "watch_leases"
end

function Worker:watch_leases()
  while next(self.running) do
    sleep(self.tick_ms)
    local now_ms = attempts.now_ms()
    for _, running in pairs(self.running) do
      if must_stop(running, now_ms) then running.attempt:stop() end
      if now_ms >= running.renew_ms then self:notify() end
    end
  end
end

-- ---- commands ----

-- Returns the arguments of the next command, and the number of its answers that end attempts. Those
-- come first, and the renewals follow.
function Worker:compose(limit, now_ms)
  local answers, bytes, capacity = moonclave.array {}, 0, moonclave.object {}
  for action, held in pairs(self.held) do
    capacity[action] = M.held_max - held
  end
  for i = 1, math.min(#self.answers, limit) do
    if bytes > BATCH_BYTES then break end
    local posted = self.answers[i]
    answers[i], bytes = posted.answer, bytes + posted.bytes
    capacity[posted.action] = capacity[posted.action] + 1
  end
  local ended = #answers
  for _, running in pairs(self.running) do
    if now_ms >= running.renew_ms and #answers < ended + BATCH_MAX then
      local call = running.call
      answers[#answers + 1] = { key = call.key, attempt = call.attempt, renew = true }
    end
  end
  return {
    answers = answers,
    actions = self.names,
    take = self.is_leading and TAKE_MAX or 0,
    capacity = capacity,
    reserve = M.held_max // 2,
    lease_ms = LEASE_MS,
    supervised = true,
  },
    ended
end

function Worker:forget(count)
  for i = 1, count do
    local action = self.answers[i].action
    self.held[action] = self.held[action] - 1
  end
  self.answers = table.move(self.answers, count + 1, #self.answers, 1, {})
end

-- Handles the reply to a command that was sent at `sent_ms` with these answers.
function Worker:receive(reply, answers, sent_ms)
  local rejections = {}
  for _, rejection in ipairs(reply.rejected) do
    rejections[name_of(rejection)] = rejection
  end
  for _, answer in ipairs(answers) do
    local name = name_of(answer)
    local running, rejection = answer.renew and self.running[name], rejections[name]
    if running then
      note_lease(running, sent_ms)
      if rejection then running.attempt:stop() end
    elseif rejection and not answer.renew and not answer.release then
      warn("the answer for the call %s was rejected: %s", answer.key, rejection.message)
    end
  end
  for _, call in ipairs(reply.calls) do
    self:start(call, sent_ms)
  end
end

-- Sends commands while there is anything to answer, to renew or to take.
function Worker:exchange()
  local failures, limit, careful = 0, BATCH_MAX, nil
  while true do
    local sent_ms = attempts.now_ms()
    local command, ended = self:compose(limit, sent_ms)
    if not command.answers[1] and not (self.is_leading and self.has_news) then return end
    self.has_news, command.careful = false, careful
    local reply, err = cluster.command(self.name .. ".work", command)
    if reply then
      self:forget(ended)
      failures, careful, self.has_news = 0, nil, self.has_news or reply.more
      self:receive(reply, command.answers, sent_ms)
    else
      careful, self.has_news = careful or err.code == "command_failed", true
      if err.code == "too_large" then limit = math.max(ended // 2, 1) end
      if not UNAVAILABLE[err.code] then failures = failures + 1 end
      if failures == FAILURES_MAX then
        cluster.log(
          "error",
          ("%s.work fails, so %d calls will be repeated: %s"):format(self.name, ended, err)
        )
        self:forget(ended)
        failures = 0
      end
      sleep(PAUSE_MS)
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
    running = {}, -- the attempts that have not ended, by name_of
    answers = {}, -- the answers that the cluster has not yet accepted, oldest first
    active = {}, -- the methods that run_once is running
    tick_ms = LEASE_MS,
  }, Worker)
  for action, body in pairs(actions) do
    table.insert(worker.names, action)
    worker.held[action] = 0
    attempts.define(name .. "." .. action, function(call)
      local answer, bytes = run_action(body, call)
      return { answer = answer, bytes = bytes }
    end)
  end
  table.sort(worker.names)
  local function is_busy() return worker.active.exchange or next(worker.running) ~= nil end
  return function()
    local _ <close> = setmetatable({}, { __close = function() worker.is_leading = false end })
    worker.is_leading = true
    attempts.hold(is_busy)
    for ticket in
      cluster.live(name .. ".ready", { actions = worker.names }, { immediate = true })
    do
      if ticket then worker:notify() end
    end
  end
end

return M
