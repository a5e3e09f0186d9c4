-- A leader holds the replicated time instead of moving it by more than 30 days, until a simulated
-- operator confirms or corrects the clocks (src/sim/faults/time_hold.c).
local depth = require "support.depth"
local merged = require "support.merged"
local search = require "search.sim.search"
local sim = require "support.sim"

local APP, DAY_S = "spec/search/sim/app_timer", 86400

-- Runs the seeds. In a deep search, they must meet each of the situations.
local function check_seeds(count, options, situations)
  local found = search.seeds(merged(options, { first = 1, last = count, jobs = 2 }))
  local first = found.violations[1]
  if first then
    local replay = sim.replay_command(merged(options, { seed = first.seed }))
    error(("%s\n  replay: %s"):format(first.text, replay), 0)
  end
  local counts = {}
  for i, name in ipairs(situations) do
    local met = found.sums["coverage." .. name]
    assert.is_true(met > 0 or not depth.is_deep, name .. " was never met")
    counts[i] = ("%d %s"):format(met, name)
  end
  print(("    %d seeds: %s"):format(count, table.concat(counts, ", ")))
end

describe("seeds in which the clocks are often wrong", function()
  it(
    "keep every invariant while operators confirm or correct the clocks",
    function()
      check_seeds(depth(3, 60), { clock_jumps = true }, {
        "time_holds",
        "time_holds_of_new_leaders",
        "time_holds_confirmed",
        "time_holds_corrected",
      })
    end
  )

  it(
    "keep every invariant when the restore of an old backup holds the time",
    function()
      check_seeds(
        depth(3, 60),
        { clock_jumps = true, restores = true, machine = "lua", app = APP },
        { "restores_held", "time_holds_confirmed" }
      )
    end
  )
end)

describe("a cluster of the test kit", function()
  local function jump(c, days)
    for _, node in ipairs { "n1", "n2", "n3" } do
      c:clock_jump(node, days * DAY_S)
    end
  end

  -- Returns by how many days the replicated time is ahead of the virtual clock, and is held.
  local function days(c)
    local status = c:status(c:leader())
    local function rounded(ms) return math.floor(ms / 1000 / DAY_S + 0.5) end
    return { ahead = rounded(status.time_ms - c:time()), held = rounded(status.time_held_ms) }
  end

  it("holds the time after a long jump of the clocks, and then follows them", function()
    local c <close> = sim.cluster { app = APP }
    jump(c, 200)
    c:run(10)
    assert.same({ ahead = 0, held = 200 }, days(c))
    c:run(110)
    assert.same({ ahead = 200, held = 0 }, days(c))
  end)

  it("ignores a long jump of the clocks that is soon corrected", function()
    local c <close> = sim.cluster { app = APP }
    jump(c, 200)
    c:run(10)
    jump(c, -200)
    c:run(110)
    assert.same({ ahead = 0, held = 0 }, days(c))
  end)

  it("has the present time at once after all nodes were down for months", function()
    local c <close> = sim.cluster { app = APP }
    for _, node in ipairs { "n1", "n2", "n3" } do
      c:crash(node)
    end
    c:run(90 * DAY_S)
    for _, node in ipairs { "n1", "n2", "n3" } do
      c:restart(node)
    end
    c:settle()
    assert.same({ ahead = 0, held = 0 }, days(c))
  end)

  it("does not hold the time after months in which it was idle", function()
    local c <close> = sim.cluster { app = "spec/search/sim/app" }
    c:run(90 * DAY_S)
    c:crash(c:leader())
    c:settle()
    assert.same({ ahead = 0, held = 0 }, days(c))
  end)
end)
