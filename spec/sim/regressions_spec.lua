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
    "a wiped node refused its previous peers as WIPED, they believed it, "
      .. "and the whole cluster stood still",
    function()
      sound_runs(
        269,
        5,
        function(coverage) return coverage.wipes > 0 and coverage.hellos_refused > 0 end,
        { nodes = 3 }
      )
    end
  )

  it(
    "a server that had joined again under its old id led by a configuration that meant "
      .. "its old incarnation",
    function()
      sound_runs(
        102,
        3,
        function(coverage) return coverage.joins > 1 and coverage.retirements > 1 end
      )
    end
  )

  it(
    "members that knew only an old incarnation turned joiners away for good, "
      .. "and did not hear their leader",
    function()
      sound_runs(
        43,
        3,
        function(coverage) return coverage.rejoins > 0 and coverage.retirements > 0 end
      )
    end
  )

  it("a learner that had caught up slowly never became a voter in an idle cluster", function()
    sound_runs(14, 3, function(coverage) return coverage.joins > 2 end)
  end)

  it("a removed server that was cut off, its connections alive, was never told", function()
    sound_runs(
      316,
      3,
      function(coverage) return coverage.retirements > 0 and coverage.one_way_partitions > 0 end
    )
  end)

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
    "an abandoned restore prevented snapshots in an idle cluster, "
      .. "so a diverged node was never repaired",
    function()
      local result = sim.run { seed = 99, restores = true }
      assert.is_true(result.ok and result.coverage.divergences_repaired > 0, sim.report(result))
    end
  )

  it(
    "a leader took no snapshot while a diverged node fetched one, "
      .. "and its log filled its small disk",
    function()
      local result = sim.run { seed = 4694 }
      assert.is_true(result.ok, sim.report(result))
      assert.is_true(
        result.coverage.with_small_disks > 0 and result.coverage.divergences_repaired > 0
      )
    end
  )

  it(
    "a follower stored entries without applying them, and then its next snapshot no longer fitted",
    function()
      local result = sim.run { seed = 2752 }
      assert.is_true(result.ok and result.coverage.with_small_disks > 0, sim.report(result))
    end
  )

  it(
    "the smallest disk had to take a new leader's whole log before any of it was known "
      .. "to be committed",
    function()
      local result = sim.run { seed = 487, small_disks = true }
      assert.is_true(result.ok, sim.report(result))
    end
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

  it(
    "a disputed leader removed itself, and withheld the snapshot that a voter "
      .. "needed to commit that",
    function()
      local result =
        sim.run { seed = 9415, app = "spec/sim/tables", duration = 5, divergence = true }
      assert.is_true(result.ok and result.coverage.divergences_disputed > 0, sim.report(result))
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
    "queries that a halted leader could never answer filled what may wait there: "
      .. "the skip was refused",
    function()
      local function met(coverage)
        return coverage.poison_skips > 0 and coverage.queries_failed > 100
      end
      sound_runs(992, 3, met, { poison = true })
    end
  )

  it(
    "members that had moved were called where they, or others under their ids, had been once",
    function()
      for _, seed in ipairs { 5545, 5650, 5726, 5890 } do
        sound_runs(
          seed,
          1,
          function(coverage) return coverage.moves > 0 and coverage.rejoins > 0 end
        )
      end
    end
  )

  it(
    "a node that was to join asked a removed server again and again, as that one called, "
      .. "and nobody else",
    function()
      sound_runs(
        583,
        2,
        function(coverage) return coverage.rejoins > 0 and coverage.retirements > 1 end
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
