-- Elections before the timeout: after a leader's process has ended, and after a start. Leases:
-- bugs/reads.lua.
local Cluster = require "raft.support.cluster"
local scenes = require "raft.support.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local STEP = HEARTBEAT // 5

local function assert_leads(server, term)
  assert.same({ "leader", term }, { server:role(), server:status().term })
end

local function kill_leader(c)
  c.a:crash()
  for _, server in ipairs(c.servers) do
    if server.core then server:gone "a" end
  end
end

describe("a leader that is gone", function()
  it("is replaced at once by the first of the others, which alone campaigns", function()
    local c = scenes.led { ids = { "a", "b", "c", "d", "e" } }
    kill_leader(c)
    assert.same(
      { "pre-candidate", "follower", "follower" },
      { c.b:role(), c.c:role(), c.e:role() }
    )
    c:settle()
    assert_leads(c.b, 2)
    c:advance(3 * T)
    assert_leads(c.b, 2)
  end)

  it("is replaced by a preferred server", function()
    local c =
      scenes.led { members = { voters = { "a", "b", "c" }, priorities = { a = 2, c = 1 } } }
    kill_leader(c)
    c:settle()
    assert_leads(c.c, 2)
  end)

  it("is replaced without waiting for a learner", function()
    local c = scenes.led {
      ids = { "a", "b", "c", "d" },
      members = { voters = { "a", "c", "d" }, learners = { "b" } },
    }
    kill_leader(c)
    c:settle()
    assert_leads(c.c, 2)
  end)

  it("is never the server itself", function()
    local c = scenes.led {}
    c.a:gone "a"
    assert_leads(c.a, 1)
  end)

  it("is replaced a step later by the second, if that has the better log", function()
    local c = scenes.led {}
    c:cut("a", "b")
    c.a:propose "x"
    c:settle()
    kill_leader(c)
    c:advance(STEP)
    assert_leads(c.c, 2)
  end)

  it("is replaced a step after the last follower has noticed", function()
    local c = scenes.led {}
    c.a:crash()
    c.b:gone "a"
    c:settle()
    assert.equal("pre-candidate", c.b:role())
    c.c:gone "a"
    c:advance(STEP)
    assert_leads(c.b, 2)
  end)

  it("leaves no split vote when the requests of two followers cross", function()
    local c = scenes.led {}
    kill_leader(c)
    c.c:timer_after(STEP)
    assert.same({ "pre-candidate", "pre-candidate" }, { c.b:role(), c.c:role() })
    c:settle()
    assert_leads(c.b, 2)
  end)

  it("has one candidate for its place while the majority is slow to notice", function()
    local c = scenes.led { ids = { "a", "b", "c", "d", "e" } }
    c.a:crash()
    c.c:gone "a"
    c:advance(STEP)
    c.b:gone "a"
    c:advance(T // 2)
    assert.same({ "pre-candidate", "follower" }, { c.b:role(), c.c:role() })
  end)

  it("causes no second election while the voters' disks are slow", function()
    local c = scenes.led {}
    kill_leader(c)
    c.c.stuck = true
    c:settle()
    c:advance(T // 2)
    assert.same({ "candidate", "follower" }, { c.b:role(), c.c:role() })
    c.c.stuck = false
    c:settle()
    assert_leads(c.b, 2)
  end)

  it("is replaced by another after a timeout, if the first reaches no majority", function()
    local c = scenes.led { ids = { "a", "b", "c", "d", "e" } }
    c.e:crash()
    c:cut("b", "d")
    kill_leader(c)
    c:advance(4 * T)
    assert.is_true(c.c:role() == "leader" or c.d:role() == "leader")
  end)

  it("leads on if only one follower thinks so", function()
    local c = scenes.led {}
    for _ = 1, 20 do
      c.b:gone "a"
      c.c:gone "b"
      c:advance(HEARTBEAT)
    end
    c:advance(HEARTBEAT // 2)
    assert_leads(c.a, 1)
    assert.equal("a", c.b:status().leader)
  end)
end)

describe("servers that have just started", function()
  local function restarted(settings)
    local c = scenes.led { settings = settings }
    for _, server in ipairs(c.servers) do
      server:restart()
    end
    c.a:reached "b"
    c.b:reached "c"
    c.c:reached "a"
    return c
  end

  it("elect a leader a step after they are connected", function()
    local c = restarted()
    c:advance(STEP)
    assert_leads(c.a, 2)
  end)

  it("count that step from their first connection", function()
    local c = restarted()
    c:advance(STEP // 2)
    c.a:reached "c"
    c:advance(STEP // 2)
    assert_leads(c.a, 2)
  end)

  it("first wait for the leases that they have promised", function()
    local c = restarted { leases = true }
    c:advance(T - 1)
    for _, server in ipairs(c.servers) do
      assert.equal(1, server:status().term)
    end
    c:advance(1 + STEP)
    assert_leads(c.a, 2)
  end)

  it("hear a leader at once, and end their early election", function()
    local c = scenes.led {}
    c.b:restart()
    c.b:reached "a"
    c.a:reached "b"
    c:settle()
    c.b:reached "c"
    c.b:timer_after(T // 2)
    assert.same({ "follower", "a" }, { c.b:role(), c.b:status().leader })
  end)
end)
