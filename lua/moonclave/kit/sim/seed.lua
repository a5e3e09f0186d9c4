-- Runs one seed of an app, and checks the app's model and invariants. The simulator's result is
-- extended with the run's faults (`strikes`) and requests (`asks`).
--
-- If the app has a membership policy, a run of membership.lua comes first. A trim that was shrunk
-- from one of the two runs selects that run.
local core = require "moonclave.simcore"
local callers = require "moonclave.kit.sim.callers"
local collections = require "moonclave.base.collections"
local membership = require "moonclave.kit.sim.membership"
local records = require "moonclave.kit.sim.record"
local trims = require "moonclave.kit.sim.trim"
local workloads = require "moonclave.kit.sim.workload"

local M = {}

---@class moonclave.sim.seed_options
---@field seed integer
---@field trim? moonclave.sim.trim
---@field disk? "model"|"sqlite"
---@field trace? boolean|string
---@field long_calls? boolean
---@field divergence? boolean
---@field lost_writes? boolean
---@field levels? boolean
---@field steps? integer
---@field record? boolean  store the data for the HTML trace in result.record
---@field record_rows? integer
---@field known? table  the violation of the same run: this one ends at its `request`, if it has one
---@field report? fun(what: table) called for each fault and request as it happens, since the run
---  may be aborted

local ASK_FIELDS = "number client node kind name arguments user caller outcome result error "
  .. "consistency invoked_us returned_us index time"

-- Returns the requests, with only the fields that can be sent to another process.
local function asks_of(workload)
  local list = {}
  for i, op in ipairs(workload:history()) do
    list[i] = {}
    for field in ASK_FIELDS:gmatch "%S+" do
      list[i][field] = op[field]
    end
  end
  return list
end

-- Calls report() for each fault and request, except for requests that are left out of the run.
local function report_live(given, report)
  local struck, next_request, number = given.struck, given.next, 0
  local made = collections.set(given.asks)

  function given.struck(...)
    struck(...)
    local at, kind, time_us, what = ...
    report { strike = { number = at, kind = kind, time_us = time_us, what = what } }
  end

  function given.next(client, random)
    local kind, name, arguments, consistency, timeout_ms, user, caller =
      next_request(client, random)
    if kind then number = number + 1 end
    if kind and (made[number] or not given.only_asks) then
      report {
        ask = {
          number = number,
          client = client + 1,
          kind = kind,
          name = name,
          arguments = arguments,
          user = user,
          caller = callers.decode(caller),
        },
      }
    end
    return kind, name, arguments, consistency, timeout_ms, user, caller
  end
end

local function run_clients(app, options)
  math.randomseed(options.seed, 0)
  local workload = workloads.new(app:scenario(), options.known)
  local given = {
    seed = options.seed,
    bundle = app.bundle,
    config = app.config and core.pack(app.config),
    disk = options.disk,
    trace = options.trace,
    steps = options.steps,
    next_bundle = app.next_bundle,
    long_calls = options.long_calls,
    divergence = options.divergence,
    lost_writes = options.lost_writes,
    levels = options.levels,
  }

  local deployed = {}
  function given.deployed(time_us, index)
    deployed[1] =
      { time_us = time_us, text = ("the next version runs, at index %d"):format(index) }
  end

  trims.apply(options.trim or {}, given)
  workload:attach(given)
  if options.report then report_live(given, options.report) end
  local result = records.run(given, options)

  -- One mistake may violate both an invariant and the model.
  local is_judged = result.ok and not result.cut
    or not result.ok and result.violation.invariant:find "^app_invariant "
  local verdict = is_judged and workload:judge() or nil
  if verdict then
    verdict.time_us, verdict.step = verdict.time_us or result.virtual_us, result.steps
  end

  if not result.ok then
    result.also = verdict
  elseif verdict then
    result.ok, result.violation = false, verdict
    -- The model judges a run when it is over, and a record keeps only the end. So the run is
    -- recorded again up to the failing request, which also sets the violation's step.
    if options.record and verdict.request and not options.known then
      local again = collections.merge({ known = verdict }, options)
      again.trace = nil
      result.record = run_clients(app, again).record
    end
  end

  result.requests, result.strikes, result.tally, result.excused =
    #workload.operations, workload.strikes, workload.tally, workload.excused
  result.deployed = deployed
  if not result.ok then result.asks = asks_of(workload) end
  return result
end

---Runs one seed. An error in a function of the app's sim.lua is the violation `scenario_runs`.
---@param app moonclave.sim.app
---@param options moonclave.sim.seed_options
---@return moonclave.sim.result result has `strikes`; after a violation it has `asks` too, and
---  `also` holds a second violation if there was one
function M.run(app, options)
  local trim = options.trim or {}
  if trim.events then return membership.run(app, options) end
  local only_clients = not app.has_policy
    or trim.us
    or trim.disabled
    or trim.faults
    or trim.asks
  local tested = not only_clients and membership.run(app, options)
  if tested and not tested.ok then return tested end
  local result = run_clients(app, options)
  result.policy_events = tested and #tested.happened or nil
  return result
end

return M
