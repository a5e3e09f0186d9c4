-- Backups are restored through the log under all faults. A restore happens entirely or not at all,
-- at the same index on every node, and later replies must agree with the restored state.
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "support.sim"

local SEEDS = depth(4, 100)

local function complain(found, options)
  local lines = {}
  for i, violation in ipairs(found.violations) do
    local replay = {
      seed = violation.seed,
      restores = true,
      disk = options.disk,
      machine = options.machine,
      app = options.app,
    }
    if i <= 5 then lines[i] = violation.text .. "\n  replay: " .. sim.replay_command(replay) end
  end
  return table.concat(lines, "\n")
end

local function all(options)
  local found = search.seeds(options)
  assert.are.equal(0, #found.violations, complain(found, options))
  return found.sums
end

describe("restores of backups", function()
  it("keep every invariant while nodes are killed, cut off and restarted", function()
    local sums = all { first = 1, last = SEEDS, jobs = 2, restores = true }
    print(
      ("    %d seeds: %d restores begun, %d done, %d given up, %d rejected for damage"):format(
        SEEDS,
        sums["coverage.restores_begun"],
        sums["coverage.restores_done"],
        sums["coverage.restores_aborted"],
        sums["coverage.restores_rejected"]
      )
    )
    if not depth.is_deep then return end -- too few to reach everything
    for _, what in ipairs { "begun", "done", "aborted", "left", "rejected", "retried", "lost" } do
      assert.is_true(sums["coverage.restores_" .. what] > 0, what .. " was never met")
    end
  end)

  it("keep every invariant on the real store, and with a Lua state machine #extra", function()
    local few = depth(4, 10)
    assert.is_true(
      all({ first = 1, last = few, disk = "sqlite", restores = true })["coverage.restores_begun"]
        > 0
    )
    assert.is_true(all({
      first = 1,
      last = few,
      machine = "lua",
      app = "spec/search/sim/app",
      restores = true,
    })["coverage.restores_begun"] > 0)
  end)

  it("happen only with the option `restores` #extra", function()
    local without, with = sim.run { seed = 3 }, sim.run { seed = 3, restores = true }
    assert.are.equal(0, without.coverage.restores_begun)
    assert.is_true(with.coverage.restores_begun > 0)
    assert.are.equal(with.trace_hash, sim.run({ seed = 3, restores = true }).trace_hash)
  end)
end)
