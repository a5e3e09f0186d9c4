-- The clients of one run. They send the requests that an app's sim.lua defines and record the
-- outcomes, which are then checked against the model. A callback ends the run by raising a
-- violation, which is a table with `invariant` and `detail`.
local app_health = require "moonclave.node.monitor.app"
local callers = require "moonclave.kit.sim.callers"
local collections = require "moonclave.base.collections"
local core = require "moonclave.simcore"
local model_checker = require "moonclave.kit.linearizable.model"
local names = require "moonclave.base.names"
local randoms = require "moonclave.kit.sim.random"
local rows = require "moonclave.kit.sim.rows"
local tallies = require "moonclave.kit.sim.tally"
local values = require "moonclave.kit.linearizable.values"
local words = require "moonclave.kit.sim.words"

local M = {}
M.__index = M

local STALE, STATE_EVERY, MODEL_STEPS = 0.05, 20, 200000
local WRITES_PER_SKIP = 16 -- A shrunk run has fewer, so fsm.invariants are checked after each.

---@param scenario moonclave.sim.scenario  of app:scenario()
---@param known? table  a result of `judge` for the same run, which then ends at that request
function M.new(scenario, known)
  return setmetatable({
    scenario = scenario,
    known = known,
    operations = {},
    took_effect = {},
    strikes = {},
    tally = scenario.tally or {},
    on_end = {},
    excused = {}, -- the first Lua error of each function that may have got senseless arguments
  }, M)
end

local function results_of(operation, fine, ...)
  if fine then return ... end
  local context = operation and "\nafter " .. words.request(operation) or ""
  error { invariant = "scenario_runs", detail = ... .. context }
end

-- Calls code of sim.lua, whose error is a violation. `operation` is the request that it is about.
local function protected(operation, body, ...)
  return results_of(operation, xpcall(body, values.error_text, ...))
end

-- A Lua error in the app is a violation, unless wild arguments may have caused it (app.lua). Such
-- arguments may also be passed on to any timer.
local function note_crash(self, kind, name, err, operation)
  local what = kind .. " " .. name
  for _, entry in ipairs(self.scenario.list) do
    if entry.is_wild and (not operation or entry.kind == kind and entry.name == name) then
      self.excused[what] = self.excused[what] or err.message
      return
    end
  end

  local shown = operation and " " .. values.show(operation.arguments) or ""
  local detail = ("the %s%s fails with a Lua error:\n%s"):format(what, shown, err.message)
  if err.traceback then detail = detail .. ("\n" .. err.traceback):gsub("\n%s*", "\n  ") end
  error { invariant = ("%s_runs %s"):format(kind, name), detail = detail }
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
  core.pack(request) -- raises an error unless it is plain data
  return entry.kind,
    entry.name,
    arguments,
    consistency,
    nil,
    request.user,
    callers.encode(request.caller)
end

-- Checks the invariants of sim.lua, and that the app's health functions work. `health` is the
-- result of fsm_health (src/replicated/fsm/fsm.h).
local function check_state(invariants, index, state, health)
  for _, outcome in pairs(health.functions) do
    -- The simulator has injected this failure. The invariants would get incomplete problems.
    if outcome.reason == "no_memory" then return end
  end

  local function violate(name, why)
    local detail = ("after index %d: %s: %s"):format(index, name, why or "it does not hold")
    error { invariant = "app_invariant " .. name, detail = detail }
  end

  local problems = app_health.reported(health)
  for _, problem in ipairs(problems) do
    if problem.code == "health_failed" then
      violate("health", ("%s: %s"):format(problem.text, problem.detail))
    end
  end

  for _, name in ipairs(names.of(invariants)) do
    local is_true, why = protected(nil, invariants[name], state, problems)
    if not is_true then violate(name, why) end
  end
end

local function note_outcome(self, operation)
  operation.invoked, operation.returned =
    operation.invoked_us / 1e6, operation.returned_us / 1e6
  self.operations[#self.operations + 1] = operation
  if self.known and self.known.request == operation.number then error(self.known) end

  local err = operation.error
  if operation.outcome == "ok" and err and err.code == "command_failed" then
    note_crash(self, operation.kind, operation.name, err, operation)
  end

  local on_end = self.on_end[operation.client]
  if on_end then
    operation.time = operation.time or (self.took_effect[operation.number] or {}).time
    protected(operation, on_end, operation)
  end

  if operation.outcome ~= "unknown" then
    tallies.note(self.tally, operation.kind, operation.name, err)
    if self.scenario.answered then protected(operation, self.scenario.answered, operation) end
  end
end

---Puts the callbacks into the options of simcore.
function M:attach(options)
  local settings = self.scenario.settings
  local random, stale = randoms.new(0), settings.stale or STALE
  options.next = function(client, seed)
    return protected(nil, next_request, self, client + 1, random, seed, stale)
  end

  options.ended = function(operation) note_outcome(self, operation) end
  options.timer_failed = function(name, err) note_crash(self, "timer", name, err) end
  options.applied = function(number, index, time)
    self.took_effect[number] = { index = index, time = time }
  end
  options.struck = function(number, kind, time_us, what)
    self.strikes[#self.strikes + 1] =
      { number = number, kind = kind, time_us = time_us, what = what }
  end

  local every = settings.state_every or STATE_EVERY
  options.state = function(...) check_state(self.scenario.invariants or {}, ...) end
  options.state_every = every
  options.changed = rows.observer(
    function(writes) return math.min(writes // WRITES_PER_SKIP, every - 1) end
  )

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

---Checks the history with the model. Returns nil, or the violation. That has the number and the end
---of the request at fault, if one is known.
---@return { invariant: string, detail: string, request: integer?, time_us: integer? }?
function M:judge()
  local model, stepped = self.scenario.model, nil
  if not model then return nil end
  local watched = collections.merge({}, model)
  function watched.step(state, operation)
    stepped = operation
    return model.step(state, operation)
  end

  local options = { steps_max = self.scenario.settings.model_steps or MODEL_STEPS }
  local fine, is_linearizable, text, operation =
    xpcall(model_checker.check, values.error_text, self:history(), watched, options)
  local invariant = "model"
  if not fine then
    invariant, text, operation = "scenario_runs", is_linearizable, stepped
  elseif is_linearizable then
    return nil
  elseif is_linearizable == nil and not operation then
    invariant = "model_undecided"
    text = text
      .. ": raise model_steps in the settings of sim.lua, or give the model a partition"
  end

  operation = operation or {}
  return {
    invariant = invariant,
    detail = text,
    request = operation.number,
    time_us = operation.returned_us,
  }
end

return M
