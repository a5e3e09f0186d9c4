-- Membership policies in simulated clusters. Whatever a policy asks for, a majority of the voters
-- stays reachable, no live member is removed, and all nodes agree in the end. The spec of the
-- random policies prints how many steps it has judged.
--
-- MOONCLAVE_DEPTH=8 plays 480 seeds of random and hostile plans.
local cluster = require "support.cluster"
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "support.units.sim"

local SEEDS = { 8, 16, 60 }

describe("a simulated cluster", function()
  it("promotes servers by the default policy, which never raises an error", function()
    local sums = search.check(SEEDS, { policy = "script" }, { "policy_promotions" })
    assert.are.equal(0, sums["coverage.policy_failed"])
  end)

  it("takes only safe steps towards random and hostile plans", function()
    local situations = {
      "policy_asked",
      "policy_failed",
      "policy_promotions",
      "policy_demotions",
      "policy_transfers",
      "policy_removals",
    }
    local sums, figures = search.check(SEEDS, { policy = "random" }, situations), {}
    for i, name in ipairs(situations) do
      figures[i] = ("%d %s"):format(sums["coverage." .. name], name:match "_(.*)")
    end
    if depth.is_deep then
      print(("\n%d seeds, no unsafe step: %s"):format(sums.seeds, table.concat(figures, ", ")))
    end
  end)

  it("calls no policy if the option `policy` is none", function()
    for seed = 1, depth(2, 10) do
      local result = sim.run { seed = seed, policy = "none" }
      assert.is_true(result.ok, sim.report(result))
      assert.are.equal(0, result.coverage.policy_asked)
    end
  end)

  it("plays the same run with the same policy, and a different run with another", function()
    local seen = {}
    for _, policy in ipairs { "script", "random", "none" } do
      local first, again =
        sim.run { seed = 5, policy = policy }, sim.run { seed = 5, policy = policy }
      assert.are.equal(first.trace_hash, again.trace_hash)
      assert.is_nil(seen[first.trace_hash])
      seen[first.trace_hash] = true
    end
  end)

  it("reports a violation if the app's own policy raises an error #extra", function()
    local folder = cluster.folder()
    cluster.write_file(folder .. "/fsm.lua", cluster.read_file "spec/search/sim/app/fsm.lua")
    cluster.write_file(
      folder .. "/policy.lua",
      "return { plan = function(view) return view.members[1].zone.name end }"
    )
    local failed
    for seed = 1, 60 do
      local result = sim.run { seed = seed, policy = "script", machine = "lua", app = folder }
      failed = failed or result.violation
      if failed then break end
    end
    cluster.remove(folder)
    assert.are.equal("policy_runs", failed.invariant)
    assert.is_truthy(
      failed.detail:find("policy.lua:1: attempt to index a nil value (field 'zone')", 1, true)
    )
  end)

  it("rejects an unknown value of the option `policy`", function()
    assert.has_error(
      function() sim.run { seed = 1, policy = "whim" } end,
      "policy is 'none', 'script' or 'random', not 'whim'"
    )
  end)
end)
