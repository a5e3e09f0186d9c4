-- Lease reads (Ongaro §6.4.1), and reads at followers (§6.4). The known bugs are in bugs/reads.lua.
local Cluster = require "support.units.raft.cluster"
local depth = require "support.depth"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local MEMBERS = { "a", "b", "c" }
local ROUNDS_KEPT = 32

local function led(settings, options)
  options = options or { ids = { "a", "b", "c" } }
  options.settings = settings
  return scenes.led(options)
end

describe("a leader's lease", function()
  it("answers a read at once, without sending a message", function()
    local c = led { leases = true }
    assert.equal(0, #c.messages)
    c.a:read(1, "lease")
    assert.same({ 1, 0 }, { c.a.reads[1], #c.messages })
  end)

  it("is disabled by default, so a lease read waits for a heartbeat round", function()
    local c = led()
    c.a:read(1, "lease")
    assert.same({ 2, 0 }, { #c.messages, c.a:status().lease_until_us })
    assert.is_nil(c.a.reads[1])
    c:settle()
    assert.equal(1, c.a.reads[1])
  end)

  it(
    "starts when the acknowledged heartbeat was sent, and is shortened for clock drift",
    function()
      for _, drift in ipairs { 0, 100000 } do
        local c = Cluster.new {
          ids = { "a", "b", "c" },
          run = { "a" },
          settings = { leases = true, clock_drift_ppm = drift },
        }
        c:crown "a"
        c.a:persist()
        c:ack("b", "a", 1)
        c.a:timer_after(HEARTBEAT)
        local sent_us = c.now_us
        local round = c:take("b", "append")
        c.now_us = c.now_us + HEARTBEAT // 2
        c:ack("b", "a", 1, { round = round[#round].round })
        local length = drift == 0 and T or T * 900000 // 1100000
        assert.equal(sent_us + length, c.a:status().lease_until_us)
        c.now_us = sent_us + length - 1
        c.a:read(1, "lease")
        assert.equal(1, c.a.reads[1])
        c.now_us = sent_us + length
        c.a:read(2, "lease")
        assert.is_nil(c.a.reads[2])
      end
    end
  )

  it("needs a majority of both sets of voters in a joint configuration", function()
    local c = Cluster.new {
      ids = { "a", "b", "c", "d", "e" },
      run = { "a" },
      settings = { leases = true },
      members = { voters = { "a", "b", "c" }, learners = { "d", "e" } },
    }
    c:crown "a"
    c.a:persist()
    for _, id in ipairs { "b", "c" } do
      c:ack(id, "a", 1)
    end
    assert.equal("ok", (c.a:configure({ "a", "d", "e" }, { forced = true })))
    c.a:timer_after(HEARTBEAT)
    for _, id in ipairs { "d", "e" } do
      c:ack(id, "a", 1, { round = 1 })
    end
    assert.equal(0, c.a:status().lease_until_us)
    c:ack("b", "a", 1, { round = 1 })
    assert.is_true(c.a:status().lease_until_us > c.now_us)
  end)

  it("does not begin before the first commit of the term", function()
    local c = Cluster.new {
      ids = { "a", "b", "c" },
      run = { "a" },
      settings = { leases = true },
      disks = { a = { log = Cluster.log { 1, 1 } } },
    }
    c:crown "a"
    c.a:timer_after(HEARTBEAT)
    c:ack("b", "a", 2, { round = 1 })
    c.a:read(1, "lease")
    assert.is_nil(c.a.reads[1])
    assert.equal(0, c.a:status().lease_until_us)
  end)

  it("is not used for a read that asks for a heartbeat round", function()
    local c = led { leases = true }
    c.a:read(1, "round")
    assert.is_nil(c.a.reads[1])
    c:settle()
    assert.equal(1, c.a.reads[1])
  end)

  it("ends before another leader is elected, if clock drift is within its bound", function()
    for seed = 1, depth(5, 30) do
      local slow, fast = 0.95, 1.05
      local c = Cluster.new {
        ids = { "a", "b", "c" },
        seed = seed * 10,
        rates = { a = slow, b = fast, c = fast },
        settings = { leases = true, clock_drift_ppm = 50000 },
      }
      c.a:timer_after(3 * T)
      c:settle()
      c:advance(3 * HEARTBEAT)
      assert.equal("leader", c.a:role())
      c:isolate "a"
      for read = 1, 400 do
        c:advance(T // 100)
        local leader = c:leader()
        if leader and leader.id ~= "a" then
          leader:propose "newer"
          c:settle()
        end
        -- on_read_ready compares with what was acknowledged
        if c.a:role() == "leader" then c.a:read(read, "lease") end
      end
      assert.not_equal("a", c:leader().id)
      assert.is_true(c.acknowledged > 2)
      c:close()
    end
  end)
end)

describe("a read at a follower", function()
  it("asks the leader for an index, which a quorum confirms", function()
    local c = led()
    c.b:read(1, "round", true)
    assert.same({ "read_index", "a" }, { c.messages[1].type, c.messages[1].to })
    assert.is_nil(c.b.reads[1])
    c:settle()
    assert.equal(1, c.b.reads[1])
  end)

  it("sees every acknowledged write, even one that the follower lacks", function()
    local c = led()
    c:cut("a", "b")
    c.a:propose "x"
    c:settle()
    assert.same({ 2, 1 }, { c.acknowledged, c.b.applied })
    c:heal()
    c.b:read(1, "round", true)
    c:settle()
    assert.equal(2, c.b.reads[1])
  end)

  it("uses the leader's lease if allowed, and otherwise a heartbeat round", function()
    local c = led({ leases = true }, { ids = { "a", "b", "c", "d", "e" } })
    c.b:read(1, "lease", true)
    c:deliver()
    assert.same({ 1, "read_index_result" }, { #c.messages, c.messages[1].type })
    c:settle()
    assert.equal(1, c.b.reads[1])
    c.b:read(2, "round", true)
    c:deliver()
    assert.equal("append", c.messages[1].type)
    c:settle()
    assert.equal(1, c.b.reads[2])
  end)

  it("shares one request with the other waiting reads, also at a learner", function()
    local c = led(
      {},
      { ids = { "a", "b", "c" }, members = { voters = { "a", "b" }, learners = { "c" } } }
    )
    for context = 1, 50 do
      c.c:read(context, "round", true)
    end
    assert.equal(1, #c.messages) -- for the first; the others go with the next
    c:settle()
    for context = 1, 50 do
      assert.equal(1, c.c.reads[context])
    end
  end)

  it("repeats an unanswered request", function()
    local c = led()
    c.b:read(1, "round", true)
    for _ = 1, 4 do
      assert.equal("read_index", c.messages[1].type)
      c.messages = {}
      c.b:timer_after(HEARTBEAT)
    end
    c:settle()
    assert.equal(1, c.b.reads[1])
  end)

  it("fails once, after an election timeout or when the leader changes", function()
    local c = led()
    c:cut("b", "a")
    c.b:read(1, "round", true)
    c.b:read(2, "round", true)
    c:advance(T + HEARTBEAT)
    assert.same({ "failed", "failed" }, { c.b.reads[1], c.b.reads[2] })
    c.b:read(3, "round", true)
    c:append("c", "b", 5, Cluster.log { 1 }, 1, 0)
    assert.equal("failed", c.b.reads[3])
  end)

  it("fails at once if no leader is known, or if it may not ask the leader", function()
    local c = led()
    c.b:read(1, "round", false)
    assert.equal("failed", c.b.reads[1])
    local alone = Cluster.new { ids = { "a", "b" }, run = { "a" } }
    alone.a:read(1, "round", true)
    assert.equal("failed", alone.a.reads[1])
  end)

  it("is rejected by a non-leader, and waits for a new leader's first commit", function()
    local c = led()
    c.b:receive { type = "read_index", from = "c", term = 1, identity = 77 }
    c:settle()
    local played = Cluster.new { ids = { "a", "b", "c" }, run = { "a" } }
    played.a:receive { type = "read_index", from = "b", term = 0, identity = 78 }
    local answer = played:take("b", "read_index_result")[1]
    assert.same({ 78, false }, { answer.identity, answer.success })
    played:crown "a"
    played.a:receive { type = "read_index", from = "b", term = 1, identity = 79 }
    assert.equal(0, #played:take("b", "read_index_result"))
    played.a:persist()
    played:ack("c", "a", 1)
    played:ack("c", "a", 1, { round = 1 })
    answer = played:take("b", "read_index_result")[1]
    assert.same({ 79, true, 1 }, { answer.identity, answer.success, answer.index })
  end)

  it("fails when that follower becomes the leader, and the next read succeeds", function()
    local c = led()
    c.b:read(1, "round", true)
    c:drop()
    assert.equal("ok", (c.a:transfer "b"))
    c:settle()
    assert.same({ "leader", "failed" }, { c.b:role(), c.b.reads[1] })
    c.b:read(2, "round", true)
    c:settle()
    assert.equal(c.b.applied, c.b.reads[2])
  end)
end)

-- Makes a the leader of scripted peers, which have acknowledged its NOOP.
local function leader(settings) return scenes.leader { settings = settings } end

-- Sends a heartbeat. Returns its round and the time at which it was sent.
local function heartbeat(c, us)
  c.a:timer_after(us or HEARTBEAT)
  local sent = c:take("b", "append")
  return sent[#sent].round, c.now_us
end

-- Makes a follow the scripted leader b in term 1.
local function follower(settings, options)
  options = options or {}
  options.ids, options.run, options.settings = MEMBERS, { "a" }, settings
  local c = Cluster.new(options)
  c:append("b", "a", 1, {}, 0, 0)
  c.a:persist()
  c:take "b"
  return c
end

describe("a leader's lease", function()
  it("is not extended by a response to a round whose start time is forgotten", function()
    for _, late in ipairs { ROUNDS_KEPT - 1, ROUNDS_KEPT, ROUNDS_KEPT + 7 } do
      local often_us = T // 100
      local c = leader { leases = true, heartbeat_us = often_us }
      local first, sent_us = heartbeat(c, often_us)
      for _ = 1, late do
        heartbeat(c, often_us)
      end
      c:ack("b", "a", 1, { round = first })
      local wanted = late < ROUNDS_KEPT and sent_us + T or 0
      assert.same({ late, wanted }, { late, c.a:status().lease_until_us })
      c:close()
    end
  end)

  it("is not created by a confirmed round if leases are disabled", function()
    local c = leader()
    c.a:read(1)
    c:ack("b", "a", 1, { round = 1 })
    assert.equal(1, c.a.reads[1])
    assert.equal(0, c.a:status().lease_until_us)
    c.a:read(2, "lease")
    assert.is_nil(c.a.reads[2])
  end)

  it("ends when the leader steps down", function()
    local c = leader { leases = true }
    local round = heartbeat(c)
    c:ack("b", "a", 1, { round = round })
    assert.is_true(c.a:status().lease_until_us > c.now_us)
    c:append("c", "a", 2, c.a.disk.log, 1, 0)
    assert.same({ "follower", 0 }, { c.a:role(), c.a:status().lease_until_us })
  end)

  it("answers a follower's read until its last microsecond, and no longer", function()
    local c = leader { leases = true }
    local round, sent_us = heartbeat(c)
    c:ack("b", "a", 1, { round = round })
    c:take "b"
    assert.equal(sent_us + T, c.a:status().lease_until_us)
    for _, left_us in ipairs { 1, 0 } do
      c.now_us = sent_us + T - left_us
      c.a:receive {
        type = "read_index",
        from = "b",
        term = 1,
        identity = 70 + left_us,
        lease = true,
      }
      assert.equal(left_us, #c:take("b", "read_index_result"))
    end
    c:ack("c", "a", 1, { round = round + 1 }) -- the round that it has begun instead
    assert.equal(70, c:take("b", "read_index_result")[1].identity)
  end)
end)

describe("a voter's promise", function()
  it("made before a restart blocks its votes for exactly one election timeout", function()
    for _, early_us in ipairs { 1, 0 } do
      local c = Cluster.new {
        ids = MEMBERS,
        run = { "a" },
        settings = { leases = true },
        disks = { a = { term = 1 } },
      }
      c.a.disk.promise_us = T
      c.a:restart()
      c.now_us = c.now_us + T - early_us
      c.a:receive { type = "request_vote", from = "b", term = 4, last_index = 0, last_term = 0 }
      c.a:persist()
      local votes = c:take("b", "vote")
      assert.equal(1 - early_us, #votes)
      if votes[1] then assert.is_true(votes[1].granted) end
      c:close()
    end
  end)

  it("survives a change of term only if leases are enabled", function()
    for _, leases in ipairs { false, true } do
      local c = follower { leases = leases }
      c.now_us = c.now_us + 2 * T
      c:append("b", "a", 1, {}, 0, 0)
      c.a:receive {
        type = "append_result",
        from = "c",
        term = 5,
        success = false,
        prev_index = 0,
      }
      c.a:persist()
      assert.same({ "", 5 }, { c.a:status().leader, c.a:status().term })
      c.a:receive { type = "request_vote", from = "c", term = 5, last_index = 0, last_term = 0 }
      c.a:persist()
      assert.equal(leases and 0 or 1, #c:take("c", "vote"))
      c:close()
    end
  end)
end)

describe("a server that starts with leases", function()
  it("votes at once only if its disk holds no promise", function()
    for promise_us, vote in pairs { [0] = "b", [T] = "" } do
      local c = scenes.played { settings = { leases = true }, disks = { a = { term = 1 } } }
      c.a.disk.promise_us = promise_us
      c.a:restart()
      c.a:receive { type = "request_vote", from = "b", term = 2, last_index = 0, last_term = 0 }
      c:settle()
      assert.equal(vote, c.a.disk.vote)
    end
  end)

  it("keeps a longer promise on its disk until that promise has expired", function()
    for after_us, promise_us in pairs { [3 * T - 1] = 3 * T, [3 * T] = T } do
      local c = scenes.played { settings = { leases = true } }
      c.a.disk.promise_us = 3 * T
      c.a:restart()
      c.now_us = c.now_us + after_us
      c:append("b", "a", 1, {}, 0, 0)
      c:settle()
      assert.equal(promise_us, c.a.disk.promise_us)
    end
  end)
end)
