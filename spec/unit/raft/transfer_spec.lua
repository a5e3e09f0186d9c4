-- Leadership transfer (Ongaro §3.10). The known bugs are in bugs/transfer.lua.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local played = scenes.played

describe("a leadership transfer", function()
  it("completes without waiting for any timeout", function()
    local c = scenes.led()
    assert.equal("ok", (c.a:transfer "c"))
    c:settle()
    assert.same({ "follower", "leader", 2 }, { c.a:role(), c.c:role(), c.c:status().term })
    assert.same({ "c", "" }, { c.a.last_role.leader, c.a:status().transfer_target })
    assert.is_nil(c.a.transfer_failed)
  end)

  it("waits until the target has the whole log", function()
    local c = scenes.led()
    c.b.stuck = true
    c.a:propose("x", "y")
    c:settle()
    assert.equal("ok", (c.a:transfer "b"))
    assert.equal("b", c.a:status().transfer_target)
    c:advance(2 * HEARTBEAT)
    assert.equal("leader", c.a:role())
    c.b.stuck = false
    c:advance(HEARTBEAT)
    assert.same({ "leader", 2 }, { c.b:role(), c.b:status().term })
    assert.equal("y", c.b.disk.log[3].payload)
  end)

  it("is abandoned after an election timeout, and proposals are accepted again", function()
    local c = scenes.led()
    c:isolate "b"
    c.a:propose "x"
    assert.equal("ok", (c.a:transfer "b"))
    local code, _, text = c.a:propose "y"
    assert.equal("unavailable", code)
    assert.matches("being transferred to b", text, 1, true)
    c:advance(T - HEARTBEAT)
    assert.is_nil(c.a.transfer_failed)
    c:advance(2 * HEARTBEAT)
    assert.same(
      { "b", "", "leader", 1 },
      { c.a.transfer_failed, c.a:status().transfer_target, c.a:role(), c.a:status().term }
    )
    assert.equal("ok", (c.a:propose "y"))
  end)

  it("resends TimeoutNow if the message is lost", function()
    local c = scenes.led()
    assert.equal("ok", (c.a:transfer "b"))
    assert.equal(1, c:drop(function(message) return message.type == "timeout_now" end))
    c:advance(2 * HEARTBEAT)
    assert.equal("leader", c.b:role())
  end)

  it("does not busy-loop while it waits for the target", function()
    local c = scenes.led()
    assert.equal("ok", (c.a:transfer "b"))
    c:drop()
    c.b.stuck = true
    local before = c.a.steps
    c:advance(T // 2)
    assert.is_true(c.a.steps - before < 60, c.a.steps - before)
  end)

  it("without a target chooses a caught-up voter over a lagging one", function()
    local c = scenes.led()
    c.b.stuck = true
    c.a:propose "x"
    c:advance(T + T // 2)
    assert.equal("ok", (c.a:transfer()))
    assert.equal("c", c.a:status().transfer_target)
    c:settle()
    assert.equal("leader", c.c:role())
  end)

  it("is rejected by a follower, during another transfer, and in a cluster of one", function()
    local c = scenes.led()
    assert.equal("not_leader", (c.b:transfer "c"))
    c.b.stuck = true
    c.a:propose "x"
    c:settle()
    assert.equal("ok", (c.a:transfer "b"))
    local code, text = c.a:transfer "c"
    assert.same({ "unavailable", "leadership is being transferred to b" }, { code, text })
    local changed, rejection = c.a:configure { "a", "b" }
    assert.same({ "unavailable", "transfer" }, { changed, rejection })
    local lone = Cluster.new { ids = { "a" } }
    lone:settle()
    assert.equal("unavailable", (lone.a:transfer()))
  end)

  it("flags its vote requests, so that voters that hear the leader accept them", function()
    local c = scenes.led()
    assert.equal("ok", (c.a:transfer "b"))
    c:deliver()
    c.b:persist()
    local request = c.messages[1]
    assert.same(
      { "request_vote", false, true },
      { request.type, request.pre, request.transfer }
    )
    c:settle()
    assert.equal("leader", c.b:role())
  end)

  it("keeps the entries that were proposed before it", function()
    local c = scenes.led()
    local code, entries = c.a:propose("x", "y", "z")
    assert.equal("ok", code)
    assert.equal("ok", (c.a:transfer "b"))
    c:settle()
    c:advance(HEARTBEAT)
    for _, id in ipairs { "a", "b", "c" } do
      assert.equal(entries[3].chain, c[id].disk.log[4].chain)
      assert.is_true(c[id].applied >= 4)
    end
  end)
end)

-- Makes a the leader of scripted peers, which have acknowledged its NOOP.
local function leader(members, options)
  options = options or {}
  local ids = options.ids or { "a", "b", "c", "d" }
  local c =
    Cluster.new { ids = ids, run = { "a" }, members = members, settings = options.settings }
  c.now_us = c.now_us + 2 * T
  c:crown "a"
  c.since_us = c.now_us
  c.a:persist()
  for _, id in ipairs(ids) do
    if id ~= "a" then c:ack(id, "a", 1) end
    c:take(id)
  end
  return c
end

local function target(c) return c.a:status().transfer_target end

local function timeout_nows(c, id) return #c:take(id, "timeout_now") end

-- Sends heartbeats until `until_us`. Only the peers in `ids` respond.
local function live(c, until_us, ids)
  while c.now_us < until_us do
    c.now_us = math.min(until_us, c.now_us + HEARTBEAT)
    for _, id in ipairs(ids) do
      c:ack(id, "a", c.a:status().peers[id].match)
    end
    c.a:timer()
  end
end

describe("the automatically chosen transfer target", function()
  local function chosen(c)
    local code = c.a:transfer()
    return code == "ok" and target(c) or code
  end

  it("has the longest log, and then the first id", function()
    for _, furthest in ipairs { "b", "c", "d" } do
      local c = leader()
      c.a:propose("x", "y")
      c.a:persist()
      c:ack(furthest, "a", 2)
      assert.equal(furthest, chosen(c))
      c:close()
    end
    assert.equal("b", chosen(leader()))
  end)

  it("is never a learner, however long its log is", function()
    local c = leader { voters = { "a", "c", "d" }, learners = { "b" } }
    c.a:propose "x"
    c:ack("b", "a", 2)
    assert.equal("c", chosen(c))
  end)

  it("is never a voter that has been silent for an election timeout", function()
    for _, silent_us in ipairs { T - 1, T } do
      local c = leader { voters = { "a", "b", "c", "d" } }
      local heard_us = c.now_us
      live(c, heard_us + silent_us, { "c", "d" })
      assert.equal(silent_us < T and "b" or "c", chosen(c))
      c:close()
    end
  end)

  it(
    "does not exist if the only other voter has been silent for an election timeout",
    function()
      for _, silent_us in ipairs { T - 1, T } do
        local c = leader(nil, { ids = { "a", "b" } })
        c.now_us = c.now_us + silent_us
        assert.equal(silent_us < T and "b" or "unavailable", chosen(c))
        c:close()
      end
    end
  )

  it("is never a voter that has not responded, even just after the clock starts", function()
    local c = Cluster.new {
      ids = { "a", "b", "c" },
      run = { "a" },
      settings = { election_timeout_us = 100 * T },
    }
    c.a:receive { type = "timeout_now", from = "b", term = 0 }
    c.a:persist()
    c.a:receive { type = "vote", from = "b", term = 1, granted = true }
    assert.equal("leader", c.a:role())
    assert.is_true(c.now_us < 100 * T)
    assert.equal("unavailable", chosen(c))
    c:ack("b", "a", 0)
    assert.equal("b", chosen(c))
  end)
end)

describe("TimeoutNow", function()
  it("is not sent until the target has the whole log", function()
    local c = leader()
    c.a:propose "x"
    assert.equal("ok", (c.a:transfer "b"))
    c.a:timer()
    assert.equal(0, timeout_nows(c, "b"))
    c:ack("b", "a", 2)
    assert.equal(1, timeout_nows(c, "b"))
    c:ack("b", "a", 2)
    assert.equal(0, timeout_nows(c, "b")) -- once, for a heartbeat
  end)

  it("is repeated exactly one heartbeat interval after it was sent", function()
    local c = leader()
    c:advance(HEARTBEAT // 2)
    assert.equal("ok", (c.a:transfer "b"))
    assert.equal(1, timeout_nows(c, "b"))
    c:advance(HEARTBEAT - 1)
    assert.equal(0, timeout_nows(c, "b"))
    c:advance(1)
    assert.equal(1, timeout_nows(c, "b"))
  end)

  it("is given up after one election timeout, even if heartbeats are rarer", function()
    local c = leader(nil, { settings = { heartbeat_us = 5 * T } })
    c:advance(T // 4)
    c.a:propose "x"
    assert.equal("ok", (c.a:transfer "b"))
    c:advance(T // 4)
    for _, id in ipairs { "b", "c", "d" } do
      c:ack(id, "a", 1)
    end
    c:advance(3 * T // 4 - 1)
    assert.is_nil(c.a.transfer_failed)
    c:advance(1)
    assert.same({ "b", "" }, { c.a.transfer_failed, target(c) })
  end)

  it("is not resent, and causes no busy loop, while the target catches up again", function()
    local c = leader({ voters = { "a", "b", "c" }, learners = { "d" } })
    assert.equal("ok", (c.a:configure({ "a", "b", "d" }, { forced = true })))
    c:ack("b", "a", 2)
    assert.equal("ok", (c.a:transfer "b"))
    assert.equal(1, timeout_nows(c, "b"))
    c.a:persist() -- the joint configuration is committed, and another entry follows
    assert.equal(3, c.a:status().last_index)
    local before = c.a.steps
    for _ = 1, 4 do
      for _, id in ipairs { "b", "c", "d" } do
        c:ack(id, "a", 2)
      end
      c:advance(HEARTBEAT)
    end
    assert.is_true(c.a.steps - before < 30, c.a.steps - before)
    assert.same({ "b", 0 }, { target(c), timeout_nows(c, "b") })
    c:ack("b", "a", 3)
    assert.equal(1, timeout_nows(c, "b"))
  end)

  it("is obeyed by a follower that does not know its leader yet", function()
    local c = Cluster.new { ids = { "a", "b", "c" }, run = { "a" } }
    c.a:receive { type = "request_vote", from = "b", term = 2, last_index = 0, last_term = 0 }
    c.a:persist()
    assert.same({ "", 2 }, { c.a:status().leader, c.a:status().term })
    c.a:receive { type = "timeout_now", from = "b", term = 2 }
    assert.same({ "candidate", 3 }, { c.a:role(), c.a:status().term })
  end)

  it("is ignored by a candidate", function()
    local c = Cluster.new { ids = { "a", "b", "c" }, run = { "a" } }
    c:timeout "a"
    c.a:receive { type = "vote", from = "c", term = 1, pre = true, granted = true }
    c.a:persist()
    assert.same({ "candidate", 1 }, { c.a:role(), c.a:status().term })
    c.a:receive { type = "timeout_now", from = "b", term = 1 } -- it has won, and it goes
    assert.same({ "candidate", 1 }, { c.a:role(), c.a:status().term })
  end)

  it("is ignored by a learner, and by a server whose disk is full", function()
    local c = Cluster.new {
      ids = { "a", "b", "c" },
      run = { "a" },
      members = { voters = { "b", "c" }, learners = { "a" } },
    }
    c:append("b", "a", 1, {}, 0, 0)
    c.a:receive { type = "timeout_now", from = "b", term = 1 }
    assert.same({ "follower", 1 }, { c.a:role(), c.a:status().term })
    local full =
      Cluster.new { ids = { "a", "b", "c" }, run = { "a" }, settings = { disk_retry_us = T } }
    full:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    full.a:reject()
    full.a:receive { type = "timeout_now", from = "b", term = 1 }
    assert.same({ "follower", 1 }, { full.a:role(), full.a:status().term })
  end)
end)

describe("a leader that is removed", function()
  it("hands over to a voter with the whole log, not to a lagging one", function()
    local c = leader { voters = { "a", "b", "c", "d" } }
    assert.equal("ok", (c.a:configure { voters = { "b", "c", "d" } }))
    c.a:persist()
    c:ack("d", "a", 1)
    c:ack("c", "a", 2)
    c:ack("b", "a", 2)
    assert.equal("follower", c.a:role())
    assert.same({ 1, 0, 0 }, {
      timeout_nows(c, "b") + timeout_nows(c, "c"),
      timeout_nows(c, "d"),
      timeout_nows(c, "a"),
    })
  end)
end)

describe("a leader with a mild problem", function()
  local THREE, NO_API = { "a", "b", "c" }, 30

  -- Returns the target of the transfer after the others have been fitter than a for long enough.
  local function target_later(c)
    c.a.fitness = NO_API
    for _ = 1, 2 * T // HEARTBEAT + 2 do
      live(c, c.now_us + HEARTBEAT, { "b", "c" })
    end
    assert.same({ "leader", true }, { c.a:role(), c.a:status().peers.c.caught_up })
    return target(c)
  end

  it("begins no transfer before it has committed an entry of its term", function()
    local c = Cluster.new { ids = THREE, run = { "a" } }
    c:crown "a" -- and its disk is slow from now on, b's is full
    c:ack("c", "a", 1)
    assert.equal("", target_later(c))
  end)

  it("begins a transfer only if no membership change is in progress", function()
    assert.equal("b", target_later(leader(nil, { ids = THREE })))
    local c = leader(nil, { ids = THREE })
    assert.equal("ok", (c.a:configure { voters = THREE, ports = { c = 7777 } }))
    c:ack("c", "a", 2)
    assert.equal("", target_later(c))
  end)
end)

describe("a server that is told to campaign", function()
  it("ignores that during a disk stall, but not afterwards", function()
    for i, row in ipairs {
      { write_us = T - 1, term = 2 },
      { write_us = T, term = 1 },
      { write_us = T, ended = true, term = 2 },
    } do
      local c = played()
      c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
      c.now_us = c.now_us + row.write_us
      if row.ended then c.a:persist() end
      c.a:receive { type = "timeout_now", from = "b", term = 1 }
      assert.equal(row.term, c.a:status().term, i)
    end
  end)
end)

describe("a transfer whose target the leader chooses", function()
  -- These servers answer, but never get a TIMEOUT_NOW. Returns the list of servers that were sent
  -- one, in order.
  local function ignore(c, ignoring)
    local offered, queue = {}, c.queue
    function c.queue(self, server, message)
      local offer = message.type == "timeout_now"
      if offer and offered[#offered] ~= message.to then offered[#offered + 1] = message.to end
      if not (offer and ignoring[message.to]) then queue(self, server, message) end
    end
    return offered
  end

  it("switches to the next follower after half an election timeout", function()
    local c = scenes.led()
    local offered = ignore(c, { b = true })
    c.a:transfer()
    c:advance(T // 2)
    assert.same({ { "b", "c" }, "leader", 2 }, { offered, c.c:role(), c.c:status().term })
  end)

  it(
    "ends after one election timeout, and the next transfer tries other followers first",
    function()
      local c = scenes.led { ids = { "a", "b", "c", "d", "e" } }
      local offered = ignore(c, { b = true, c = true })
      c.a:transfer()
      c:advance(T)
      assert.equal("ok", (c.a:propose "x"))
      c:settle()
      c.a:transfer()
      c:settle()
      assert.same({ { "b", "c", "d" }, "leader" }, { offered, c.d:role() })
    end
  )
end)
