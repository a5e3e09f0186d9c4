-- The gate between the core and its disk: numbered writes, the entries that each completion makes
-- durable, and a full disk.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local scene = require "support.units.raft.snapshot_scene"
local core = require "native.core"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local RETRY = 500000
local played = scenes.played

local function sequences(server)
  local list = {}
  for i, write in ipairs(server.writes) do
    list[i] = write.sequence
  end
  return list
end

describe("disk writes", function()
  it("are numbered consecutively, one per step, and contain only the changes", function()
    local c = played()
    local log = Cluster.log { 1, 1, 1, 2 }
    c:append("b", "a", 1, log, 0, 2)
    c:append("b", "a", 1, log, 2, 1)
    c:append("b", "a", 1, log, 3, 0)
    c:append("c", "a", 2, log, 3, 1)
    assert.same({ 1, 2, 3 }, sequences(c.a))
    assert.same({ 1, 2 }, scenes.indexes(c.a.writes[1]))
    assert.same({ 3 }, scenes.indexes(c.a.writes[2]))
    assert.same({ 1, "" }, { c.a.writes[1].term, c.a.writes[1].vote })
    assert.is_nil(c.a.writes[2].term)
    assert.same({ 2, 4 }, { c.a.writes[3].term, c.a.writes[3].entries[1].index })
    assert.equal(3, c.a:status().persist_sequence)
  end)

  it("can be completed several at a time, and a stale report changes nothing", function()
    local c = played()
    local log = Cluster.log { 1, 1, 1 }
    for prev = 0, 2 do
      c:append("b", "a", 1, log, prev, 1)
    end
    c.a:persist(2)
    assert.equal(2, c.a:status().durable_index)
    c.a:event { type = "persisted", sequence = 1 } -- old news
    assert.equal(2, c.a:status().durable_index)
    c.a:persist()
    assert.equal(3, c.a:status().durable_index)
  end)

  it("never mark as durable an entry that has replaced theirs (bug 26)", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 0, 3)
    local log = Cluster.log { 1, 2, 2, 2 }
    c:append("c", "a", 2, log, 1, 3)
    assert.equal(2, c.a.writes[2].truncate_from)
    c.a:persist(1)
    assert.equal(1, c.a:status().durable_index)
    local answers = c:take("c", "append_result")
    for _, answer in ipairs(answers) do
      assert(answer.match <= 1)
    end
    c.a:persist(1)
    assert.equal(4, c.a:status().durable_index)
    answers = c:take("c", "append_result")
    assert.equal(4, answers[#answers].match)
  end)

  it(
    "that are truncated twice while outstanding count only for the remaining entries",
    function()
      local c = played()
      c:append("b", "a", 1, Cluster.log { 1, 1, 1, 1 }, 0, 4)
      c:append("c", "a", 2, Cluster.log { 1, 1, 1, 2 }, 3, 1)
      c:append("b", "a", 3, Cluster.log { 1, 3 }, 1, 1)
      for _, expected in ipairs { 1, 1, 2 } do
        c.a:persist(1)
        assert.equal(expected, c.a:status().durable_index)
      end
      assert.same({ 1, 3 }, Cluster.terms(c.a.disk.log))
    end
  )

  it("on a quorum are needed to commit, and on the server itself to apply", function()
    local c = scenes.elected()
    c:advance(HEARTBEAT)
    c.b.stuck, c.c.stuck = true, true
    c.a:propose "x"
    c:settle()
    assert.equal(1, c.a:status().commit_index)
    c.b:persist()
    c:settle()
    c:advance(HEARTBEAT)
    assert.same({ 2, 2, 1 }, { c.a.applied, c.b.applied, c.c.applied })
    assert.equal(2, c.c:status().commit_index)
    c.c:persist()
    assert.equal(2, c.c.applied)
  end)
end)

describe("a restart", function()
  it("keeps the entries that were durable, and loses the others", function()
    local c = played { disks = { a = { term = 1 } } }
    local log = Cluster.log { 1, 1, 1 }
    c:append("b", "a", 1, log, 0, 2, { commit = 2 })
    c.a:persist()
    c:append("b", "a", 1, log, 2, 1, { commit = 3 })
    c.a:restart()
    local status = c.a:status()
    assert.same({ 1, 2, 1, 2, 0 }, {
      status.term,
      status.last_index,
      status.last_term,
      status.durable_index,
      status.commit_index,
    })
    assert.is_nil(c.a.core:entry(2))
  end)

  it("of every server at once keeps every acknowledged entry", function()
    local c = scenes.elected()
    for i = 1, 5 do
      c.a:propose("x" .. i)
    end
    c:settle()
    assert.equal(6, c.a:status().commit_index)
    for _, server in ipairs(c.servers) do
      server:restart()
    end
    c:drop()
    c:advance(5 * T)
    assert.equal(7, c:leader():status().commit_index)
    for _, server in ipairs(c.servers) do
      assert.equal(7, server.applied)
      for i = 1, 5 do
        assert.equal("x" .. i, server.disk.log[i + 1].payload)
      end
    end
  end)

  it("fails with CORRUPT if the durable state is inconsistent", function()
    local function start(durable)
      local _, code =
        core.new { id = "a" }:step { type = "start", now_us = 1, seed = 1, durable = durable }
      return code
    end
    assert.equal("ok", start { term = 1, last_index = 1, runs = { { first = 1, term = 1 } } })
    assert.equal("corrupt", start { term = 1, last_index = 1 })
    assert.equal(
      "corrupt",
      start { term = 1, last_index = 1, runs = { { first = 2, term = 1 } } }
    )
    assert.equal(
      "corrupt",
      start {
        term = 2,
        last_index = 9,
        runs = { { first = 1, term = 2 }, { first = 2, term = 1 } },
      }
    )
    assert.equal(
      "corrupt",
      start { term = 1, last_index = 1, runs = { { first = 1, term = 2 } } }
    )
    assert.equal(
      "corrupt",
      start { term = 1, last_index = 3, snapshot = { index = 4, term = 1 } }
    )
    assert.equal(
      "corrupt",
      start { term = 1, snapshot = { configuration = "no msgpack at all" } }
    )
    assert.equal(
      "corrupt",
      start {
        term = 1,
        last_index = 1,
        runs = { { first = 1, term = 1 } },
        configurations = {
          { type = 1, index = 2, term = 1, payload = Cluster.configuration { "a" } },
        },
      }
    )
  end)
end)

describe("a full disk", function()
  it("makes a leader step down, tell a follower to campaign, and reject proposals", function()
    local c = played()
    c:crown "a"
    c.a:persist()
    c:ack("b", "a", 1)
    c.a:propose "x"
    c:take "b"
    c.a:reject()
    local status = c.a:status()
    assert.same(
      { "follower", 1, "", true },
      { status.role, status.term, status.leader, status.disk_full }
    )
    local told = c:take "b"
    assert.same({ 1, "timeout_now", 1 }, { #told, told[1].type, told[1].term })
    assert.equal(0, #c:take("c", "timeout_now")) -- it has not answered in this term
    assert.equal("disk_full", (c.a:propose "y"))
    c.a:read(1)
    assert.equal("failed", c.a.reads[1])
  end)

  it("keeps a server from campaigning until a retry succeeds", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    c.a:reject()
    local rejected_us = c.now_us
    assert.equal(rejected_us + RETRY, c.a.deadline_us)
    c.now_us = rejected_us + RETRY - 1
    c.a:timer()
    assert.equal(0, #c.a.writes)
    for _ = 1, 5 do
      c.a:timer_after(2 * T)
      assert.equal("follower", c.a:role())
      c.a:reject()
    end
    c.a:timer_after(RETRY)
    c.a:persist()
    assert.is_false(c.a:status().disk_full)
    assert(c.a.deadline_us >= c.now_us + T)
    c:timeout "a"
    assert.equal("pre-candidate", c.a:role())
  end)

  it("is retried with every unwritten change: hard state, truncation and entries", function()
    local c = played { disks = { a = { term = 1, log = Cluster.log { 1, 1, 1 } } } }
    local log = Cluster.log { 1, 2, 2, 2 }
    c:append("b", "a", 2, log, 1, 2)
    c:append("b", "a", 2, log, 3, 1)
    assert.same({ 1, 2 }, sequences(c.a))
    c.a:reject()
    assert.equal(1, c.a:status().durable_index)
    c.a:timer_after(RETRY)
    local write = c.a.writes[1]
    assert.same(
      { 3, 2, "", 2 },
      { write.sequence, write.term, write.vote, write.truncate_from }
    )
    assert.same({ 2, 3, 4 }, scenes.indexes(write))
    c.a:persist()
    assert.same({ 1, 2, 2, 2 }, Cluster.terms(c.a.disk.log))
    assert.equal(4, c.a:status().durable_index)
    local answers = c:take "b"
    assert.equal(4, answers[#answers].match)
  end)

  it("that rejects the second of two writes keeps the first", function()
    local c = played()
    local log = Cluster.log { 1, 1, 1 }
    c:append("b", "a", 1, log, 0, 1)
    c:append("b", "a", 1, log, 1, 2)
    local second = table.remove(c.a.writes)
    c.a:event { type = "persist_rejected", sequence = second.sequence }
    c.a:timer_after(RETRY)
    assert.same({ 1, 3 }, sequences(c.a))
    assert.same({ 2, 3 }, scenes.indexes(c.a.writes[2]))
    c.a:persist(1)
    assert.same({ 1, true }, { c.a:status().durable_index, c.a:status().disk_full })
    c.a:persist(1)
    assert.same({ 3, false }, { c.a:status().durable_index, c.a:status().disk_full })
    c.a:event { type = "persist_rejected", sequence = 2 } -- old news
    assert.is_false(c.a:status().disk_full)
  end)

  it("delays held messages until the retry is durable", function()
    local c = played()
    c.a:receive { type = "request_vote", from = "b", term = 4, last_index = 0, last_term = 0 }
    c.a:reject()
    c.a:timer_after(RETRY)
    c.a:reject()
    assert.equal(0, #c:take "b")
    c.a:timer_after(RETRY)
    c.a:persist()
    assert.is_true(c:take "b"[1].granted)
  end)

  it("makes a follower ignore new entries, but still answer heartbeats", function()
    local c = played()
    local log = Cluster.log { 1, 1, 1, 1 }
    c:append("b", "a", 1, log, 0, 1)
    c.a:persist()
    c:append("b", "a", 1, log, 1, 1)
    c.a:reject()
    c:take "b"
    local bytes = c.a:status().tail_bytes
    for _ = 1, 20 do
      c.now_us = c.now_us + HEARTBEAT
      c:append("b", "a", 1, log, 2, 2)
    end
    assert.same(
      { 2, bytes, "b" },
      { c.a:status().last_index, c.a:status().tail_bytes, c.a:status().leader }
    )
    assert.equal(0, #c:take "b")
    c:append("b", "a", 1, log, 2, 0, { round = 5 })
    local answer = c:take "b"[1]
    assert.same({ true, 1, 5 }, { answer.success, answer.match, answer.round })
    c.a:receive { type = "request_vote", from = "c", term = 9, last_index = 9, last_term = 9 }
    assert.equal(1, c.a:status().term) -- still true to its leader
  end)

  it("holds only the newest response for a peer, however many appends arrive", function()
    local c = played()
    c:append("b", "a", 1, {}, 0, 0)
    c.a:reject()
    for round = 1, 100 do
      c:append("b", "a", 1, {}, 0, 0, { round = round })
    end
    c.a:timer_after(RETRY)
    c.a:persist()
    local answers = c:take "b"
    assert.same({ 1, 100 }, { #answers, answers[1].round })
  end)

  it("at the leader moves leadership, and that server catches up once it has space", function()
    local c = scenes.elected()
    c:advance(HEARTBEAT)
    c.a.full = true
    c.a:propose "x"
    c:advance(6 * T)
    local leader = c:leader()
    assert(leader and leader.id ~= "a")
    assert.equal("ok", (leader:propose "y"))
    c:settle()
    assert.equal(leader:status().last_index, leader:status().commit_index)
    c.a.full = false
    c:advance(2 * T)
    assert.same(
      { false, leader:status().commit_index },
      { c.a:status().disk_full, c.a.applied }
    )
  end)

  it("at a follower limits the leader to one append per heartbeat", function()
    local c = scenes.led { settings = { append_bytes_max = 100 } }
    c.c.full = true
    for i = 1, 20 do
      c.a:propose("x" .. i)
      c:settle()
    end
    c:advance(2 * HEARTBEAT)
    local sent, queue = 0, c.queue
    c.queue = function(self, server, message)
      if message.to == "c" and message.type == "append" and #message.entries > 0 then
        sent = sent + 1
      end
      return queue(self, server, message)
    end
    c:advance(10 * HEARTBEAT)
    assert(sent <= 11, sent)
    assert.equal("leader", c.a:role())
    c.c.full = false
    c:advance(2 * T)
    assert.equal(21, c.c.applied)
  end)

  it("in a cluster of one loses no entry, and the server leads again afterwards", function()
    local c = Cluster.new { ids = { "a" } }
    c:settle()
    c.a:propose "x"
    c.a:reject()
    assert.same({ "follower", "disk_full" }, { c.a:role(), (c.a:propose "y") })
    c:advance(4 * T)
    assert.equal("leader", c.a:role())
    assert.same({ 1, 1, 2 }, Cluster.terms(c.a.disk.log))
    assert.equal(3, c.a.applied)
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

describe("the durable state at startup", function()
  local function start(durable)
    durable.term = durable.term or 5
    local _, code =
      core.new { id = "a" }:step { type = "start", now_us = 1, seed = 1, durable = durable }
    return code
  end
  local function configuration(index)
    return { type = 1, index = index, term = 3, payload = Cluster.configuration { "a" } }
  end

  it("may have entries of the snapshot's term or later, up to the stored term", function()
    local function log(term)
      return {
        last_index = 5,
        snapshot = { index = 4, term = 3 },
        runs = { { first = 5, term = term } },
      }
    end
    assert.same({ "corrupt", "ok", "ok" }, { start(log(2)), start(log(3)), start(log(4)) })
    assert.equal("corrupt", start(log(6))) -- past the stored term
  end)

  it("is corrupt if its runs of terms repeat, overlap or exceed the log", function()
    local function runs(...) return { last_index = 3, runs = { ... } } end
    assert.equal(
      "ok",
      start(runs({ first = 1, term = 1 }, { first = 2, term = 2 }, { first = 3, term = 4 }))
    )
    assert.equal("corrupt", start(runs({ first = 1, term = 1 }, { first = 2, term = 1 })))
    assert.equal("corrupt", start(runs({ first = 1, term = 1 }, { first = 1, term = 2 })))
    assert.equal("corrupt", start(runs({ first = 1, term = 1 }, { first = 4, term = 2 })))
    assert.equal("corrupt", start(runs({ first = 1, term = 0 })))
  end)

  it("is corrupt if a configuration is invalid, out of order or outside the log", function()
    local function with(...)
      return {
        last_index = 7,
        snapshot = { index = 4, term = 3 },
        runs = { { first = 5, term = 3 } },
        configurations = { ... },
      }
    end
    assert.equal("ok", start(with(configuration(5), configuration(7))))
    assert.equal("corrupt", start(with(configuration(4))))
    assert.equal("corrupt", start(with(configuration(5), configuration(5))))
    assert.equal("corrupt", start(with(configuration(8))))
    local garbage = configuration(6)
    garbage.payload = "no configuration"
    assert.equal("corrupt", start(with(garbage)))
    local other = configuration(6)
    other.type = 4
    assert.equal("corrupt", start(with(other)))
  end)

  it("supplies the snapshot's chain for when the whole log is truncated", function()
    local log = Cluster.log { 1, 1, 1, 1, 2, 3 }
    local function cut_off(forged)
      local a = core.new { id = "a" }
      local snapshot = {
        index = 4,
        term = 1,
        chain = log[4].chain,
        configuration = Cluster.configuration { "a", "b" },
      }
      a:step {
        type = "start",
        now_us = 1,
        seed = 1,
        durable = {
          term = 3,
          snapshot = snapshot,
          last_index = 5,
          last_chain = log[5].chain,
          runs = { { first = 5, term = 2 } },
        },
      }
      local other =
        Cluster.log({ 1, 1, 1, 1, 3 }, forged and { [2] = { payload = "forged" } } or nil)
      local append = {
        type = "append",
        from = "b",
        to = "a",
        term = 3,
        prev_index = 4,
        prev_term = 1,
        entries = { other[5] },
      }
      local _, code = a:step { type = "receive", now_us = 2, message = append }
      return code
    end
    assert.same({ "ok", "corrupt" }, { cut_off(false), cut_off(true) })
  end)

  it("is corrupt if the log ends before the snapshot, but not at it", function()
    assert.equal("ok", start { last_index = 4, snapshot = { index = 4, term = 3 } })
    assert.equal("corrupt", start { last_index = 3, snapshot = { index = 4, term = 3 } })
  end)
end)

describe("the messages that wait for a write", function()
  it("are kept per type and peer, so a vote does not replace an append result", function()
    local c = played()
    c.a:receive { type = "request_vote", from = "b", term = 4, last_index = 0, last_term = 0 }
    c:append("b", "a", 4, {}, 0, 0, { round = 3 })
    assert.equal(0, #c:take "b")
    c.a:persist()
    local kinds = {}
    for _, message in ipairs(c:take "b") do
      kinds[message.type] = message
    end
    assert.is_true(kinds.vote.granted)
    assert.equal(3, kinds.append_result.round)
  end)
end)

describe("a full disk", function()
  it("stays full when an earlier write completes, and has one retry at a time", function()
    local c = played { settings = { disk_retry_us = 1000 } }
    local log = Cluster.log { 1, 1 }
    c:append("b", "a", 1, log, 0, 1)
    c:append("b", "a", 1, log, 1, 1)
    local first = table.remove(c.a.writes, 1)
    c.a:reject() -- the second
    c.a.writes = { first }
    c.a:persist()
    assert.is_true(c.a:status().disk_full)
    c.a:timer_after(1000)
    assert.equal(1, #c.a.writes)
    c.a:timer_after(1000000)
    assert.equal(1, #c.a.writes) -- the retry is out
    c.a:persist()
    assert.is_false(c.a:status().disk_full)
  end)
end)

describe("a stale report from the disk", function()
  it("sends no message and does not depose the leader", function()
    local c = played()
    local log = Cluster.log { 1, 1 }
    c:append("b", "a", 1, log, 0, 1)
    c.a:persist()
    c:append("b", "a", 1, log, 1, 1)
    c:take "b"
    c.a:event { type = "persisted", sequence = 1 }
    assert.equal(0, #c:take "b")
    local d = scenes.leader()
    d.a:event { type = "persist_rejected", sequence = 1 }
    assert.same({ "leader", false }, { d.a:role(), d.a:status().disk_full })
  end)
end)

describe("the core", function()
  it("reports its role at the start, and every change of role or term", function()
    local uninitialized = Cluster.new { ids = { "x" }, members = false }
    local role = uninitialized.x.last_role
    assert.same({ "follower", 0, "" }, { role.role, role.term, role.leader })
    local c = played()
    c:timeout "a"
    assert.same({ "pre-candidate", 0 }, { c.a.last_role.role, c.a.last_role.term })
    c.a:receive { type = "vote", from = "b", term = 7, pre = true, granted = false }
    assert.same({ "follower", 7 }, { c.a.last_role.role, c.a.last_role.term })
    c.a:receive { type = "vote", from = "b", term = 9, pre = true, granted = false }
    assert.same({ "follower", 9 }, { c.a.last_role.role, c.a.last_role.term })
  end)

  it("returns VERSION and no effects for a configuration of a newer format", function()
    local c = played()
    local bytes = Cluster.configuration { "a", "b", "c" }
    local newer, count = bytes:gsub("version\1", "version\2")
    assert.equal(1, count)
    local code =
      c:append("b", "a", 1, Cluster.log({ 1 }, { { type = 1, payload = newer } }), 0, 1)
    assert.same({ "version", 0 }, { code, #c.a.effects })
  end)
end)
