-- Backups are restored through the log under all faults. A restore happens entirely or not at all,
-- at the same index on every node, and later replies must agree with the restored state.
local search = require "search.sim.search"
local sim = require "support.units.sim"

describe("restores of backups", function()
  it("keep every invariant while nodes are killed, cut off and restarted", function()
    local sums = search.check({ 4, 25, 100 }, { restores = true }, function(sums)
      for _, what in ipairs { "begun", "done", "aborted", "left", "rejected", "retried", "lost" } do
        assert.is_true(sums["coverage.restores_" .. what] > 0, what .. " was never met")
      end
    end)
    print(
      ("    %d seeds: %d restores begun, %d done, %d given up, %d rejected for damage"):format(
        sums.seeds,
        sums["coverage.restores_begun"],
        sums["coverage.restores_done"],
        sums["coverage.restores_aborted"],
        sums["coverage.restores_rejected"]
      )
    )
  end)

  it("keep every invariant on the real store, and with a Lua state machine #extra", function()
    for _, options in ipairs {
      { restores = true, disk = "sqlite" },
      { restores = true, machine = "lua", app = "spec/search/sim/app" },
    } do
      assert.is_true(search.check({ 4, 4, 10 }, options)["coverage.restores_begun"] > 0)
    end
  end)

  it("happen only with the option `restores` #extra", function()
    local without, with = sim.run { seed = 3 }, sim.run { seed = 3, restores = true }
    assert.are.equal(0, without.coverage.restores_begun)
    assert.is_true(with.coverage.restores_begun > 0)
    assert.are.equal(with.trace_hash, sim.run({ seed = 3, restores = true }).trace_hash)
  end)
end)
