-- Runs many seeds in child processes, one for each core. If an assert aborts a process, only that
-- seed fails, with the violation "process_ended".
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local core = require "moonclave.simcore"
local luacov = require "moonclave.kit.observe.luacov"
local seeds = require "moonclave.kit.sim.seed"
local tallies = require "moonclave.kit.sim.tally"
local process = require "moonclave.process"

local M = {}

local function start_child(body)
  return process.start(function(send)
    luacov.stop()
    body(send)
  end)
end

local function process_ended(ending)
  local how = ending.signal and "by signal " .. ending.signal or "with status " .. ending.status
  local noise = ending.output:gsub("%s+$", "")
  return {
    invariant = "process_ended",
    time_us = 0,
    step = 0,
    detail = ("the process ended %s%s"):format(how, noise ~= "" and ":\n" .. noise or ""),
  }
end

-- ---- finding the first run with a wanted result ----

-- Starts a process that executes the runs `from`, `from + stride` ... until a result is `wanted`.
-- Returns a job for `hear`.
local function start_list(app, list, from, stride, wanted)
  local child = start_child(function(send)
    for i = from, #list, stride do
      send(core.pack { begins = i })
      local given = collections.merge({}, list[i])
      given.report = function(what) send(core.pack(what)) end
      local fine, result = pcall(seeds.run, app, given)
      if fine and wanted(result) then
        send(core.pack { result = result })
        return
      end
    end
    send(core.pack { done = true })
  end)
  return { child = child, at = from, strikes = {}, asks = {} }
end

-- Reads a process's messages, which report its current run and the wanted result. Returns true if
-- the process has ended.
local function hear(job)
  for message in job.child.take, job.child do
    local what = core.unpack(message)
    if what.begins then
      job.at, job.strikes, job.asks = what.begins, {}, {}
    end
    if what.strike then table.insert(job.strikes, what.strike) end
    if what.ask then table.insert(job.asks, what.ask) end
    job.result, job.done = job.result or what.result, job.done or what.done
  end
  local ending = job.child:ended()
  if ending and not job.result and not job.done then
    job.result =
      { ok = false, violation = process_ended(ending), strikes = job.strikes, asks = job.asks }
  end
  return ending ~= nil
end

---Executes the runs of the list in several processes, and returns the first run in list order whose
---result is `wanted`. If a process is aborted, its run has the violation "process_ended", with the
---faults and requests up to that point. A run whose sim.lua does not load is never wanted.
---@param app moonclave.sim.app
---@param list moonclave.sim.seed_options[]
---@param jobs integer
---@param wanted fun(result: table): boolean
---@param deadline? number  of channel.clock
---@return integer? index
---@return moonclave.sim.result? result
---@return integer tried
function M.first(app, list, jobs, wanted, deadline)
  local running, best, tried = {}, nil, 0
  for i = 1, math.min(jobs, #list) do
    running[i] = start_list(app, list, i, jobs, wanted)
  end

  while #running > 0 do
    process.wait(collections.pluck(running, "child"), 0.2)
    for i = #running, 1, -1 do
      local job = running[i]
      local before = job.at
      local over = hear(job)
      tried = tried + (job.at - before) // jobs

      if over then
        tried = tried + 1
        if job.result and wanted(job.result) and not (best and best.index < job.at) then
          best = { index = job.at, result = job.result }
        elseif job.result and not wanted(job.result) and job.at + jobs <= #list then
          running[#running + 1] = start_list(app, list, job.at + jobs, jobs, wanted)
        end
        table.remove(running, i)
      elseif (best and best.index < job.at) or (deadline and channel.clock() >= deadline) then
        job.child:kill()
        table.remove(running, i)
      end
    end
  end
  return best and best.index, best and best.result, tried
end

---Runs one seed in its own process.
---@return moonclave.sim.result? result  nil: its sim.lua did not load
function M.run(app, options)
  return (select(2, M.first(app, { options }, 1, function() return true end)))
end

-- ---- a range of seeds ----

---@class moonclave.sim.search
---@field first integer
---@field last integer
---@field jobs integer
---@field options moonclave.sim.seed_options  without the seed
---@field seconds? number      stop after this time
---@field all? boolean         continue after a violation
---@field situations? boolean  also count the situations that occurred in the runs
---@field coverage? table      measures the app's line coverage (observe/coverage.lua)

local function run_counted(app, options, coverage)
  if not coverage then return seeds.run(app, options) end
  local result, lines = coverage:count(function() return seeds.run(app, options) end)
  result.lines = lines
  return result
end

-- Starts a process that runs every search.jobs-th seed, beginning with `from`.
local function start_job(app, search, from)
  return {
    from = from,
    child = start_child(function(send)
      for seed = from, search.last, search.jobs do
        send(core.pack { begins = seed })
        local options = collections.merge({ seed = seed }, search.options)
        local fine, result = pcall(run_counted, app, options, search.coverage)
        if not fine then
          send(core.pack { problem = ("seed %d: %s"):format(seed, result) })
          return
        end

        if result.ok then result.strikes = nil end
        if not search.situations then result.coverage = nil end
        send(core.pack { result = result })
      end
      send(core.pack { done = true })
    end),
  }
end

local function add(sums, result)
  sums.seeds = sums.seeds + 1
  for _, name in ipairs { "steps", "virtual_us", "requests", "policy_events" } do
    sums[name] = sums[name] + (result[name] or 0)
  end
  tallies.add(sums.tally, result.tally)
  for what, text in pairs(result.excused or {}) do
    if not sums.excused[what] or result.seed < sums.excused[what].seed then
      sums.excused[what] = { seed = result.seed, text = text }
    end
  end
  for _, kind in ipairs { "coverage", "lines" } do
    for name, count in pairs(result[kind] or {}) do
      sums[kind][name] = (sums[kind][name] or 0) + count
    end
  end
end

local function note_violation(state, seed, result)
  table.insert(state.violations, { seed = seed, result = result })
  table.sort(state.violations, function(a, b) return a.seed < b.seed end)
end

-- Reads a job's new messages. Returns false if the job has ended.
local function listen(state, job)
  for message in job.child.take, job.child do
    local what = core.unpack(message)
    if what.begins then job.seed = what.begins end
    state.problem = state.problem or what.problem
    if what.done then job.done = true end
    if what.result then
      add(state.sums, what.result)
      job.finished = job.seed
      if not what.result.ok then note_violation(state, job.seed, what.result) end
    end
  end

  local ending = job.child:ended()
  if not ending then return true end
  if not job.done and not state.problem and job.seed and job.finished ~= job.seed then
    state.sums.seeds = state.sums.seeds + 1
    note_violation(
      state,
      job.seed,
      { ok = false, violation = process_ended(ending), strikes = {}, asks = {} }
    )
    job.died = true
  end
  return false
end

---Runs a range of seeds; calls `progress(state)` a few times a second. After a violation it still
---finishes all smaller seeds, so that the same seed is reported for any number of jobs.
---@param app moonclave.sim.app
---@param search moonclave.sim.search
---@param progress? fun(state: table)
---@return { sums: table, violations: { seed: integer, result: table }[], problem: string?, seconds:
---  number }
function M.search(app, search, progress)
  local began = channel.clock()
  local state = {
    sums = {
      seeds = 0,
      steps = 0,
      virtual_us = 0,
      requests = 0,
      policy_events = 0,
      coverage = {},
      lines = {},
      tally = {},
      excused = {},
    },
    violations = {},
    seconds = 0,
    planned = search.last - search.first + 1,
    limit = search.seconds,
  }

  local jobs = {}
  for i = 1, math.min(search.jobs, state.planned) do
    jobs[i] = start_job(app, search, search.first + i - 1)
  end

  local function is_needed(seed)
    return search.all or #state.violations == 0 or seed < state.violations[1].seed
  end

  while #jobs > 0 do
    process.wait(collections.pluck(jobs, "child"), 0.2)
    state.seconds = channel.clock() - began
    local out_of_time = search.seconds and state.seconds >= search.seconds

    for i = #jobs, 1, -1 do
      local job = jobs[i]
      local runs = listen(state, job)
      if runs and (out_of_time or state.problem or not is_needed(job.seed or job.from)) then
        job.child:kill()
        runs = false
      elseif
        job.died
        and job.seed + search.jobs <= search.last
        and is_needed(job.seed + search.jobs)
      then
        jobs[i] = start_job(app, search, job.seed + search.jobs)
        runs = true
      end
      if not runs then table.remove(jobs, i) end
    end

    if progress then progress(state) end
  end

  if not search.all then state.violations = { state.violations[1] } end
  state.seconds = channel.clock() - began
  return state
end

return M
