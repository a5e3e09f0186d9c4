-- Bytes that arrive slowly are a sign of life (src/raft/slow_link.c). No complete message arrives
-- in these tests unless they say so.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT

-- For `us` microseconds, `receivers` get bytes from `sender`. Only their RECEIVING messages get
-- through.
local function trickle(c, sender, receivers, us)
  for _ = 1, us // HEARTBEAT do
    c:advance(HEARTBEAT, false)
    for _, id in ipairs(receivers) do
      c[id]:arriving(sender)
    end
    c:drop(function(message) return message.type ~= "receiving" end)
    c:deliver()
  end
end

local function roles(c) return { c.a:role(), c.b:role(), c.c:role() } end

describe("bytes of an incomplete message", function()
  it("from the leader prevent elections, and keep the leader from stepping down", function()
    local c = scenes.led()
    trickle(c, "a", { "b", "c" }, 10 * T)
    assert.same({ "leader", "follower", "follower" }, roles(c))
    assert.same({ "a", 1 }, { c.b:status().leader, c.b:status().term })
  end)

  it("from a follower keep the leader from stepping down", function()
    local c = scenes.led()
    trickle(c, "b", { "a" }, 10 * T)
    assert.equal("leader", c.a:role())
  end)

  it("from another follower do not prevent an election", function()
    local c = scenes.led()
    trickle(c, "c", { "b" }, 3 * T)
    assert.equal("pre-candidate", c.b:role())
  end)

  it("commit no entry, confirm no read and extend no lease", function()
    local c = scenes.led { settings = { leases = true } }
    local before = c.a:status()
    c.a:propose "x"
    c.a:persist()
    trickle(c, "a", { "b", "c" }, 2 * T)
    c.a:read(1, "lease")
    trickle(c, "a", { "b", "c" }, 2 * T)
    local after = c.a:status()
    assert.same(
      { "leader", before.commit_index, before.lease_until_us },
      { after.role, after.commit_index, after.lease_until_us }
    )
    assert.is_nil(c.a.reads[1])
  end)

  it("stop counting after sixty election timeouts, so that the leader is replaced", function()
    local c = scenes.led()
    trickle(c, "a", { "b", "c" }, 59 * T)
    assert.same({ "leader", "follower", "follower" }, roles(c))
    trickle(c, "a", { "b", "c" }, 4 * T)
    assert.same({ "pre-candidate", "pre-candidate", "pre-candidate" }, roles(c))
  end)

  it("do not keep a leader in office if they are reported for another term", function()
    local c = scenes.leader()
    for _ = 1, 11 do
      c:advance(HEARTBEAT)
      c.a:receive { type = "receiving", from = "b", term = 0 }
    end
    assert.not_equal("leader", c.a:role())
  end)
end)

describe("a leader with a slow link", function()
  it("confirms reads with a second heartbeat that can overtake entries", function()
    local c = scenes.led()
    c.a:propose "large"
    trickle(c, "a", { "b", "c" }, HEARTBEAT)
    c.a:read(1)
    -- the ordinary heartbeats follow the entry
    c:drop(function(message) return message.prev_index == 2 end)
    c:deliver()
    c:deliver()
    assert.equal(1, c.a.reads[1])
    assert.same(
      { "replicate", 1 },
      { c.a:status().peers.b.progress, c.a:status().peers.b.in_flight }
    )
  end)
end)

describe("a large probe on a slow link", function()
  it("is sent only once, even if heartbeats are answered before it is durable", function()
    local c = scenes.led()
    c.a:unreachable "b"
    c.a:propose "large"
    c.b.stuck = true
    c:advance(HEARTBEAT)
    assert.equal(2, c.b:status().last_index)
    local sent, queue = 0, c.queue
    function c.queue(self, server, message)
      if message.to == "b" and message.type == "append" then sent = sent + #message.entries end
      queue(self, server, message)
    end
    c:advance(5 * HEARTBEAT)
    c.b.stuck = false
    c:advance(2 * HEARTBEAT)
    assert.same({ 0, 2 }, { sent, c.b:status().commit_index })
  end)
end)
