-- Early elections, which do not wait for the election timeout: after the leader's process has
-- ended, and after a start. bugs/reads.lua covers their interaction with leases.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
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

describe("a leader that is reported gone", function()
  it("is replaced at once by the first follower, the only one to campaign", function()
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

  it("is replaced without waiting for a learner", function()
    local c = scenes.led {
      ids = { "a", "b", "c", "d" },
      members = { voters = { "a", "c", "d" }, learners = { "b" } },
    }
    kill_leader(c)
    c:settle()
    assert_leads(c.c, 2)
  end)

  it("ignores such a report about itself", function()
    local c = scenes.led {}
    c.a:gone "a"
    assert_leads(c.a, 1)
  end)

  it("is replaced one step later by the second follower if its log is better", function()
    local c = scenes.led {}
    c:cut("a", "b")
    c.a:propose "x"
    c:settle()
    kill_leader(c)
    c:advance(STEP)
    assert_leads(c.c, 2)
  end)

  it("is replaced one step after the last follower has received the report", function()
    local c = scenes.led {}
    c.a:crash()
    c.b:gone "a"
    c:settle()
    assert.equal("pre-candidate", c.b:role())
    c.c:gone "a"
    c:advance(STEP)
    assert_leads(c.b, 2)
  end)

  it("is replaced without a split vote when two followers' requests cross", function()
    local c = scenes.led {}
    kill_leader(c)
    c.c:timer_after(STEP)
    assert.same({ "pre-candidate", "pre-candidate" }, { c.b:role(), c.c:role() })
    c:settle()
    assert_leads(c.b, 2)
  end)

  it("has only one would-be successor until a majority has the report", function()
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

  it("is replaced after a timeout if the first follower reaches no majority", function()
    local c = scenes.led { ids = { "a", "b", "c", "d", "e" } }
    c.e:crash()
    c:cut("b", "d")
    kill_leader(c)
    c:advance(4 * T)
    assert.is_true(c.c:role() == "leader" or c.d:role() == "leader")
  end)

  it("remains the leader if only one follower has received the report", function()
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

  it("elect a leader one step after they are connected", function()
    local c = restarted()
    c:advance(STEP)
    assert_leads(c.a, 2)
  end)

  it("time their early election from their first connection, not a later one", function()
    local c = restarted()
    c:advance(STEP // 2)
    c.a:reached "c"
    c:advance(STEP // 2)
    assert_leads(c.a, 2)
  end)

  it("wait for their lease promises to expire before they elect a leader", function()
    local c = restarted { leases = true }
    c:advance(T - 1)
    for _, server in ipairs(c.servers) do
      assert.equal(1, server:status().term)
    end
    c:advance(1 + STEP)
    assert_leads(c.a, 2)
  end)

  it("cancel their early election when they hear an existing leader", function()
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
