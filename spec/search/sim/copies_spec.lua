-- The data folders of a majority are replaced by older copies. A node that still has the lost
-- entries must keep them, and a leader that lacks them must report the loss.
local search = require "search.sim.search"

describe("replacing the data folders of a majority by older copies", function()
  it("never silently removes committed entries from a node that has kept its folder", function()
    local sums = search.check({ 8, 50, 200 }, { copies = true }, function(sums)
      -- Only about one seed in eight loses an entry.
      assert.is_true(sums["coverage.copies_lost"] > sums.seeds // 20)
    end)
    print(
      (
        "    %d seeds: folders went back in %d, and acknowledged entries were lost "
        .. "and named in %d"
      ):format(sums.seeds, sums["coverage.copies_back"], sums["coverage.copies_lost"])
    )
    assert.are.equal(sums.seeds, sums["coverage.copies_back"])
  end)

  it(
    "never silently removes committed entries on the real store either #extra",
    function()
      search.check({ 8, 10, 40 }, { copies = true, disk = "sqlite" }, { "copies_lost" })
    end
  )
end)
