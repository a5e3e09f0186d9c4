-- Commands, timers and queries that read rows, under all faults.
local search = require "sim.search"

describe("reads of rows under all faults #seeds", function()
  it(
    "agree with the state on every node, through crashes, damage, copies and repairs",
    function()
      local seeds = math.max(search.budget() // 80, 5)
      local found =
        search.seeds { first = 1, last = seeds, app = "spec/sim/reads", divergence = true }
      assert.same({ {}, seeds }, { found.violations, found.sums.seeds })
    end
  )
end)
