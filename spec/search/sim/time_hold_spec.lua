-- A leader holds the replicated time instead of moving it by more than 30 days, until a simulated
-- operator confirms or corrects the clocks (src/tools/sim/faults/time_hold.c).
local search = require "search.sim.search"
local sim = require "support.units.sim"

local APP, DAY_S = "spec/search/sim/app_timer", 86400

-- Runs the seeds. In a deep search, they must meet each of the situations.
local function check_seeds(options, situations)
  local sums, counts = search.check({ 3, 15, 60 }, options, situations), {}
  for i, name in ipairs(situations) do
    counts[i] = ("%d %s"):format(sums["coverage." .. name], name)
  end
  print(("    %d seeds: %s"):format(sums.seeds, table.concat(counts, ", ")))
end

describe("seeds in which the clocks are often wrong", function()
  it(
    "keep every invariant while operators confirm or correct the clocks",
    function()
      check_seeds({ clock_jumps = true }, {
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
        { clock_jumps = true, restores = true, machine = "lua", app = APP },
        { "restores_held", "time_holds_confirmed" }
      )
    end
  )

  it("keep every invariant when a new cluster loses its only entry with a time", function()
    local result = sim.run { seed = 9659, long_calls = true }
    assert(result.ok, sim.report(result))
  end)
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
