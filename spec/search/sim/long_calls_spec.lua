-- Slow commands and queries in simulated clusters. The seeds of seeds_spec.lua have them too, under
-- all other faults.
local depth = require "support.depth"
local record = require "moonclave.kit.sim.record"
local search = require "search.sim.search"
local trims = require "moonclave.kit.sim.trim"

describe("commands and queries that take up to eight election timeouts", function()
  it("cause no election when there is no other fault", function()
    local disabled, long = {}, 0
    for _, name in ipairs(trims.disturbance_names) do
      disabled[name] = name ~= "long_calls" or nil
    end
    for seed = 1, depth(2, 8) do
      local options =
        { seed = seed, long_calls = true, policy = "none", duration_us = 3000000, trace = true }
      trims.apply({ disabled = disabled, faults = {} }, options)
      local result = record.run(options, {})
      assert.is_nil(result.violation)
      local _, elections =
        result.trace:match "^(.-)%-%-%- majority phase":gsub(" is leader of term ", "")
      if result.coverage.divergences == 0 then assert.equal(1, elections, "seed " .. seed) end
      long = long + result.coverage.long_commands + result.coverage.long_queries
    end
    assert.is_true(long > depth(0, 100), long)
  end)

  it(
    "leave no trace of their first attempts in a Lua state machine, under all faults #extra",
    function()
      local count = depth(1, 4)
      local found = search.seeds {
        first = 1,
        last = count,
        machine = "lua",
        app = "spec/search/sim/app",
        long_calls = true,
      }
      assert.same({}, found.violations)
      assert.is_true(found.sums["coverage.long_commands"] > 0)
    end
  )
end)

describe("queries that leaders hand to other members", function()
  it(
    "are linearizable under all faults",
    function()
      search.check({ 4, 30, 300 }, { long_queries = true }, {
        "handed_answered",
        "handed_to_replicas",
        "handed_among_five",
        "handed_refused",
        "handed_again",
        "handed_answered_again",
        "handed_member_lost",
        "handed_leader_lost",
      })
    end
  )

  it("read the right rows in a Lua state machine #extra", function()
    local options = { machine = "lua", app = "spec/search/sim/app_reads", long_queries = true }
    search.check({ 1, 2, 40 }, options, { "handed_answered" })
  end)
end)
