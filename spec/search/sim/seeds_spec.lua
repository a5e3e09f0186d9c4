-- Whole clusters of 3 and 5 nodes under every fault the seeds draw: no invariant fails, a healed
-- majority always goes on, and in the end all nodes agree.
local depth = require "support.depth"
local search = require "search.sim.search"
local sim = require "support.sim"

local function complain(found, options)
  local lines = {}
  for i, violation in ipairs(found.violations) do
    if i > 5 then break end
    local replay = {
      seed = violation.seed,
      machine = options.machine,
      app = options.app,
      crash_loop = options.crash_loop,
      late = options.late,
    }
    lines[#lines + 1] = violation.text .. "\n  replay: " .. sim.replay_command(replay)
  end
  return ("%d of the seeds failed:\n%s"):format(#found.violations, table.concat(lines, "\n"))
end

describe("simulated clusters", function()
  it(
    "keep every invariant, make progress once healed, and agree in the end, over all seeds",
    function()
      local count = depth(20, 2000)
      local options = { first = 1, last = count, jobs = 2 }
      local found = search.seeds(options)
      assert.are.equal(0, #found.violations, complain(found, options))
      assert.are.equal(count, found.sums.seeds)
      local sums = found.sums
      print(
        (
          "    %d seeds: %.1f virtual hours, %d steps, %d elections, %d commits, "
          .. "%.0f s of processor time"
        ):format(
          count,
          sums.virtual_us / 3.6e9,
          sums.steps,
          sums["coverage.elections"],
          sums["coverage.commits"],
          found.cpu
        )
      )
      print(
        ("    %d with slow links, %d with slow calls, %d with small disks"):format(
          sums["coverage.with_slow_links"],
          sums["coverage.with_long_calls"],
          sums["coverage.with_small_disks"]
        )
      )
      if not depth.is_deep then return end -- too few to reach everything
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
        else
          assert.is_true(met > 0, name .. " was never met: the seeds do not reach it")
        end
      end
    end
  )

  it(
    "recover from a command that kills each node that applies it, once an operator skips it",
    function()
      local count = depth(4, 100)
      local options = { first = 1, last = count, jobs = 2, crash_loop = true }
      local found = search.seeds(options)
      assert.are.equal(0, #found.violations, complain(found, options))
      assert.is_true(found.sums["coverage.crash_loop_strikes"] > 0)
      assert.is_true(
        found.sums["coverage.crash_loop_crashes"]
          >= 2 * found.sums["coverage.crash_loop_strikes"]
      )
      assert.is_true(found.sums["coverage.crash_loop_skips"] > 0)
    end
  )

  it("keep every invariant when half of all messages are late #extra", function()
    local count = depth(4, 100)
    local options = { first = 1, last = count, jobs = 2, late = true }
    local found = search.seeds(options)
    assert.are.equal(0, #found.violations, complain(found, options))
    assert.is_true(found.sums["coverage.late"] > 100 * count)
  end)

  it(
    "lose nothing on disks that fill up, and resume when a reported shortage has ended #extra",
    function()
      local count = depth(4, 100)
      local options = { first = 1, last = count, jobs = 2, small_disks = true }
      local found = search.seeds(options)
      assert.are.equal(0, #found.violations, complain(found, options))
      if not depth.is_deep then return end
      assert.is_true(found.sums["coverage.small_disk_trims"] > 0)
      assert.is_true(found.sums["coverage.small_disk_rejections"] > 0)
    end
  )

  it("run no command twice and lose nothing while operators purge #extra", function()
    local count = depth(4, 100)
    local options = { first = 1, last = count, jobs = 2, purges = true }
    local found = search.seeds(options)
    assert.are.equal(0, #found.violations, complain(found, options))
    if not depth.is_deep then return end
    assert.is_true(found.sums["coverage.purge_entries"] > 0)
  end)

  it("keep every invariant with the workload's state machine in Lua", function()
    local count = depth(2, 40)
    local options = { first = 1, last = count, machine = "lua", app = "spec/search/sim/app" }
    local found = search.seeds(options)
    assert.are.equal(0, #found.violations, complain(found, options))
    assert.is_true(found.sums["coverage.commands_ok"] > 0)
    assert.is_true(found.sums["coverage.queries_ok"] > 0)
  end)
end)
