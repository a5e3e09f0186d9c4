-- What the simulator has found, kept: each seed below failed once, for the reason told. What a seed
-- draws changes with src/sim/world/plan.c, so each story also says what its runs have to meet.
local merged = require "support.merged"
local sim = require "moonclave.sim"

-- Runs seeds from `first` on until `enough` of them have met what `met` asks for; all must be
-- sound.
local function sound_runs(first, enough, met, options)
  local found, seed = 0, first
  while found < enough do
    local run = merged({ seed = seed }, options)
    local result = sim.run(run)
    assert.is_true(result.ok, sim.report(result))
    if met(result.coverage) then found = found + 1 end
    seed = seed + 1
    assert.is_true(seed < first + 2000, "no seed meets it any more")
  end
end

describe("found by a seed #extra", function()
  it(
    "a leader whose disk stood just as all agreed handed over, "
      .. "and who was to follow was called not ready",
    function()
      assert.is_true(sim.run({ seed = 190, restores = true, deploys = false }).ok)
      assert.is_true(sim.run({ seed = 2745, deploys = true }).ok)
    end
  )

  -- The simulator held a session open where no time had passed since the timeout became shorter.
  it(
    "a shorter timeout ends sessions at once",
    function() assert.is_true(sim.run({ seed = 201, policy = "script" }).ok) end
  )

  it(
    "a follower had just restored a snapshot, and was called not ready before its turn",
    function()
      local result = sim.run { seed = 2390, small_disks = true }
      assert.is_true(result.ok, sim.report(result))
    end
  )

  it(
    "a short run cut off a founder from the start, and the simulator expected progress without it",
    function()
      local result =
        sim.run { seed = 799, app = "spec/sim/tables", duration = 5, divergence = true }
      assert.is_true(result.ok and result.coverage.commits > 0, sim.report(result))
    end
  )

  it("a small disk refused a migrate, and the simulator blamed the version", function()
    local result = sim.run { seed = 2, deploys = true, machine = "lua", app = "spec/sim/app" }
    assert.is_true(result.ok and result.coverage.with_small_disks > 0, sim.report(result))
  end)

  it(
    "a full disk refused a truncation decided in one term; it was tried again in a later one",
    function()
      sound_runs(
        893,
        3,
        function(coverage) return coverage.refusals > 10 and coverage.truncations > 0 end
      )
    end
  )

  it(
    "the simulator moved nodes before any had stored the first configuration, "
      .. "and blamed them for another",
    function()
      local result = sim.run { seed = 14745 }
      assert.is_true(result.ok, sim.report(result))
    end
  )

  it(
    "a leader that had slept removed a dead learner, which takes no vote, "
      .. "and was judged as if it did",
    function()
      sound_runs(
        883,
        3,
        function(coverage) return coverage.pauses > 0 and coverage.retirements > 0 end,
        { policy = "script" }
      )
    end
  )
end)
