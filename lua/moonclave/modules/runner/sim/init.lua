-- The workers of a module that uses the runner, in seeded runs.
--
-- The simulated clients send the workers' requests, so the requests meet all faults of the cluster.
-- This file also plays an outside worker that loses, delays and repeats calls. Virtual time
-- advances for the runners whenever one of the workers' requests has an outcome.
local callers = require "moonclave.kit.sim.callers"
local checks = require "moonclave.modules.runner.sim.checks"
local json = require "moonclave.json"
local names = require "moonclave.base.names"
local run_action = require "moonclave.runner.action"
local runners = require "moonclave.modules.runner.sim.runners"

local M = {}

local Workers = {}
Workers.__index = Workers

-- The probability that a runner is killed instead of drained.
local KILLED = 0.3
-- The probability that the outside worker takes calls, and that of each fault for a call in it.
local TAKES, LATE, DIES, UNANSWERED, REPEATED = 0.15, 0.5, 0.05, 0.1, 0.2

-- ---- the runners ----

-- Lets virtual time pass for the runners. A new one starts when the newest dies or begins to drain.
function Workers:advance(now_ms)
  local running = {}
  for _, runner in ipairs(self.runners) do
    self.checks:review(runner)
    runner.process:run(now_ms)
    running[#running + 1] = not runner.process.is_over and runner or nil
  end
  self.runners = running
  local newest = self.newest
  local has_work = next(self.actions) or self.selects[1]
  if not has_work or newest and now_ms < newest.ends_ms then return end
  if newest and math.random() < KILLED then
    newest.process.is_over = true
  elseif newest then
    runners.drain(newest, function() self.checks:review(newest, true) end)
  end
  self.newest = runners.start(self, now_ms)
  table.insert(running, self.newest)
end

local function next_request(queue)
  while queue[1] do
    local request = table.remove(queue, 1)
    if runners.is_awaited(request) then return request end
  end
end

-- Returns the arguments of a request, the function that gets its outcome, its caller, and the
-- name of its SELECT if it is one. `on_result` is called if the request has succeeded.
function Workers:send(request, on_result)
  return request.arguments,
    function(operation)
      local now_ms = operation.returned_us // 1000
      self:advance(now_ms)
      if operation.result ~= nil and on_result then on_result(operation) end
      if request.runner and runners.is_awaited(request) then
        runners.deliver(request, operation)
        self:advance(now_ms)
      end
    end,
    callers.WORKER,
    request.select
end

-- ---- the outside worker ----

-- Returns the next command of a worker that obeys no rules. It loses calls and answers, repeats
-- calls, and runs and answers calls long after their leases have expired.
function Workers:outside_command(random)
  local answers, calls = {}, self.outside
  self.outside = {}
  for _, text in ipairs(calls) do
    local is_late = random:boolean(LATE)
    if is_late or random:boolean(REPEATED) then table.insert(self.outside, text) end
    if not is_late and not random:boolean(DIES) then
      local call = json.decode(text)
      local answer = run_action(self.actions[call.action], call)
      if not random:boolean(UNANSWERED) then answers[#answers + 1] = answer end
    end
  end

  -- While an action hangs, this worker would hide that the runner neglects the other actions.
  local may_take = not (self.newest and self.newest.has_hanging_action)
  return {
    answers = answers,
    actions = names.of(self.actions),
    take = may_take and random:boolean(TAKES) and random(8) or 0,
    lease_ms = random(50, 1000),
  }
end

-- ---- the requests ----

function Workers:work(random)
  local request = next_request(self.queues.work) or { arguments = self:outside_command(random) }
  return self:send(request, function(operation)
    for _, call in ipairs(operation.result.calls) do
      if request.runner then
        call.timeout_ms = math.min(call.timeout_ms, request.runner.timeout_ms)
      else
        table.insert(self.outside, json.encode(call))
      end
    end
    self.checks:worked(request, operation)
  end)
end

-- Half of these queries are those of the runners. The others look for an action that starves.
function Workers:ready(random)
  local request = random:boolean() and next_request(self.queues.ready)
  if request or not self.newest then return self:send(request or { arguments = {} }) end
  local runner, action = self.newest, random:choice(self.newest.actions)
  local sent_ms = runner.process.now_ms
  return self:send({ arguments = { actions = { action } } }, function(operation)
    local is_fresh = operation.consistency ~= "stale"
      and runner.process.now_ms - sent_ms <= runner.prompt_ms
    if is_fresh and runner == self.newest then
      self.checks:probed(runner, action, operation.result)
    end
  end)
end

---Adds workers to `part`, which is the table that a module gives to the simulator: the requests
---`work` and `ready` with their weights, and the invariant `healthy_work_finishes`. Returns `part`.
---@param part table has the tables commands, queries, weights and invariants
---@param name string the module's name in the app
---@param actions table<string, fun(input: any, call: table): any>
---@param files table<string, string> the app's texts by path
---@param selects? string[] the SELECTs that the runners also run
function M.add(part, name, actions, files, selects)
  local self = setmetatable({
    name = name,
    actions = actions,
    selects = selects or {},
    files = files,
    checks = checks.new(),
    queues = { work = {}, ready = {} },
    runners = {},
    outside = {}, -- the calls that the outside worker holds, as JSON
  }, Workers)
  function part.commands.work(random) return self:work(random) end
  function part.queries.ready(random) return self:ready(random) end
  part.weights.work, part.weights.ready = 8, 4
  function part.invariants.healthy_work_finishes()
    return not self.checks.problem, self.checks.problem
  end
  return part
end

return M
