-- Which server leads if some are unfit (src/raft/fitness.c), and elections on slow disks.
-- unit/node/host/core/monitor_spec.lua tests the comparison of disks.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"

local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local NO_API, HALTED, DIVERGED = 30, 80, 100

local function leadership(c)
  local leader = assert(c:leader(), "there is no leader")
  return { leader.id, leader:status().term }
end

-- Returns a cluster whose leader, a, has heard this fitness from b and c.
local function led(of_b, of_c, options)
  local c = scenes.led(options)
  c.b.fitness, c.c.fitness = of_b, of_c
  c:advance(HEARTBEAT)
  return c
end

describe("an unfit leader", function()
  it("hands over to the fittest voter within a heartbeat if it cannot serve", function()
    local c = led(HALTED, NO_API)
    c.a.fitness = DIVERGED
    c:advance(HEARTBEAT)
    assert.same({ { "c", 2 }, "diverged" }, { leadership(c), c.a.handed_over })
  end)

  it("stays while no voter is fitter", function()
    for _, fitness in ipairs { NO_API, HALTED, DIVERGED } do
      local c = led(fitness, DIVERGED)
      c.a.fitness = fitness
      c:advance(5 * T)
      assert.same({ "a", 1 }, leadership(c))
    end
  end)

  it("with a mild problem hands over once a voter has been fitter for two timeouts", function()
    local c = led(nil, NO_API)
    c.a.fitness = NO_API
    c:advance(T)
    c.b.fitness = NO_API
    c:advance(2 * T)
    c.b.fitness = nil
    c:advance(2 * T)
    assert.same({ "a", 1 }, leadership(c))
    c:advance(3 * HEARTBEAT)
    assert.same({ "b", 2 }, leadership(c))
  end)

  it("with a mild problem stays for four more writes if all disks are slow", function()
    local c = scenes.led()
    for _, server in ipairs(c.servers) do
      server.longest_write_us = T
    end
    c.a.fitness = NO_API
    c:advance(6 * T)
    assert.same({ "a", 1 }, leadership(c))
    c:advance(3 * HEARTBEAT)
    assert.same({ "b", 2 }, leadership(c))
  end)
end)

describe("an unfit follower", function()
  it("is the target of a transfer only if the leader is as unfit", function()
    local c = led(HALTED, HALTED)
    assert.same({ "unavailable", "b is not fit to lead" }, { c.a:transfer "b" })
    assert.equal("unavailable", (c.a:transfer()))
    c.a.fitness = HALTED
    c.a:transfer "b"
    c:settle()
    assert.same({ "b", 2 }, leadership(c))
  end)

  it("lets a fit server win the election, whether that is early or not", function()
    for seed = 1, 12 do
      local c = led(HALTED, nil, { seed = seed })
      c.a:crash()
      if seed % 4 == 0 then
        c.b:gone "a"
        c.c:gone "a"
      end
      c:advance(seed % 4 == 0 and HEARTBEAT or 3 * T)
      assert.same({ "c", 2 }, leadership(c), seed)
    end
  end)

  it("is elected if it alone has the newest log, and then hands over", function()
    local c = led(HALTED, nil)
    c:cut("a", "c")
    c.a:propose "x"
    c:settle()
    c.a:crash()
    c:advance(4 * T)
    assert.same({ { "c", 3 }, "halted" }, { leadership(c), c.b.handed_over })
  end)
end)

describe("an election", function()
  it("takes one term even if storing each vote takes several timeouts", function()
    local c = scenes.led()
    c.a:crash()
    c.b.stuck, c.c.stuck = true, true
    c:timeout "b"
    c:settle()
    for _, server in ipairs { c.b, c.c } do
      c:advance(5 * T)
      server.stuck = false
      c:settle()
    end
    assert.same({ "b", 2 }, leadership(c))
  end)

  it("between two candidates with slow disks waits for the deciding vote", function()
    local c = Cluster.new { ids = { "a", "b", "c" } }
    for _, server in ipairs(c.servers) do
      server.stuck, server.longest_write_us = true, 4 * T
    end
    c.a:timer_after(10 * T)
    c.b:timer()
    c:settle()
    assert.same({ "candidate", "candidate" }, { c.a:role(), c.b:role() })
    c:advance(4 * T)
    c.a.stuck, c.b.stuck = false, false
    c:settle()
    c:advance(4 * T)
    c.c.stuck = false
    c:settle()
    assert.same({ "a", 1 }, leadership(c))
  end)

  it("is not resumed by a repeated vote for a server that has led in that term", function()
    for _, restarts in ipairs { false, true } do
      local c = scenes.leader()
      if restarts then c.a:restart() end
      c:advance(5 * T)
      c.a:receive { type = "vote", from = "b", term = 1, granted = true }
      assert.same({ "pre-candidate", 1 }, { c.a:role(), c.a:status().term })
    end
  end)
end)
