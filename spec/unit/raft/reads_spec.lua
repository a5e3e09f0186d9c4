-- Linearizable reads: which heartbeat round confirms a read, and when a read fails.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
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
  it("starts a heartbeat round at once, and is confirmed by a quorum", function()
    local c = leader()
    c.a:read(7)
    local heartbeat = c:take "b"[1]
    assert.same({ 1, 0 }, { heartbeat.round, #heartbeat.entries })
    assert.is_nil(c.a.reads[7])
    c:ack("c", "a", 0, { round = 1 })
    assert.equal(1, c.a.reads[7])
  end)

  it("is also confirmed by a rejected append, which acknowledges the leader", function()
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

  it("is not confirmed by a response to an older round (bug 4)", function()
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

  it("that arrives during a round waits for the next, with all other new reads", function()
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

  it("is confirmed by later heartbeats if its own round is lost", function()
    local c = scenes.elected()
    c:advance(HEARTBEAT)
    c.a:read(1)
    c:drop()
    c:settle()
    assert.is_nil(c.a.reads[1])
    c:advance(HEARTBEAT)
    assert.equal(1, c.a.reads[1])
  end)

  it("waits for the first commit of the leader's term (bug 2)", function()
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

  it("fails at once at a server that is not the leader", function()
    local c = Cluster.new { ids = { "a", "b", "c" } }
    c.b:read(1)
    assert.equal("failed", c.b.reads[1])
  end)

  it("fails when the leader steps down, whether or not its round has begun", function()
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

  it("fails at an isolated leader after another leader has committed a write", function()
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
  end)

  it("is not confirmed by a round of an earlier term, as round numbers never repeat", function()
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
  end)

  it("is not delayed by entries that the followers are still writing", function()
    local c = scenes.elected()
    c:advance(HEARTBEAT)
    c.b.stuck, c.c.stuck = true, true
    c.a:propose "x"
    c.a:read(1)
    c:settle()
    assert.equal(1, c.a.reads[1])
  end)

  it("is not confirmed by a learner (bug 37)", function()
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

describe("a read in a cluster of one", function()
  it("waits for the term's first commit, and sees only durable entries (bug 3)", function()
    local c = Cluster.new { ids = { "a" }, disks = { a = { log = Cluster.log { 1, 1 } } } }
    c.a:persist() -- its term and its vote
    assert.equal("leader", c.a:role())
    c.a:read(1)
    assert.is_nil(c.a.reads[1])
    c.a:persist() -- its NOOP
    assert.equal(3, c.a.reads[1])
    c.a:propose "x"
    c.a:read(2)
    assert.equal(3, c.a.reads[2]) -- an entry that a crash could lose is not readable
    c.a:persist()
    c.a:read(3)
    assert.equal(4, c.a.reads[3])
  end)
end)

-- Makes a the leader of scripted peers, which have acknowledged its NOOP.
local function leader_with(settings) return scenes.leader { settings = settings } end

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

describe("a leader that is asked for a read index", function()
  it("rejects a request of an older term", function()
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

  -- Returns the index that the leader sends in the same step, or nil.
  local function ask(c, from, last_index)
    c.a:receive {
      type = "read_index",
      from = from,
      term = 1,
      identity = 5,
      last_index = last_index,
    }
    local answer = c:take(from, "read_index_result")[1]
    return answer and answer.index
  end

  local WITH_LEARNER = { voters = MEMBERS, learners = { "d" } }

  it("answers one of three voters at once, and sends nothing to the other", function()
    local c = leader()
    assert.equal(1, ask(c, "b", 1))
    assert.same({}, c:take "c")
  end)

  it("tells the follower at once that the index is committed", function()
    local c = leader_with()
    c.a:propose "x"
    c.a:persist()
    c:ack("c", "a", 2)
    c:take "b"
    assert.equal(2, ask(c, "b", 1))
    assert.equal(2, c:take("b", "append")[1].commit)
  end)

  it("does not let the request, or a copy of it, confirm another read", function()
    local c = leader()
    c.a:read(7)
    assert.same({ 1, 1 }, { ask(c, "b", 1), ask(c, "b", 1) })
    assert.is_nil(c.a.reads[7])
  end)

  it("does not answer before it has committed an entry of its term", function()
    local c = scenes.played()
    c:crown "a"
    c.a:persist()
    assert.is_nil(ask(c, "b", 1))
  end)

  it("uses a round for one of five voters", function()
    local c = scenes.leader { ids = { "a", "b", "c", "d", "e" } }
    assert.is_nil(ask(c, "b", 1))
    c:ack("c", "a", 1, { round = 1 })
    c:ack("d", "a", 1, { round = 1 })
    assert.equal(1, c:take("b", "read_index_result")[1].index)
  end)

  it("uses a round for a learner", function()
    local c = leader { ids = { "a", "b", "c", "d" }, members = WITH_LEARNER }
    assert.is_nil(ask(c, "d", 1))
    c:ack("b", "a", 1, { round = 1 })
    assert.equal(1, c:take("d", "read_index_result")[1].index)
  end)

  it("answers at once in a joint configuration only a voter of both halves", function()
    local c = leader { ids = { "a", "b", "c", "d" }, members = WITH_LEARNER }
    c:ack("c", "a", 1)
    c:ack("d", "a", 1)
    assert.equal("ok", (c.a:configure { "a", "b", "d" }))
    assert.same({ 1 }, { ask(c, "b", 1), ask(c, "c", 1), ask(c, "d", 1) })
  end)

  it("does not count itself while it is being removed", function()
    local c = leader_with()
    assert.equal("ok", (c.a:configure { "b", "c" }))
    assert.is_nil(ask(c, "b", 1))
  end)

  it("uses a round for a follower whose log ends before what it has acknowledged", function()
    local c = leader()
    assert.is_nil(ask(c, "b", 0))
    c:ack("b", "a", 1, { round = 1 }) -- The request was merely old.
    assert.equal(1, c:take("b", "read_index_result")[1].index)
  end)

  it("uses a round for a follower that has lost entries, even if it has them again", function()
    local c = leader()
    c.a:read(7)
    c:ack("b", "a", 0, { round = 1, last_index = 0 })
    assert.is_true(c.a:status().peers.b.forgot)
    c:ack("b", "a", 1, { round = 1 })
    assert.is_nil(ask(c, "b", 1))
  end)
end)

describe("a higher term", function()
  it("in a read index request or response makes the leader a follower", function()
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

describe("a follower that asks for a read index", function()
  it("fails the read if the leader rejects the request", function()
    local c = follower()
    c.a:read(1, "round", true)
    reply(c, questions(c)[1], { success = false })
    assert.equal("failed", c.a.reads[1])
  end)

  it("sends its last index with the request", function()
    local c = follower()
    c:append("b", "a", 1, Cluster.log { 1, 1 }, 0, 2)
    c.a:read(1, "round", true)
    assert.equal(2, questions(c)[1].last_index)
  end)

  it("serves each read only by a request that was sent after the read began", function()
    local c = follower()
    c.a:read(1, "round", true)
    local first = questions(c)[1]
    for _ = 1, 3 do
      c.a:timer_after(HEARTBEAT)
    end
    local repeated = questions(c)[1]
    c.a:read(2, "round", true)
    reply(c, first)
    assert.same({ 0 }, c.a.reads)
    reply(c, repeated)
    assert.same({ 0 }, c.a.reads)
    reply(c, questions(c)[1])
    assert.same({ 0, 0 }, c.a.reads)
  end)

  it("sends the next request after a tenth of a heartbeat, without a response", function()
    local c = follower()
    c.a:read(1, "round", true)
    local first = questions(c)[1]
    c.a:read(2, "round", true)
    c:advance(HEARTBEAT // 10 - 1, false)
    c.a:read(3, "round", true)
    assert.same({}, questions(c))
    c:advance(1, false)
    local second = questions(c)[1]
    reply(c, first, { index = 4 })
    assert.same({ { 4 }, {} }, { c.a.reads, questions(c) })
    reply(c, second, { index = 5 })
    assert.same({ 4, 5, 5 }, c.a.reads)
  end)

  it("serves earlier reads by a later request, which allows a lease only if all do", function()
    local c = follower()
    c.a:read(1, "round", true)
    questions(c)
    c.a:read(2, "lease", true)
    c.a:timer_after(HEARTBEAT)
    local second = questions(c)[1]
    assert.is_false(second.lease)
    c.a:read(3, "lease", true)
    reply(c, second, { index = 5 })
    assert.same({ 5, 5 }, c.a.reads)
    assert.is_true(questions(c)[1].lease)
  end)

  it("sends no further request once no read is waiting", function()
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

  it("does not extend a read's timeout when more reads arrive", function()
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

  it("ignores a duplicate response, and a response to an earlier term's request", function()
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

  it("times the read out on schedule while it retries a write to a full disk", function()
    local c = follower { disk_retry_us = HEARTBEAT }
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    c.a:reject()
    c.a:timer_after(HEARTBEAT)
    assert.equal(1, #c.a.writes) -- the retry, which takes long
    c.a:read(1, "round", true)
    c:advance(T - 1, false)
    assert.is_nil(c.a.reads[1])
    c:advance(1, false)
    assert.equal("failed", c.a.reads[1])
  end)
end)
