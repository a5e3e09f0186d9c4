-- The data folders of a majority are replaced by older copies. A node that still has the lost
-- entries must keep them, and a leader that lacks them must report the loss.
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "support.sim"

local SEEDS = depth(8, 200)

local function all(options)
  options.copies, options.jobs = true, 2
  local found = search.seeds(options)
  local lines = {}
  for i, violation in ipairs(found.violations) do
    if i <= 5 then
      lines[i] = violation.text
        .. "\n  replay: "
        .. sim.replay_command { seed = violation.seed, copies = true, disk = options.disk }
    end
  end
  assert.are.equal(0, #found.violations, table.concat(lines, "\n"))
  return found.sums
end

describe("replacing the data folders of a majority by older copies", function()
  it("never silently removes committed entries from a node that has kept its folder", function()
    local sums = all { first = 1, last = SEEDS }
    print(
      (
        "    %d seeds: folders went back in %d, and acknowledged entries were lost "
        .. "and named in %d"
      ):format(SEEDS, sums["coverage.copies_back"], sums["coverage.copies_lost"])
    )
    assert.are.equal(SEEDS, sums["coverage.copies_back"])
    if not depth.is_deep then return end -- Only about one seed in eight loses an entry.
    assert.is_true(sums["coverage.copies_lost"] > SEEDS // 20)
  end)

  it("never silently removes committed entries on the real store either #extra", function()
    local few = depth(20, 40)
    assert.is_true(all({ first = 1, last = few, disk = "sqlite" })["coverage.copies_lost"] > 0)
  end)
end)
