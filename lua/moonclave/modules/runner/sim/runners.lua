-- A runner in the simulator: the real ../worker.lua in a simulated process. The simulated
-- clients send its requests. Its attempts are also slow, hang and fail, and its limits are so small
-- that a short run reaches them.
--
-- A runner lives for a few leases. Then it is killed, or it drains as it does after a deploy or
-- SIGTERM, and a new one starts. Some runners drain without a connection, as a leader does that was
-- cut off. An action that blocks its process is not simulated: scripts/verify/cluster runs such
-- actions on real nodes.
local classify_error = require "moonclave.worker.classify_error"
local json = require "moonclave.json"
local names = require "moonclave.base.names"
local processes = require "moonclave.modules.runner.sim.process"
local with_selects = require "moonclave.runner.selects"

local M = {}

local LEASES_MS = { 1000, 2500, 10000 }
local HELD_MAX = 16 -- four calls of one group
local TIMEOUT_LEASES = 3 -- an attempt times out after at most this many leases
local REQUEST_TIMEOUT_MS = 5000
-- The probability of each fault of an attempt, and that all attempts of one action hang.
local SLOW, HANGS, FAILS, ACTION_HANGS = 0.2, 0.03, 0.05, 0.25
local CUT_OFF = 0.25 -- the probability that a runner ends by losing its connection
local CLUSTER_ERROR = { __name = "moonclave.error" }

local function copy_of(value) return (json.decode(json.encode(value))) end

-- Queues a request for the clients, and waits for its outcome. Returns the request, which then has
-- an `operation` unless it has timed out. `select` names a SELECT to send in place of `ready`.
local function ask(runner, queue, arguments, select)
  local process = runner.process
  local request = {
    runner = runner,
    select = select,
    arguments = copy_of(arguments),
    sent_ms = process.now_ms,
    thread = coroutine.running(),
  }
  if process.now_ms < runner.cut_off_ms then table.insert(queue, request) end
  runner.commands[request] = queue == runner.queues.work or nil
  process:sleep(REQUEST_TIMEOUT_MS)
  runner.commands[request], request.has_timed_out = nil, not request.operation
  return request
end

local function command(runner, checks, arguments)
  checks:offered(runner, arguments)
  local given = copy_of(arguments)
  given.lease_ms = runner.lease_ms
  local request = ask(runner, runner.queues.work, given)
  local operation, now_ms = request.operation or {}, runner.process.now_ms
  if not operation.result or now_ms - request.sent_ms > runner.prompt_ms then
    runner.disconnected_ms = now_ms
  end
  if not operation.result then error(operation.error or { code = "timeout" }) end
  checks:received(runner, arguments, operation.result)
  return copy_of(operation.result)
end

-- Stands in for cluster.query. A request without an outcome is repeated, and so is one that the
-- cluster has not executed.
local function query(runner, name, arguments)
  while true do
    local operation = ask(runner, runner.queues.ready, arguments or {}, name).operation or {}
    if operation.result then return copy_of(operation.result) end
    local err = operation.error
    if err and classify_error(setmetatable(copy_of(err), CLUSTER_ERROR)) ~= "not_executed" then
      error(copy_of(err))
    end
  end
end

-- Stands in for cluster.live, by polling.
local function live(runner, arguments)
  local last
  return function()
    while true do
      local operation = ask(runner, runner.queues.ready, arguments).operation
      if operation and operation.result ~= nil and operation.consistency ~= "stale" then
        runner.polls = runner.polls + 1
        if operation.result ~= last then
          last = operation.result
          return last
        end
      end
    end
  end
end

-- Wraps an action. A faulty attempt may have had its effect before it hangs or fails.
local function with_faults(runner, checks, action, always_hangs)
  return function(input, call)
    local attempt <close> = checks:begin(call)
    local process, chance = runner.process, math.random()
    local hangs = always_hangs or chance < HANGS
    if hangs or chance < HANGS + FAILS then
      attempt.may_fail = true
      if math.random(2) == 1 then pcall(action, input, call) end
      if hangs then process:sleep(1 << 48) end
      error {
        code = "outage",
        status = 503,
        message = "the simulator has made this attempt fail",
      }
    end

    if chance > 1 - SLOW then process:sleep(math.random(0, call.timeout_ms * 3 // 4)) end
    attempt.may_fail = true
    return action(input, call)
  end
end

---Starts a runner for the module `name`, at the virtual time `now_ms`. `shared` has that `name`,
---the `actions` and `selects`, the app's `files`, the `checks`, and the `queues` of requests,
---`work` and `ready`.
function M.start(shared, now_ms)
  local lease_ms = LEASES_MS[math.random(#LEASES_MS)]
  local runner = {
    queues = shared.queues,
    lease_ms = lease_ms,
    timeout_ms = TIMEOUT_LEASES * lease_ms,
    prompt_ms = math.min(lease_ms // 5, 800),
    ends_ms = now_ms + math.random(lease_ms, 6 * lease_ms), -- when it dies, or begins to drain
    cut_off_ms = math.huge, -- from when its requests are lost
    drained_ms = math.huge, -- the end of its stop timeout
    -- For checks.lua:
    commands = {}, -- the set of its commands that have no outcome yet
    disconnected_ms = -1, -- the last time that a command has failed, or was slow
    polls = 0, -- the number of answers to its live query
    held = {}, -- the set of the attempts that it has taken, and not answered
    slots = HELD_MAX, -- for each action
    occupied = {}, -- by token: the action of each call that occupies a slot, as far as it knows
    busy_ms = {}, -- by action: the last time that it held an attempt
    waiting = {}, -- by action: the last result of the query `ready`
  }

  if math.random() < CUT_OFF then
    runner.ends_ms = math.random(now_ms, runner.ends_ms)
    runner.cut_off_ms = runner.ends_ms
  end

  local cluster = {
    command = function(_, arguments) return command(runner, shared.checks, arguments) end,
    live = function(_, arguments) return live(runner, arguments) end,
  }
  local process = processes.new(now_ms, shared.files, { ["moonclave.cluster"] = cluster })
  runner.process = process

  local actions = with_selects(
    shared.actions,
    shared.selects,
    function(...) return query(runner, ...) end
  )

  local list = names.of(actions)
  local hanging = math.random() < ACTION_HANGS and list[math.random(#list)]
  runner.actions, runner.has_hanging_action = list, hanging ~= false
  for _, name in ipairs(list) do
    actions[name] = with_faults(runner, shared.checks, actions[name], name == hanging)
  end

  local worker = process:require "moonclave.runner.worker"
  worker.held_max = HELD_MAX
  runner.task = process:spawn(worker.task(shared.name, actions))
  return runner
end

---Ends a runner as a deploy or SIGTERM does. `on_exit` is called when it has drained.
function M.drain(runner, on_exit)
  local process = runner.process
  local stop_timeout_ms = math.random(0, runner.timeout_ms)
  runner.drained_ms = process.now_ms + stop_timeout_ms
  process:cancel(runner.task)
  process:spawn(function()
    process.drain(stop_timeout_ms)
    on_exit()
    process.is_over = true
  end)
end

---Returns true if the runner still waits for the outcome of its request.
function M.is_awaited(request)
  return not request.has_timed_out and request.runner.process:is_waiting(request.thread)
end

---Gives a runner the outcome of its request.
function M.deliver(request, operation)
  request.operation = operation
  request.runner.process:wake(request.thread)
end

return M
