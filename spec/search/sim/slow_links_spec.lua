-- Links with little bandwidth (src/tools/sim/world/links.c), alone and under all other faults.
local core = require "moonclave.simcore"
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "moonclave.sim"
local trims = require "moonclave.kit.sim.trim"

describe("slow links", function()
  local count = depth(4, 100)

  it("cause no election when there is no other fault", function()
    local trim = trims.parse "kinds=all disabled=all"
    trim.disabled.bandwidth = nil
    local slow_packets = 0
    for seed = 1, count do
      local options = { seed = seed, slow_links = true, policy = "none" }
      trims.apply(trim, options)
      local run = core.new(options)
      run:advance(run:so_far().safety_us - 1) -- the next phase cuts nodes off
      local result = run:so_far()
      run:finish()
      assert.is_true(result.ok, sim.report(result))
      if result.coverage.divergences == 0 then -- a leader whose state diverges transfers leadership
        assert.equal(1, result.coverage.elections, "seed " .. seed)
        slow_packets = slow_packets + result.coverage.slow_packets
      end
    end
    assert.is_true(slow_packets > count)
  end)

  it(
    "keep every invariant under all other faults, and let a healed majority make progress",
    function()
      local found = search.seeds { first = 1, last = count, jobs = 2, slow_links = true }
      assert.same({}, found.violations)
      assert.is_true(found.sums["coverage.signs_of_life"] > 0)
    end
  )
end)
