-- Whole clusters of 3 and 5 nodes under every fault the seeds draw: no invariant fails, a healed
-- majority always goes on, and in the end all nodes agree.
local search = require "search.sim.search"
local sim = require "support.units.sim"

-- Fewer than one seed in 400 meets this, so only the 2,000 seeds of the deep search have to.
-- The same holds for the fates of handed queries, which long_calls_spec.lua makes frequent.
local RAREST = "candidate receives a snapshot's chunk"

local function assert_reach_everything(sums)
  local possible = sim.run({ seed = 1, steps = 1 }).reachable
  for name, met in pairs(sums) do
    local state = name:match "^state%.(.*)$"
    -- disk_spec.lua
    local elsewhere = name:find "^coverage%.store_"
      or name:find "^coverage%.fsm_"
      or name:find "^state%.fault blackout," -- disk_spec.lua
      or name:find "^coverage%.crash_loop_" -- below
      or name:find "^coverage%.purge_" -- below
      or name:find "^coverage%.restores_" -- restores_spec.lua
      or name == "coverage.clock_requests" -- Only live queries send them: live_spec.lua.
      or name:find "^coverage%.levels_" -- levels_spec.lua
      or name:find "^coverage%.copies_" -- copies_spec.lua
      or name:find "^coverage%.sql_" -- tables_spec.lua
    if elsewhere then
      assert.are.equal(0, met, name .. " was met without what it belongs to")
    elseif state and not possible[state] then
      assert.are.equal(
        0,
        met,
        state .. " was met: spec/support/native/sim/checks/coverage.c calls it impossible"
      )
    elseif (state ~= RAREST and not name:find "^coverage%.handed_") or sums.seeds >= 2000 then
      assert.is_true(met > 0, name .. " was never met: the seeds do not reach it")
    end
  end
end

describe("simulated clusters", function()
  it(
    "keep every invariant, make progress once healed, and agree in the end, over all seeds",
    function()
      local sums = search.check({ 12, 200, 2000 }, {}, assert_reach_everything)
      print(
        (
          "    %d seeds: %.1f virtual hours, %d steps, %d elections, %d commits, "
          .. "%.0f s of processor time"
        ):format(
          sums.seeds,
          sums.virtual_us / 3.6e9,
          sums.steps,
          sums["coverage.elections"],
          sums["coverage.commits"],
          sums.cpu_s
        )
      )
      print(
        ("    %d with slow links, %d with slow calls, %d with small disks"):format(
          sums["coverage.with_slow_links"],
          sums["coverage.with_long_calls"],
          sums["coverage.with_small_disks"]
        )
      )
    end
  )

  it(
    "recover from a command that kills each node that applies it, once an operator skips it",
    function()
      local sums = search.check({ 4, 12, 100 }, { crash_loop = true })
      local strikes = sums["coverage.crash_loop_strikes"]
      assert.is_true(strikes > 0)
      assert.is_true(sums["coverage.crash_loop_crashes"] >= 2 * strikes)
      assert.is_true(sums["coverage.crash_loop_skips"] > 0)
    end
  )

  it("keep every invariant when half of all messages are late #extra", function()
    local sums = search.check({ 4, 12, 100 }, { late = true })
    assert.is_true(sums["coverage.late"] > 100 * sums.seeds)
  end)

  it(
    "lose nothing on disks that fill up, and resume when a reported shortage has ended #extra",
    function()
      local situations = { "small_disk_trims", "small_disk_rejections" }
      search.check({ 4, 12, 100 }, { small_disks = true }, situations)
    end
  )

  it(
    "run no command twice and lose nothing while operators purge #extra",
    function() search.check({ 4, 12, 100 }, { purges = true }, { "purge_entries" }) end
  )

  it("keep every invariant with the workload's state machine in Lua", function()
    local sums = search.check({ 2, 10, 40 }, { machine = "lua", app = "spec/search/sim/app" })
    assert.is_true(sums["coverage.commands_ok"] > 0)
    assert.is_true(sums["coverage.queries_ok"] > 0)
  end)
end)
