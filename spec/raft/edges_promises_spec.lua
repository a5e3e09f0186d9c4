-- Leases, committed entries, stalled disks, and servers that lose their vote. Single guards (scripts/verify/mutants).
local Cluster = require "support.raft_cluster"
local scene = require "support.raft_snapshot_scene"
local scenes = require "support.raft_scenes"
local T, played = Cluster.T, scenes.played

describe("a server that starts with leases", function()
  it("votes at once only if its disk holds no promise", function()
    for promise_us, vote in pairs { [0] = "b", [T] = "" } do
      local c = played { settings = { leases = true }, disks = { a = { term = 1 } } }
      c.a.disk.promise_us = promise_us
      c.a:restart()
      c.a:receive { type = "request_vote", from = "b", term = 2, last_index = 0, last_term = 0 }
      c:settle()
      assert.equal(vote, c.a.disk.vote)
    end
  end)

  it("keeps a longer promise on its disk until exactly its end", function()
    for after_us, promise_us in pairs { [3 * T - 1] = 3 * T, [3 * T] = T } do
      local c = played { settings = { leases = true } }
      c.a.disk.promise_us = 3 * T
      c.a:restart()
      c.now_us = c.now_us + after_us
      c:append("b", "a", 1, {}, 0, 0)
      c:settle()
      assert.equal(promise_us, c.a.disk.promise_us)
    end
  end)
end)

describe("a restarted server", function()
  it("stops at a snapshot that contradicts its last committed entry", function()
    local c = scene.follower(Cluster.log { 1, 1, 1, 1, 1 })
    c.a.disk.committed = 5
    c.a:restart()
    assert.equal("corrupt", (c:chunk("b", "a", 2, scene.snapshot, 1)))
  end)
end)

describe("a server that is told to campaign", function()
  it("does not once a write has taken an election timeout, nor for eight more after it", function()
    for i, row in ipairs {
      { write_us = T - 1, term = 2 }, { write_us = T, term = 1 },
      { write_us = T, after_us = 8 * T - 1, term = 1 }, { write_us = T, after_us = 8 * T, term = 2 },
    } do
      local c = played()
      c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
      c.now_us = c.now_us + row.write_us
      if row.after_us then c.a:persist() end
      c.now_us = c.now_us + (row.after_us or 0)
      c.a:receive { type = "timeout_now", from = "b", term = 1 }
      assert.equal(row.term, c.a:status().term, i)
    end
  end)
end)

describe("a leader", function()
  it("has no lease while the target of a transfer catches up", function()
    local c = Cluster.new { ids = scene.MEMBERS, settings = { leases = true } }
    c:elect "a"
    c:advance(2 * Cluster.HEARTBEAT)
    c.a:propose "x"
    assert.is_true(c.a:status().lease_until_us > c.now_us)
    c.a:transfer "b"
    assert.equal(0, c.a:status().lease_until_us)
  end)

  it("keeps a removed server as a peer until the removal is committed, however long that takes", function()
    local c = scenes.leader()
    assert.equal("ok", (c.a:configure { "a", "b" }))
    c.a:persist()
    c.now_us = c.now_us + 100 * T
    c:ack("b", "a", 1)
    c:ack("b", "a", 2)
    assert.is_true(#c:take("c", "append") > 0)
  end)

  it("sends a first heartbeat to a voter from which it holds back a demotion", function()
    local demotion = Cluster.configuration_entry(1, { voters = { "a", "b" }, learners = { "c" } })
    local c = played { disks = { a = { log = Cluster.log({ 1 }, { demotion }) } } }
    c:crown "a"
    assert.same({}, c:take("c", "append")[1].entries)
  end)

  it("accepts an order to skip an entry while it is overloaded", function()
    local SKIP = 7
    local c = scenes.leader { settings = { uncommitted_bytes_max = 1 } }
    c.a:propose "x"
    assert.equal("overloaded", (c.a:propose "y"))
    assert.equal("ok", (c.a:event { type = "propose", entries = { { type = SKIP, payload = "" } } }))
  end)
end)
