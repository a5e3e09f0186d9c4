-- Seeds with the real store (src/node/store) under every node, on a disk that loses unsynced
-- writes. After each crash the store must hold every write that it has reported. The last cases
-- check that the seeds reach the faults of disks, clocks and memory.
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "support.units.sim"

local function assert_reach_everything(sums)
  for _, name in ipairs {
    "store_crashes",
    "store_failed_opens",
    "store_kept_doubts",
    "store_checkpoints",
    "store_power_cuts",
    "store_rots_rejected",
    "store_rots_harmless",
    "store_rots_undetectable",
    "store_rots_dropped",
    "store_tears_dropped",
    "rejections",
    "disk_errors",
    "lost_writes",
    "rots",
    "rots_read",
    "lost_tails",
    "disks_abandoned",
  } do
    assert.is_true(sums["coverage." .. name] > 0, name .. " was never met")
  end
  assert.is_true(sums["state.fault blackout, someone leads"] > 0, "no blackout was played")
end

describe("clusters on the real store", function()
  it(
    "keep every invariant, and their stores keep every write that they have reported",
    function()
      local sums = search.check({ 4, 40, 300 }, { disk = "sqlite" }, assert_reach_everything)
      print(
        (
          "    %d seeds on the real store: %.2f virtual hours, %d steps, %d opens, "
          .. "%.0f s of processor time"
        ):format(
          sums.seeds,
          sums.virtual_us / 3.6e9,
          sums.steps,
          sums["coverage.starts"],
          sums.cpu_s
        )
      )
    end
  )

  it("replay to the byte, with every call of the disk in the trace hash #extra", function()
    local seen = {}
    for seed = 1, depth(1, 12) do
      local first, again =
        sim.run { seed = seed, disk = "sqlite" }, sim.run { seed = seed, disk = "sqlite" }
      assert.are.equal(first.trace_hash, again.trace_hash)
      assert.are.equal(first.state_hash, again.state_hash)
      assert.are_not.equal(first.trace_hash, sim.run { seed = seed }.trace_hash)
      assert.is_nil(seen[first.trace_hash])
      seen[first.trace_hash] = true
    end
  end)

  it("are not the default, and an unknown kind of disk is rejected", function()
    assert.are.equal(
      sim.run({ seed = 4 }).trace_hash,
      sim.run({ seed = 4, disk = "model" }).trace_hash
    )
    assert.error_matches(function() sim.run { seed = 4, disk = "floppy" } end, "floppy")
  end)
end)

-- Each is src/node/store with one check off; the seeds that the store survives must show it.
describe("a broken store #deep #plain", function()
  local cpath = search.mutants_cpath()
  if not cpath then
    pending "dies within 300 seeds (no build with mutants: MOONCLAVE_MUTANTS_BUILD)"
    return
  end
  for _, mutant in ipairs {
    "store_unsynced",
    "store_unscanned",
    "store_unadopted",
    "store_unmarked",
    "store_batch_unsynced",
    "store_torn_believed",
    "store_unsalted",
    "unsynced_snapshot",
    "store_seal_unsynced",
    "store_drop_unsaid",
    "store_vote_unproven",
  } do
    it(mutant .. " dies within 300 seeds", function()
      local found = search.seeds {
        first = 1,
        last = 300,
        cpath = cpath,
        mutant = mutant,
        disk = "sqlite",
        stop = true,
      }
      local first = assert(found.violations[1], mutant .. " survives 300 seeds")
      print(("    %-26s dies at seed %4d  %s"):format(mutant, first.seed, first.invariant))
      assert.are.equal("store_contract", first.invariant)
    end)
  end
end)

describe("under all faults #extra", function()
  it(
    "a node notices bit rot in a read or at its next start, and never cuts the damage off",
    function() search.check({ 10, 20, 200 }, {}, { "rots", "rots_read", "disks_abandoned" }) end
  )

  it(
    "a cluster keeps every invariant while clock rates change and wall clocks jump",
    function() search.check({ 4, 10, 40 }, {}, { "clock_rates", "clock_jumps" }) end
  )

  it("a state machine that runs out of memory stops its node, and does not diverge", function()
    local options = { machine = "lua", app = "spec/search/sim/app" }
    search.check({ 10, 10, 40 }, options, { "fsm_exhausted" })
  end)
end)
