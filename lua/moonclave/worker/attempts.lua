-- moonclave.worker.attempts, with which the runner executes attempts: it starts them, stops
-- them at their timeout or on request, and drains them before their worker ends.
--
-- On a node, an attempt runs in an isolated worker, which isolated.lua chooses. That process has
-- loaded the same api.lua, and so has defined the same functions. In the test kit, an attempt
-- runs in a coroutine of this Lua state.
--
-- Deployed apps have their own copies of the runner, so the functions of this module must stay
-- compatible (spec/rules/frozen_names_spec.lua).
--
-- `native` has the functions of src/node/script/api/tasks.c. This chunk returns the module, and the
-- function that handles the messages of api_receive.
local native = ...
local sleep, now_ms = native.sleep, native.now_ms

local TICK_MS = 100 -- the interval at which timeouts and processes are checked
local DRAIN_TICK_MS = 10
local ANSWERS_MS = 3000 -- how long a draining worker tries to send its last answers
local KILL_AFTER_MS = 1000 -- how long a stopped attempt may continue blocking its process

local M = {}

local functions = {} -- by name
local open, started = {}, 0 -- the attempts that have not ended, by their serial numbers
local holders = {} -- the functions that were passed to M.hold
local drain_until_ms -- nil: the worker is not draining
local is_watching = false

---Returns the time of a monotonic clock in milliseconds. In the test kit it is virtual.
M.now_ms = now_ms

---Takes a log level and the values of a line. The app may have replaced the global `log`.
M.log = native.log

---Takes a message and a title, and lists them in `moonclave errors` under the version of the app
---that this process runs.
M.report_error = native.report_error

---Takes a time of M.now_ms, until which the calling attempt's requests with temporary errors are
---repeated.
M.begin_action = native.begin_action

local function protected(body, ...)
  local fine, trace = xpcall(body, debug.traceback, ...)
  if fine then return end
  native.log("error", "the runner failed: " .. tostring(trace):gsub("\n\t?", " | "))
end

---Runs a function in its own coroutine, which starts after the caller waits or ends, and is not
---cancelled with the caller. An error is logged. Its commands carry no epoch, so they are applied
---even after a restore, and must themselves check that their work is still current.
function M.spawn(body)
  native.spawn(function() protected(body) end)
end

-- Returns the outcome of a defined function, and its value. If a restore has kept its commands from
-- being applied, its work is not done, even if it has caught that error.
local function call(name, argument)
  local fine, value = pcall(function() return functions[name](argument) end)
  if native.has_epoch_ended() then return "released" end
  if fine then return "returned", value end
  return "failed", tostring(value)
end

local function finish(attempt, outcome, value)
  if not open[attempt.serial] then return end
  open[attempt.serial] = nil
  protected(attempt.on_end, outcome, value, attempt.is_disturbed, not attempt.may_have_run)
end

local isolated = native.post
  and native.library "moonclave/worker/isolated.lua"(native, call, finish)

-- Stops an attempt, which then ends with this outcome unless it returns first. If it blocks its
-- process for another `kill_after_ms`, the process is killed.
local function halt(attempt, kill_after_ms, outcome, value)
  if attempt.halt or not open[attempt.serial] then return end
  attempt.halt = { outcome = outcome, value = value, kill_ms = now_ms() + kill_after_ms }
  if attempt.process then return isolated.stop(attempt) end
  M.spawn(function()
    if attempt.exchange then
      native.cancel(attempt.exchange)
      sleep(0)
    end
    finish(attempt, outcome, value)
  end)
end

-- While another attempt blocks its process, an attempt cannot finish, and does not time out.
local function check_timeout(attempt, now)
  local began_ms, timeout_ms = attempt.began_ms, attempt.timeout_ms
  if not (began_ms and timeout_ms) or now - began_ms < timeout_ms then return end
  if attempt.process and isolated.is_held_up(attempt) then return end
  if attempt.is_disturbed then return halt(attempt, KILL_AFTER_MS, "released") end
  halt(attempt, KILL_AFTER_MS, "failed", ("timed out after %d ms"):format(timeout_ms))
end

local function watch()
  local _ <close> = setmetatable({}, { __close = function() is_watching = false end })
  repeat
    sleep(TICK_MS)
    local now = now_ms()
    for _, attempt in pairs(open) do
      check_timeout(attempt, now)
    end
    local has_processes = isolated and isolated.tick(now)
  until not (has_processes or next(open))
end

---Defines a function that attempts can run. Call this while api.lua loads. The argument and the
---result of `run` are plain data.
---@param name string
---@param run fun(argument: any): any
function M.define(name, run) functions[name] = run end

local Attempt = {}
Attempt.__index = Attempt

---Stops the attempt where it waits, and closes its to-be-closed variables. If it blocks or computes
---instead, its process is killed. Does not wait: `on_end` is called when the attempt has ended.
function Attempt:stop() halt(self, KILL_AFTER_MS, "stopped") end

---Returns true while the attempt waits because no process can be started, or can load api.lua.
function Attempt:cannot_start() return isolated and isolated.cannot_start(self) or false end

---Starts an attempt of the function `name`, and returns it without waiting. `key` is the same for
---all attempts of a call. `timeout_ms` does not include the wait for a free process. An attempt
---that `is_urgent` may get a spare process if all others are blocked.
---
---`on_end(outcome, value, is_disturbed, has_not_begun)` is called once, never within `start` or
---`stop`, and must not wait. `has_not_begun` is true if the function has certainly not run, and is
---always nil before 1.3.0. The outcomes are:
---  "returned"  with the function's result. If `is_disturbed`, another attempt has blocked its
---              process meanwhile, so a failure may not be this attempt's fault
---  "failed"    with a text: it has raised an error, timed out or crashed its process
---  "stopped"   after Attempt:stop
---  "released"  through no fault of its own: its worker drains, its process has ended, or one of
---              its commands was rejected because of a restore
---@param given table has name, argument and on_end, and optionally key, timeout_ms and is_urgent
function M.start(given)
  started = started + 1
  local attempt = setmetatable({
    serial = started,
    name = given.name,
    argument = given.argument,
    key = given.key or started,
    timeout_ms = given.timeout_ms,
    is_urgent = given.is_urgent,
    on_end = given.on_end,
  }, Attempt)
  open[started] = attempt

  if drain_until_ms then
    halt(attempt, 0, "released")
  elseif not isolated then
    attempt.began_ms, attempt.may_have_run = now_ms(), true
    attempt.exchange = native.spawn(
      function() finish(attempt, call(attempt.name, attempt.argument)) end
    )
  else
    isolated.start(attempt)
  end

  if not is_watching then
    is_watching = true
    M.spawn(watch)
  end
  return attempt
end

---After a deploy or a signal, keeps this worker and its node running while `is_busy()` returns
---true: for up to stop_timeout_ms, after which the attempts are released, and then for ANSWERS_MS.
---Call this at each start of a task that takes calls, with the same function.
---@param is_busy fun(): boolean
function M.hold(is_busy)
  holders[is_busy] = true
  if isolated and not drain_until_ms then isolated.hold(true) end
end

local function is_held()
  for is_busy in pairs(holders) do
    if is_busy() then return true end
  end
  return next(open) ~= nil
end

-- Lets the attempts finish within `ms`, and releases the rest. A second call can shorten that time.
local function drain(ms)
  local was_draining = drain_until_ms
  drain_until_ms = math.min(drain_until_ms or math.huge, now_ms() + ms)
  if was_draining or not next(holders) then return end

  if isolated then isolated.drain() end
  while is_held() and now_ms() < drain_until_ms + ANSWERS_MS do
    local is_over = now_ms() >= drain_until_ms
    for _, attempt in pairs(open) do
      if is_over or not (attempt.process or attempt.exchange) then
        halt(attempt, 0, "released")
      end
    end
    sleep(DRAIN_TICK_MS)
  end

  if is_held() then
    native.log(
      "warn",
      "a worker ends with unanswered calls, which are repeated after their leases"
    )
  end
  if isolated then isolated.hold(false) end
end

-- The node itself sends only one kind of message: the milliseconds within which to drain.
local function receive(process, message)
  if math.type(message) then return drain(message) end
  isolated.receive(process, message)
end

return M, receive
