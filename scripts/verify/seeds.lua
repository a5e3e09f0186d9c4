-- Runs simulated clusters for some time, with seeds that the specs do not use. `make seeds` calls
-- this.
--   scripts/verify/seeds [MINUTES] [FIRST_SEED]
-- It takes turns of about a minute: the simulator's own workload, and the key-value example, each
-- on the model of the store and on the real store; and the example in `moonclave sim`. For a
-- violation it prints the command that replays it, and continues. The last line has the totals. The
-- exit code is 1 if there was a violation.
local build = os.getenv "BUILD" or "build"
local search = require "search.sim.search"
local sim = require "support.units.sim"

local minutes = tonumber(arg[1] or 10)
local seed = math.tointeger(tonumber(arg[2] or os.time()))
if not minutes or minutes <= 0 or not seed then
  io.stderr:write "usage: scripts/verify/seeds [MINUTES] [FIRST_SEED]\n"
  os.exit(2)
end

local CHUNK = 400 -- seeds of the own workload in one go
local totals = { seeds = 0, steps = 0, hours = 0, violations = 0 }
local ends = os.time() + minutes * 60
local began = os.time()

local function say(...)
  io.write(os.date "%H:%M:%S  ", string.format(...), "\n")
  io.flush()
end

local function add(name, seeds, steps, hours, violations)
  totals.seeds, totals.steps = totals.seeds + seeds, totals.steps + steps
  totals.hours, totals.violations = totals.hours + hours, totals.violations + violations
  say(
    "%-28s seeds %d on, %d seeds, %.2f simulated hours, %d violations",
    name,
    seed,
    seeds,
    hours,
    violations
  )
end

-- Runs the specs' simulator with an app, or with its own workload if `app` is nil.
local function by_specs(app, disk, count)
  local found =
    search.seeds { first = seed, last = seed + count - 1, jobs = 2, app = app, disk = disk }
  for _, violation in ipairs(found.violations) do
    say(
      "VIOLATION of %s: seed %d, disk %s: %s",
      violation.invariant,
      violation.seed,
      disk,
      violation.text
    )
    say("  replay: %s", sim.replay_command { seed = violation.seed, app = app, disk = disk })
  end
  local sums = found.sums
  add(
    (app or "own workload") .. ", " .. disk,
    sums.seeds or 0,
    sums.steps or 0,
    (sums.virtual_us or 0) / 3.6e9,
    #found.violations
  )
end

-- Runs the key-value example in the program's simulator.
local function by_program()
  local flags = ("--seeds 200 --seed %d --all --shrink-seconds 0"):format(seed)
  local command = ("%s/moonclave sim examples/kv %s 2>&1"):format(build, flags)
  local pipe = assert(io.popen(command))
  local text = pipe:read "a"
  pipe:close()
  local seeds, violations, hours =
    text:match "sim: (%d+) seeds?, (%d+) violations?, ([%d.]+) simulated hours"
  local steps = text:match "(%d+) raft steps"
  if not seeds then error("moonclave sim printed:\n" .. text) end
  if violations ~= "0" then io.write(text) end
  add(
    "moonclave sim examples/kv",
    tonumber(seeds),
    tonumber(steps or 0),
    tonumber(hours),
    tonumber(violations)
  )
end

local rounds = {
  function() by_specs(nil, "model", CHUNK) end,
  function() by_specs(nil, "sqlite", CHUNK // 4) end,
  function() by_specs("examples/kv", "model", 200) end,
  function() by_specs("examples/kv", "sqlite", 60) end,
  by_program,
}
say("%g minutes, from seed %d on", minutes, seed)
repeat
  for _, round in ipairs(rounds) do
    if os.time() < ends then round() end
  end
  seed = seed + CHUNK
until os.time() >= ends

say(
  "%d seeds, %d violations, %.2f simulated hours, %d steps, %d s",
  totals.seeds,
  totals.violations,
  totals.hours,
  totals.steps,
  os.time() - began
)
os.exit(totals.violations == 0 and 0 or 1)
