-- Linearizable reads: which round confirms them, and when nothing does.
local Cluster = require "raft.support.cluster"
local scenes = require "raft.support.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local MEMBERS = { "a", "b", "c" }

local function leader(options)
  options = options or {}
  options.ids, options.run = options.ids or { "a", "b", "c" }, { "a" }
  local c = Cluster.new(options)
  c:crown "a"
  c.a:persist()
  c:ack("b", "a", 1)
  for _, id in ipairs(options.ids) do
    c:take(id)
  end
  return c
end

describe("a read", function()
  it("is confirmed by a quorum of answers to a round that is sent at once", function()
    local c = leader()
    c.a:read(7)
    local heartbeat = c:take "b"[1]
    assert.same({ 1, 0 }, { heartbeat.round, #heartbeat.entries })
    assert.is_nil(c.a.reads[7])
    c:ack("c", "a", 0, { round = 1 })
    assert.equal(1, c.a.reads[7])
  end)

  it("is confirmed by a refusal just as well: it too acknowledges the leader", function()
    local c = leader()
    c.a:read(7)
    c.a:receive {
      type = "append_result",
      from = "c",
      term = 1,
      success = false,
      prev_index = 0,
      last_index = 0,
      round = 1,
    }
    assert.equal(1, c.a.reads[7])
  end)

  it("is not confirmed by an answer to an older round (bug 4)", function()
    local c = leader()
    c.a:read(1)
    c:ack("b", "a", 1, { round = 1 })
    c.a:read(2)
    c:ack("b", "a", 1, { round = 1 }) -- again, late
    c:ack("c", "a", 1, { round = 1 })
    c:ack("c", "a", 1, { round = 99 }) -- nor by one to a round that never was
    assert.is_nil(c.a.reads[2])
    c:ack("c", "a", 1, { round = 2 })
    assert.equal(1, c.a.reads[2])
  end)

  it("that comes while a round is under way waits for the next, with all others", function()
    local c = leader()
    c.a:read(1)
    c:take "b"
    for context = 2, 50 do
      c.a:read(context)
    end
    assert.equal(0, #c:take "b")
    c:ack("b", "a", 1, { round = 1 })
    assert.equal(1, c.a.reads[1])
    assert.is_nil(c.a.reads[2])
    local heartbeats = c:take "b"
    assert.same({ 1, 2 }, { #heartbeats, heartbeats[1].round })
    c:ack("b", "a", 1, { round = 2 })
    for context = 2, 50 do
      assert.equal(1, c.a.reads[context])
    end
  end)

  it("sees every write acknowledged before it", function()
    local c = leader()
    c.a:propose "x"
    c.a:persist()
    c:ack("b", "a", 2)
    c.a:read(1)
    c:ack("b", "a", 2, { round = 1 })
    assert.equal(2, c.a.reads[1])
  end)

  it("whose round is lost is confirmed by the heartbeats after it", function()
    local c = scenes.elected()
    c:advance(HEARTBEAT)
    c.a:read(1)
    c:drop()
    c:settle()
    assert.is_nil(c.a.reads[1])
    c:advance(HEARTBEAT)
    assert.equal(1, c.a.reads[1])
  end)

  it("waits for this term's first commit (bug 2)", function()
    local c = Cluster.new {
      ids = { "a", "b", "c" },
      run = { "a" },
      disks = { a = { log = Cluster.log { 1, 1 } } },
    }
    c:crown "a"
    c.a:read(1)
    c:ack("b", "a", 2, { round = 0 })
    assert.is_nil(c.a.reads[1])
    c.a:persist()
    c:ack("b", "a", 3)
    assert.is_nil(c.a.reads[1]) -- committed, but no round yet
    c:ack("b", "a", 3, { round = 1 })
    assert.equal(3, c.a.reads[1])
  end)

  it("at one who does not lead fails at once", function()
    local c = Cluster.new { ids = { "a", "b", "c" } }
    c.b:read(1)
    assert.equal("failed", c.b.reads[1])
  end)

  it("fails when its leader steps down, asked or waiting", function()
    local c = leader()
    c.a:read(1)
    c.a:read(2)
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 9,
      success = false,
      prev_index = 0,
      round = 2,
    }
    assert.same({ "failed", "failed" }, { c.a.reads[1], c.a.reads[2] })
  end)

  it(
    "fails at a leader that was cut off, while a newer value is acknowledged elsewhere",
    function()
      local c = scenes.elected()
      c:advance(HEARTBEAT)
      c:isolate "a"
      c:elect "b":propose "newer"
      c:settle()
      assert.equal("leader", c.a:role()) -- it does not know yet
      c.a:read(1)
      c:settle()
      assert.is_nil(c.a.reads[1])
      c:heal()
      c:advance(2 * T)
      assert.equal("failed", c.a.reads[1])
    end
  )

  it(
    "of an earlier term is not confirmed in a new one: rounds are never numbered twice",
    function()
      local c = leader()
      c.a:read(1)
      c:append("b", "a", 2, c.a.disk.log, 1, 0)
      assert.equal("failed", c.a.reads[1])
      c:crown "a"
      c.a:persist()
      c:ack("b", "a", 2)
      c:take "b"
      c.a:read(2)
      assert.equal(2, c:take "b"[1].round)
      c:ack("b", "a", 2, { round = 1 })
      assert.is_nil(c.a.reads[2])
      c:ack("b", "a", 2, { round = 2 })
      assert.equal(2, c.a.reads[2])
    end
  )

  it("is not held up by entries on their way to the followers' disks", function()
    local c = scenes.elected()
    c:advance(HEARTBEAT)
    c.b.stuck, c.c.stuck = true, true
    c.a:propose "x"
    c.a:read(1)
    c:settle()
    assert.equal(1, c.a.reads[1])
  end)

  it("needs voters: learners confirm nothing (bug 37)", function()
    local c = Cluster.new {
      ids = { "a", "b", "c" },
      run = { "a" },
      members = { voters = { "a", "b" }, learners = { "c" } },
    }
    c:crown "a"
    c.a:persist()
    c:ack("b", "a", 1)
    c.a:read(1)
    c:ack("c", "a", 1, { round = 1 })
    assert.is_nil(c.a.reads[1])
    c:ack("b", "a", 1, { round = 1 })
    assert.equal(1, c.a.reads[1])
  end)
end)

describe("a lone server's read", function()
  it("waits until its own term has committed, and is durable (bug 3)", function()
    local c = Cluster.new { ids = { "a" }, disks = { a = { log = Cluster.log { 1, 1 } } } }
    c.a:persist() -- its term and its vote
    assert.equal("leader", c.a:role())
    c.a:read(1)
    assert.is_nil(c.a.reads[1])
    c.a:persist() -- its NOOP
    assert.equal(3, c.a.reads[1])
    c.a:propose "x"
    c.a:read(2)
    assert.equal(3, c.a.reads[2]) -- what a crash could still forget is not there to be read
    c.a:persist()
    c.a:read(3)
    assert.equal(4, c.a.reads[3])
  end)
end)

-- a leads played peers, which have its NOOP.
local function leader_with(settings) return scenes.leader { settings = settings } end

-- a follows b, which is played, in term 1.
local function follower(settings, options)
  options = options or {}
  options.ids, options.run, options.settings = MEMBERS, { "a" }, settings
  local c = Cluster.new(options)
  c:append("b", "a", 1, {}, 0, 0)
  c.a:persist()
  c:take "b"
  return c
end

local function questions(c) return c:take("b", "read_index") end

local function reply(c, question, fields)
  local message = {
    type = "read_index_result",
    from = "b",
    term = 1,
    identity = question.identity,
    success = true,
    index = 0,
  }
  for name, value in pairs(fields or {}) do
    message[name] = value
  end
  return c.a:receive(message)
end

describe("a leader that is asked for an index", function()
  it("refuses one who is behind in its term", function()
    local c = leader_with()
    c.a:receive { type = "append_result", from = "b", term = 4, success = false, prev_index = 1 }
    c.a:persist()
    c:crown "a"
    c.a:persist()
    c:ack("b", "a", 2)
    c.a:receive { type = "read_index", from = "c", term = 4, identity = 5 }
    local answer = c:take("c", "read_index_result")[1]
    assert.same({ 5, false, 5 }, { answer.identity, answer.success, answer.term })
  end)
end)

describe("a later term", function()
  it("makes a follower, whatever else is in the message that bears it", function()
    for _, type in ipairs { "read_index", "read_index_result" } do
      local c = leader_with()
      c.a:receive {
        type = type,
        from = "b",
        term = 9,
        identity = 0x0101010101010101,
        success = true,
        index = 1,
      }
      assert.same({ "follower", 9 }, { c.a:role(), c.a:status().term })
      c:close()
    end
  end)
end)

describe("a follower that asks for an index", function()
  it("fails its read when the leader refuses", function()
    local c = follower()
    c.a:read(1, "round", true)
    reply(c, questions(c)[1], { success = false })
    assert.equal("failed", c.a.reads[1])
  end)

  it("asks nothing when nothing waits, however its timer runs", function()
    local c = follower()
    c.a:read(1, "round", true)
    reply(c, questions(c)[1], { index = 0 })
    assert.equal(0, c.a.reads[1])
    for _ = 1, 3 do
      c.now_us = c.now_us + HEARTBEAT + 1
      c:append("b", "a", 1, {}, 0, 0)
      c.a:timer()
    end
    assert.equal(0, #questions(c))
  end)

  it("does not wait for longer because others have come to wait", function()
    local c = follower()
    local began_us = c.now_us
    c.a:read(1, "round", true)
    for context = 2, 10 do
      c.now_us = c.now_us + HEARTBEAT
      c:append("b", "a", 1, {}, 0, 0)
      c.a:read(context, "round", true)
      c.a:timer()
    end
    c.now_us = began_us + T - 1
    c.a:timer()
    assert.is_nil(c.a.reads[1])
    c.now_us = began_us + T
    c.a:timer()
    assert.equal("failed", c.a.reads[1])
  end)

  it("takes no answer twice, nor one to a question of an earlier term", function()
    local c = follower()
    c.a:read(1, "round", true)
    local first = questions(c)[1]
    reply(c, first, { index = 0 })
    reply(c, first, { index = 0 })
    reply(c, first, { success = false })
    c.a:read(2, "round", true)
    local second = questions(c)[1]
    c:append("b", "a", 3, {}, 0, 0)
    assert.equal("failed", c.a.reads[2])
    c.a:persist()
    c.a:read(3, "round", true)
    reply(c, second, { term = 3 })
    assert.is_nil(c.a.reads[3])
    reply(c, questions(c)[1], { term = 3 })
    assert.equal(0, c.a.reads[3])
  end)

  it("gives up on time while its disk is full and is tried again", function()
    local c = follower { disk_retry_us = HEARTBEAT }
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    c.a:refuse()
    c.a:timer_after(HEARTBEAT)
    assert.equal(1, #c.a.writes) -- the retry, which takes long
    c.a:read(1, "round", true)
    c:advance(T - 1, false)
    assert.is_nil(c.a.reads[1])
    c:advance(1, false)
    assert.equal("failed", c.a.reads[1])
  end)
end)
