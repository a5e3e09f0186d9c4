-- Rolling upgrades under all faults: nodes change between two releases, and operators finalize at
-- any time. spec/support/native/sim/faults/levels.c has the invariants. MOONCLAVE_DEPTH=25 runs
-- 2,000 seeds.
local depth = require "support.depth"
local merged = require "support.merged"
local search = require "search.sim.search"
local sim = require "support.units.sim"

local function report(sums)
  print(
    ("    %d seeds: %d finalized (%d under faults), %d rejections, %d old nodes stopped"):format(
      sums.seeds,
      sums["coverage.levels_raised"],
      sums["coverage.levels_raised_in_faults"],
      sums["coverage.levels_rejected"],
      sums["coverage.levels_old_stopped"]
    )
  )
end

-- Runs `seeds` seeds from `first` on.
local function run(first, seeds, options)
  options = merged(options, { levels = true })
  local found =
    search.seeds(merged(options, { first = first, last = first + seeds - 1, jobs = 2 }))
  local lines, sums = {}, found.sums
  for i, violation in ipairs(found.violations) do
    local replay = sim.replay_command(merged(options, { seed = violation.seed }))
    if i <= 5 then lines[i] = violation.text .. "\n  replay: " .. replay end
  end
  assert.equal(0, #found.violations, table.concat(lines, "\n"))
  report(sums)
  if depth.is_deep then assert.is_true(sums["coverage.levels_raised"] > 0) end
end

describe("clusters of mixed levels keep every invariant", function()
  it("while membership changes and backups are restored, and most are finalized", function()
    local sums = search.check({ 6, 20, 80 }, { levels = true, restores = true }, function(sums)
      -- A lost member or an abandoned restore rightly prevents it in some seeds.
      local began_old = sums.seeds - sums["coverage.levels_began_new"]
      assert.is_true(sums["coverage.levels_raised"] > began_old / 2)
      for _, what in ipairs { "raised_in_faults", "rejected", "downgrades", "old_stopped" } do
        assert.is_true(sums["coverage.levels_" .. what] > 0, what .. " was never met")
      end
    end)
    report(sums)
    assert.is_true(sums["coverage.levels_new_outcomes"] > 0)
  end)

  it("with a Lua app that has rows, and is deployed and restored", function()
    local app = "spec/search/sim/app_rows"
    run(10001, depth(2, 10), { machine = "lua", app = app, deploys = true, restores = true })
  end)

  it(
    "with timers #extra",
    function() run(20001, depth(2, 5), { app = "spec/search/sim/timed" }) end
  )

  it("on the real store #extra", function() run(30001, depth(2, 5), { disk = "sqlite" }) end)
end)
