-- Searches seeds in child processes: the library for the specs here.
--
--   local found = search.seeds { first = 1, last = 2000, mutant = "double_vote", stop = true }
--   found.violations   array of { seed, invariant, text }, ascending; an assert that ended a
--                      process counts as one
--   found.sums         seeds, steps, virtual_us, cpu_s, coverage.*, state.* (the cells of
--                      spec/support/native/sim/checks/coverage.c)
--
-- A runner that does not start, or ends with a Lua error, is no violation: `seeds` raises an error.
local depth = require "support.depth"
local merged = require "support.merged"
local sim = require "support.units.sim"

local M = {}

local runner = debug.getinfo(1, "S").source:match "^@(.*)search%.lua$" .. "runner.lua"

local function quote(text) return "'" .. tostring(text):gsub("'", "'\\''") .. "'" end

local function command(options, first, stride)
  local words = {}
  if options.cpath then words[#words + 1] = "LUA_CPATH=" .. quote(options.cpath) end
  if options.mutant then words[#words + 1] = "MOONCLAVE_MUTANT=" .. options.mutant end
  for _, word in ipairs { "lua5.4", runner, first, options.last, stride } do
    words[#words + 1] = quote(word)
  end
  for _, name in ipairs {
    "nodes",
    "machine",
    "app",
    "outcome_only",
    "crash_loop",
    "copies",
    "late",
    "divergence",
    "restores",
    "lost_writes",
    "levels",
    "clock_jumps",
    "deploys",
    "disk",
    "policy",
    "slow_links",
    "long_calls",
    "long_queries",
    "small_disks",
    "purges",
    "frequent",
  } do
    if options[name] then words[#words + 1] = quote(name .. "=" .. tostring(options[name])) end
  end
  if options.stop then words[#words + 1] = "stop=1" end
  return table.concat(words, " ") .. " 2>&1"
end

local function read(pipe, found)
  local seed, complaint, ended = nil, nil, false
  for line in pipe:lines() do
    local word, rest = line:match "^(%a+) (.*)$"
    if word == "seed" then
      seed = math.tointeger(rest)
    elseif word == "violation" then
      local at, invariant, text = rest:match "^(%d+) (%S+) (.*)$"
      table.insert(
        found.violations,
        { seed = math.tointeger(at), invariant = invariant, text = text }
      )
    elseif word == "sum" then
      local count, name = rest:match "^(%d+) (.+)$"
      found.sums[name] = (found.sums[name] or 0) + math.tointeger(count)
    elseif word == "cpu" then
      ended = true
      found.sums.cpu_s = (found.sums.cpu_s or 0) + tonumber(rest)
    else
      complaint = complaint and complaint .. " " .. line or line
    end
  end
  pipe:close()
  if ended then return end
  complaint = complaint or "no reason given"
  if not seed or complaint:find "stack traceback:" then
    error(
      ("runner.lua failed %s: %s"):format(seed and "in seed " .. seed or "to start", complaint),
      0
    )
  end
  table.insert(found.violations, { seed = seed, invariant = "process_ended", text = complaint })
end

-- Adds to `found`, if that is given.
function M.seeds(options, found)
  local jobs, pipes = options.jobs or 1, {}
  found = found or { violations = {}, sums = {} }
  for job = 1, jobs do
    pipes[job] = assert(io.popen(command(options, options.first + job - 1, jobs)))
  end
  for _, pipe in ipairs(pipes) do
    read(pipe, found)
  end
  table.sort(found.violations, function(a, b) return a.seed < b.seed end)
  return found
end

local function assert_no_violation(found, options)
  local lines = { ("%d of the seeds failed:"):format(#found.violations) }
  for _, violation in ipairs { table.unpack(found.violations, 1, 5) } do
    local replay = sim.replay_command(merged(options, { seed = violation.seed }))
    lines[#lines + 1] = violation.text .. "\n  replay: " .. replay
  end
  if found.violations[1] then error(table.concat(lines, "\n"), 0) end
end

-- Runs seeds from 1 on with these options of sim.run, as depth.until_met describes, and returns
-- their sums. Raises an error if a seed has a violation. `situations` is optional. It lists the
-- coverage counters that the seeds must meet, or is a function that asserts such facts of the sums.
function M.check(counts, options, situations)
  local found = { violations = {}, sums = {} }
  local function play(first, last)
    M.seeds(merged(options, { first = first, last = last, jobs = 2 }), found)
    assert_no_violation(found, options)
    assert(found.sums.seeds == last, "some seeds were not played")
  end
  depth.until_met(counts, play, function()
    if type(situations) == "function" then return situations(found.sums) end
    for _, name in ipairs(situations or {}) do
      assert(found.sums["coverage." .. name] > 0, name .. " was never met")
    end
  end)
  return found.sums
end

-- Where the modules of a build with mutants are; nil: there is none.
function M.mutants_cpath()
  local cpath, build = os.getenv "MOONCLAVE_MUTANTS_CPATH", os.getenv "MOONCLAVE_MUTANTS_BUILD"
  if not cpath and build then cpath = build .. "/spec/?.so;" .. build .. "/lua/?.so" end
  if not cpath then return nil end
  local file = io.open((cpath:match "^[^;]*":gsub("%?", "moonclave/simcore")))
  if file then file:close() end
  return file and cpath .. ";;" or nil
end

return M
