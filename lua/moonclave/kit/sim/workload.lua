-- The clients of one run. They send the requests that an app's sim.lua defines and record the
-- outcomes, which are then checked against the model.
local app_health = require "moonclave.node.monitor.app"
local callers = require "moonclave.kit.sim.callers"
local model_checker = require "moonclave.kit.linearizable.model"
local names = require "moonclave.base.names"
local randoms = require "moonclave.kit.sim.random"
local tallies = require "moonclave.kit.sim.tally"

local M = {}
M.__index = M

local STALE, STATE_EVERY, MODEL_STEPS = 0.05, 20, 200000

---@param scenario moonclave.sim.scenario  of app:scenario()
function M.new(scenario)
  return setmetatable({
    scenario = scenario,
    operations = {},
    took_effect = {},
    strikes = {},
    tally = scenario.tally or {},
    on_end = {},
  }, M)
end

-- After the arguments, a generator may return a function that gets the outcome of its request,
-- and then the request's caller. A simulated worker may then name a SELECT to send instead.
local function next_request(self, client, random, seed, stale)
  random:_reseed(seed)
  local entry = random:weighted(self.scenario.list)
  local consistency = entry.kind == "query" and random() < stale and "stale" or nil
  local arguments, on_end, caller, select = entry.draw(random)
  if select then
    entry, consistency = { kind = "query", name = select }, nil
  end
  self.on_end[client] = type(on_end) == "function" and on_end or nil

  local request =
    { client = client, kind = entry.kind, name = entry.name, arguments = arguments }
  callers.choose(self.scenario, random, request, caller)
  return entry.kind,
    entry.name,
    arguments,
    consistency,
    nil,
    request.user,
    callers.encode(request.caller)
end

-- Returns a function that checks the app's invariants, and that its health functions work. `health`
-- is the result of fsm_health (src/replicated/fsm/fsm.h).
local function state_check(invariants)
  local list = names.of(invariants)
  return function(self, state, health)
    for _, outcome in pairs(health.functions) do
      -- The simulator has injected this failure. The invariants would get incomplete problems.
      if outcome.reason == "no_memory" then return true end
    end

    local problems = app_health.reported(health)
    for _, problem in ipairs(problems) do
      if problem.code == "health_failed" then
        self.broken = "health"
        return false, ("%s: %s"):format(problem.text, problem.detail)
      end
    end

    for _, name in ipairs(list) do
      local is_true, why = invariants[name](state, problems)
      if not is_true then
        self.broken = name
        return false,
          ("%s: %s"):format(name, why == nil and "it does not hold" or tostring(why))
      end
    end
    return true
  end
end

---Puts the callbacks into the options of simcore.
function M:attach(options)
  local settings = self.scenario.settings
  local random, stale = randoms.new(0), settings.stale or STALE
  options.next = function(client, seed)
    return next_request(self, client + 1, random, seed, stale)
  end

  options.ended = function(operation)
    operation.invoked, operation.returned =
      operation.invoked_us / 1e6, operation.returned_us / 1e6
    self.operations[#self.operations + 1] = operation
    local on_end = self.on_end[operation.client]
    if on_end then
      operation.time = operation.time or (self.took_effect[operation.number] or {}).time
      on_end(operation)
    end

    if operation.outcome ~= "unknown" then
      tallies.note(self.tally, operation.kind, operation.name, operation.error)
      if self.scenario.answered then self.scenario.answered(operation) end
    end
  end

  options.applied = function(number, index, time)
    self.took_effect[number] = { index = index, time = time }
  end
  options.struck = function(number, kind, time_us, what)
    self.strikes[#self.strikes + 1] =
      { number = number, kind = kind, time_us = time_us, what = what }
  end

  local check = state_check(self.scenario.invariants or {})
  options.state = function(_, state, health) return check(self, state, health) end
  options.state_every = settings.state_every or STATE_EVERY

  options.nodes = options.nodes or settings.nodes
  options.clients = options.clients or settings.clients
  options.state_bytes_max = settings.state_bytes_max
  options.duration_us = options.duration_us
    or settings.duration and math.floor(settings.duration * 1000000)
end

---Returns the operations sorted by number. Each command has the log index at which it was applied.
function M:history()
  table.sort(self.operations, function(a, b) return a.number < b.number end)
  for _, operation in ipairs(self.operations) do
    local effect = self.took_effect[operation.number] or {}
    operation.index, operation.time =
      operation.index or effect.index, operation.time or effect.time
  end
  return self.operations
end

---Checks the history with the model. Returns nil, or the violation.
---@return { invariant: string, detail: string, time_us: integer, step: integer }?
function M:judge()
  local model = self.scenario.model
  if not model then return nil end
  local steps_max = self.scenario.settings.model_steps or MODEL_STEPS
  local is_linearizable, text, operation =
    model_checker.check(self:history(), model, { steps_max = steps_max })
  if is_linearizable then return nil end
  if is_linearizable == nil and not operation then
    text = text
      .. ": raise model_steps in the settings of sim.lua, or give the model a partition"
  end
  return {
    invariant = (is_linearizable == false or operation) and "model" or "model_undecided",
    detail = text,
    time_us = operation and operation.returned_us or 0,
    step = 0,
  }
end

return M
