-- Replication: the appends that a leader sends and the responses that it trusts, and the entries
-- that a follower accepts and acknowledges.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local played, indexes = scenes.played, scenes.indexes

-- A leader whose peers b and c have its NOOP and are replicated to.
local function leader(options)
  local c = scenes.leader(options)
  assert.equal("replicate", c.a:status().peers.b.progress)
  return c
end

local function apply(c) c.a:event { type = "applied", index = c.a.applied } end

describe("a leader", function()
  it(
    "sends entries during its own write, and counts itself once that is durable (Ongaro 10.2.1)",
    function()
      local c = leader()
      c.a:propose "x"
      assert.equal("persist", c.a.effects[1].type)
      assert.same({ 2 }, indexes(c:take "b"[1]))
      assert.equal(1, #c.a.writes)
      c:ack("b", "a", 2) -- one of three, as far as the leader's disk is concerned
      assert.equal(1, c.a:status().commit_index)
      c.a:persist()
      assert.equal(2, c.a:status().commit_index)
    end
  )

  it("commits before its own write is durable, but applies only afterwards", function()
    local c = leader()
    c.a:propose "x"
    c:ack("b", "a", 2)
    c:ack("c", "a", 2)
    assert.same({ 2, 1 }, { c.a:status().commit_index, c.a.applied })
    c.a:persist()
    assert.equal(2, c.a.applied)
  end)

  it("keeps many appends in flight, and emits one write per step", function()
    local c = leader()
    for i = 1, 10 do
      c.a:propose("x" .. i)
    end
    local sent = c:take "b"
    assert.equal(10, #sent)
    assert.equal(10, #c.a.writes)
    assert.equal(10, c.a:status().peers.b.in_flight)
    c:ack("b", "a", 8)
    assert.equal(3, c.a:status().peers.b.in_flight)
  end)

  it("sends a batch of proposals together, and stores it in one write", function()
    local c = leader()
    local batch = {}
    for i = 1, 300 do
      batch[i] = "command " .. i
    end
    c.a:propose(table.unpack(batch))
    local sent = 0
    local messages = c:take "b"
    for _, message in ipairs(messages) do
      sent = sent + #message.entries
    end
    assert.equal(300, sent)
    assert(#messages <= 2, #messages) -- the ring may wrap once
    assert.equal(1, #c.a.writes)
  end)

  it("limits the appends in flight, and sends the backlog as one append", function()
    local c = leader { settings = { append_window = 2 } }
    for i = 1, 6 do
      c.a:propose("x" .. i)
    end
    local sent = c:take "b"
    assert.same({ { 2 }, { 3 } }, { indexes(sent[1]), indexes(sent[2]) })
    assert.equal(2, #sent)
    c:ack("b", "a", 2)
    assert.same({ 4, 5, 6, 7 }, indexes(c:take "b"[1]))
  end)

  it("limits the bytes in flight to a follower", function()
    local c = leader { settings = { append_bytes_max = 1000 } }
    for _ = 1, 100 do
      c.a:propose(("x"):rep(900))
    end
    assert.equal(17, #c:take "b") -- sixteen full appends, and the one that crossed the line
    c:ack("b", "a", 2)
    assert.equal(1, #c:take "b")
  end)

  it("splits appends at append_bytes_max, but sends a larger entry alone", function()
    local c = leader { settings = { append_bytes_max = 1000 } }
    c.a:propose(("x"):rep(400), ("y"):rep(400), ("z"):rep(400), ("w"):rep(5000))
    local sent = c:take "b"
    assert.same(
      { { 2, 3 }, { 4 }, { 5 } },
      { indexes(sent[1]), indexes(sent[2]), indexes(sent[3]) }
    )
  end)

  it("tells an idle follower of a commit well before the next heartbeat", function()
    local c = scenes.elected()
    c:advance(HEARTBEAT)
    c.a:propose "x"
    c:settle()
    c:advance(HEARTBEAT // 4)
    assert.same({ 2, 2 }, { c.b.applied, c.c.applied })
  end)

  it("tells an eager follower of a commit at once, unless many entries are pending", function()
    for under_way, told in pairs { [0] = 2, [8] = 2, [9] = false } do
      local c = leader()
      c.a:propose(("abcdefghij"):match(("(.)"):rep(under_way + 1)))
      c.a:persist()
      c:take "b"
      c:take "c"
      c.a:receive {
        type = "append_result",
        from = "b",
        to = "a",
        term = c.a:status().term,
        success = true,
        match = 2,
        last_index = 2,
        eager = true,
      }
      local append = c:take "b"[1]
      assert.same({ told, 0 }, { append ~= nil and append.commit, #c:take "c" })
    end
  end)

  it("never sends a commit index beyond what its append verifies (bugs 22, 36)", function()
    local c = leader()
    c.a:propose "x"
    c.a:persist()
    c:ack("c", "a", 2)
    c:take "b"
    c.a:unreachable "b"
    c.a:timer_after(HEARTBEAT)
    local heartbeat = c:take "b"[1]
    assert.same({ 1, 1, 0 }, { heartbeat.prev_index, heartbeat.commit, #heartbeat.entries })
  end)

  it("ignores responses that are late, duplicated, reordered or impossible", function()
    local c = leader()
    for i = 1, 5 do
      c.a:propose("x" .. i)
    end
    c.a:persist()
    c:ack("b", "a", 4)
    c:ack("b", "a", 2)
    assert.equal(4, c.a:status().peers.b.match)
    c:ack("b", "a", 4)
    assert.same({ 4, 7 }, { c.a:status().peers.b.match, c.a:status().peers.b.next })
    c:ack("b", "a", 99)
    c:ack("z", "a", 6)
    c:ack("b", "a", 6, { term = 0 })
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 1,
      success = false,
      prev_index = 3,
      last_index = 1,
      conflict_index = 2,
      conflict_term = 1,
    } -- about an append long matched
    assert.same(
      { 4, 7, "replicate" },
      { c.a:status().peers.b.match, c.a:status().peers.b.next, c.a:status().peers.b.progress }
    )
    assert.equal(4, c.a:status().commit_index)
  end)

  it("resends only once when a whole window of appends is rejected", function()
    local c = leader()
    for i = 1, 3 do
      c.a:propose("x" .. i)
    end
    c:take "b"
    for prev = 2, 4 do
      -- the append of entry 2 was lost; the two after it and a heartbeat are rejected
      c.a:receive {
        type = "append_result",
        from = "b",
        term = 1,
        success = false,
        prev_index = prev,
        last_index = 1,
        conflict_index = 2,
        conflict_term = 1,
      }
    end
    local sent = c:take "b"
    assert.equal(1, #sent)
    assert.same({ 2, 3, 4 }, indexes(sent[1]))
    c:ack("b", "a", 4)
    assert.equal("replicate", c.a:status().peers.b.progress)
  end)

  it("that is probing ignores responses to appends other than its probe", function()
    local c = leader()
    for i = 1, 4 do
      c.a:propose("x" .. i)
    end
    c:ack("b", "a", 3)
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 1,
      success = false,
      prev_index = 5,
      last_index = 3,
      conflict_index = 4,
      conflict_term = 1,
    }
    c:take "b"
    c:ack("b", "a", 2, { prev_index = 1, last_index = 3 })
    c:ack("b", "a", 3, { prev_index = 5 })
    assert.equal(0, #c:take "b")
    c:ack("b", "a", 3) -- a heartbeat's
    assert.same({ 4, 5 }, indexes(c:take "b"[1]))
    assert.equal("probe", c.a:status().peers.b.progress)
  end)

  it("sends only heartbeats to an unreachable peer until the peer responds", function()
    local c = leader()
    c.a:propose "x"
    c.a:unreachable "b"
    c:take "b"
    c.a:propose "y"
    assert.equal(0, #c:take "b")
    c.a:timer_after(HEARTBEAT)
    assert.equal(0, #c:take "b"[1].entries)
    c:ack("b", "a", 1)
    assert.same({ 2, 3 }, indexes(c:take "b"[1]))
  end)

  it("does not resend endlessly to a follower that lost acknowledged entries", function()
    local c = leader()
    c.a:propose "x"
    c.a:persist()
    c:ack("b", "a", 2)
    c.a:propose "y"
    c:take "b"
    for prev_index = 3, 2, -1 do
      for _ = 1, 5 do
        c.a:receive {
          type = "append_result",
          from = "b",
          term = 1,
          success = false,
          prev_index = prev_index,
          last_index = 0,
          conflict_index = 1,
          conflict_term = 0,
        }
      end
    end
    local sent = c:take "b"
    -- The leader resends the unmatched entries once. It also sends a heartbeat in a new round,
    -- whose response will show whether the follower really lost entries.
    assert.same({ 2, { 3 }, {} }, { #sent, indexes(sent[1]), indexes(sent[2]) })
    assert.same({ 1, 1 }, { sent[1].round, sent[2].round })
    assert.equal(2, c.a:status().peers.b.match)
  end)
end)

describe("the loss of appends", function()
  it("is detected by the next heartbeat, even for a full window (bug 30)", function()
    local c = scenes.elected { settings = { append_window = 3 } }
    c:advance(HEARTBEAT)
    c:isolate "a"
    for i = 1, 8 do
      c.a:propose("x" .. i)
    end
    c.a:persist()
    c:heal()
    c:advance(3 * HEARTBEAT)
    assert.same({ 9, 9, 9 }, { c.a.applied, c.b.applied, c.c.applied })
  end)

  it("does not stall a follower that is being probed", function()
    local c = Cluster.new { ids = { "a", "b", "c" } }
    c:isolate "c"
    c:elect "a"
    c.a:propose "x"
    c:advance(5 * HEARTBEAT)
    c:heal()
    c:advance(4 * HEARTBEAT)
    assert.same({ 2, "replicate" }, { c.c.applied, c.a:status().peers.c.progress })
  end)
end)

describe("a follower", function()
  it("sends one acknowledgement for all entries that become durable together", function()
    local c = played()
    local log = Cluster.log { 1, 1, 1, 1, 1 }
    c:append("b", "a", 1, log, 0, 2)
    c:append("b", "a", 1, log, 2, 2)
    c:append("b", "a", 1, log, 4, 1)
    assert.equal(0, #c:take "b")
    c.a:persist(2)
    local answers = c:take "b"
    assert.same({ 1, 4 }, { #answers, answers[1].match })
    c.a:persist(1)
    assert.equal(5, c:take "b"[1].match)
  end)

  it("answers a heartbeat at once, with its durable index and the round", function()
    local c = played()
    local log = Cluster.log { 1, 1, 1 }
    c:append("b", "a", 1, log, 0, 1)
    c.a:persist()
    c:take "b"
    c:append("b", "a", 1, log, 1, 2)
    c:append("b", "a", 1, log, 3, 0, { round = 7 })
    local answer = c:take "b"[1]
    assert.same(
      { true, 1, 7, 3 },
      { answer.success, answer.match, answer.round, answer.last_index }
    )
  end)

  it("delays its response to a heartbeat until the new term is durable", function()
    local c = played()
    c:append("b", "a", 3, {}, 0, 0, { round = 7 })
    assert.equal(0, #c:take "b")
    c.a:persist()
    assert.equal(7, c:take "b"[1].round)
  end)

  it("keeps a suffix that a late, shorter append does not mention (bug 23)", function()
    local c = played()
    local log = Cluster.log { 1, 1, 1, 1 }
    c:append("b", "a", 1, log, 0, 4)
    c.a:persist()
    c:append("b", "a", 1, log, 0, 2)
    c:append("b", "a", 1, log, 1, 0)
    assert.same({ 4, 4, 0 }, { c.a:status().last_index, #c.a.disk.log, #c.a.writes })
    assert.equal(4, c:take "b"[2].match)
  end)

  it(
    "acknowledges a repeated append of committed entries without a write (bugs 24, 25)",
    function()
      local c = played()
      local log = Cluster.log { 1, 1, 1, 1 }
      c:append("b", "a", 1, log, 0, 4, { commit = 4 })
      c.a:persist()
      c:take "b"
      c:append("b", "a", 1, log, 0, 4)
      c:append("b", "a", 1, log, 0, 0)
      for _, answer in ipairs(c:take "b") do
        assert.same({ true, 4 }, { answer.success, answer.match })
      end
      assert.equal(0, #c.a.writes)
    end
  )

  it("stops rather than replace a committed entry, even after a restart", function()
    for _, append in ipairs { { 2, 1 }, { 3, 0 }, { 0, 3 } } do
      for _, restarts in ipairs { false, true } do
        local c = played()
        c:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 0, 3, { commit = 3 })
        c.a:persist()
        if restarts then
          c.a.disk.committed = 3
          c.a:restart()
        end
        local code, text = c:append("c", "a", 2, Cluster.log { 1, 1, 2 }, append[1], append[2])
        assert.equal("corrupt", code)
        assert.matches(
          "^c, the leader of term 2, has lost committed entries: entry 3 is committed here",
          text
        )
        assert.equal(0, #c.a.effects)
        c:close()
      end
    end
  end)

  it("stops when it hears from two leaders in one term", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    assert.equal("corrupt", (c:append("c", "a", 1, Cluster.log { 1 }, 0, 1)))
  end)

  it("stops when the leader has a different entry with the same index and term", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1, 1 }, 0, 2)
    local other = Cluster.log({ 1, 1, 1 }, { [2] = { payload = "forged" } })
    assert.equal("corrupt", (c:append("b", "a", 1, other, 1, 1)))
    local d = played()
    d:append("b", "a", 1, Cluster.log { 1, 1 }, 0, 2)
    assert.equal("corrupt", (d:append("b", "a", 1, other, 2, 1)))
  end)

  it("checks the hash chain of the first append after a restart", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1 } } } }
    local other = Cluster.log({ 1, 1, 1 }, { [1] = { payload = "forged" } })
    assert.equal("corrupt", (c:append("b", "a", 1, other, 2, 1)))
    local d = played { disks = { a = { log = Cluster.log { 1, 1 } } } }
    assert.equal("ok", (d:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 2, 1)))
  end)

  it("resumes checking the hash chain after truncating entries not in memory", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1, 1, 1 } } } }
    local log = Cluster.log { 1, 1, 2, 2, 2 }
    assert.equal("ok", (c:append("b", "a", 2, log, 2, 2)))
    c.a:persist()
    assert.equal("ok", (c:append("b", "a", 2, log, 4, 1)))
    c.a:persist()
    assert.equal(log[5].chain, c.a.disk.log[5].chain)
    local forged = Cluster.log({ 1, 1, 2, 2, 2, 2 }, { [4] = { payload = "forged" } })
    assert.equal("corrupt", (c:append("b", "a", 2, forged, 5, 1)))
  end)

  it("ignores an append with gaps, decreasing terms or terms from the future", function()
    local c = played()
    local log = Cluster.log { 1, 1, 2, 1 }
    local hole = Cluster.log { 1, 1, 1 }
    hole[2] = hole[3]
    c:append("b", "a", 3, log, 0, 4) -- terms that go back
    c:append("b", "a", 1, log, 0, 3) -- an entry of a later term than its leader's
    c:append("b", "a", 1, hole, 0, 3) -- a hole
    assert.same(
      { 0, 0, "" },
      { c.a:status().last_index, c.a:status().term, c.a:status().leader }
    )
  end)

  it("rejects an append with a hint that lets the leader skip whole terms", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1, 2, 2, 2, 4, 4, 4 } } } }
    local function rejection(prev, prev_term)
      c.a:receive {
        type = "append",
        from = "b",
        term = 5,
        prev_index = prev,
        prev_term = prev_term,
        entries = {},
      }
      c.a:persist()
      local answer = c:take "b"[1]
      assert.is_false(answer.success)
      return { answer.conflict_index, answer.conflict_term, answer.last_index }
    end
    assert.same({ 9, 4, 8 }, rejection(20, 5)) -- too short
    assert.same({ 6, 2, 8 }, rejection(8, 3)) -- terms above the leader's are passed over
    assert.same({ 3, 1, 8 }, rejection(7, 1))
    assert.same({ 9, 4, 8 }, rejection(8, 5))
  end)

  it("needs few rejections to agree with its leader, whichever log has many terms", function()
    local one, many = {}, {}
    for i = 1, 200 do
      one[i], many[i] = 1, 1
    end
    for i = 101, 200 do
      one[i], many[i] = 2, i
    end
    for _, swapped in ipairs { false, true } do
      local newest = swapped and { 300, one, many } or { 300, many, one }
      table.insert(newest[2], 250) -- the leader's log is the newer one
      local c = Cluster.new {
        ids = { "a", "b", "c" },
        disks = {
          a = { term = 300, log = Cluster.log(newest[2]) },
          c = { term = 300, log = Cluster.log(newest[2]) },
          b = { term = 300, log = Cluster.log(newest[3]) },
        },
      }
      c:isolate "b"
      c:elect "a"
      c:heal()
      local rejections, queue = 0, c.queue
      c.queue = function(self, server, message)
        if message.type == "append_result" and not message.success then
          rejections = rejections + 1
        end
        return queue(self, server, message)
      end
      c:advance(4 * HEARTBEAT)
      assert.same(Cluster.terms(c.a.disk.log), Cluster.terms(c.b.disk.log))
      assert(rejections <= 4, rejections)
      table.remove(newest[2])
      c:close()
    end
  end)
end)

-- Snapshots themselves are in snapshot_spec.lua.
describe("a log that begins after a snapshot", function()
  local core = require "native.core"
  local log = Cluster.log { 1, 1, 2, 2, 2, 3, 3 }

  local function server()
    local a = core.new { id = "a" }
    a:step {
      type = "start",
      now_us = 1,
      seed = 1,
      durable = {
        term = 3,
        last_index = 5,
        last_chain = log[5].chain,
        snapshot = {
          index = 5,
          term = 2,
          chain = log[5].chain,
          configuration = Cluster.configuration { "a", "b", "c" },
        },
      },
    }
    return a
  end

  local function append(a, prev_index, count, fields)
    local message = {
      type = "append",
      from = "b",
      to = "a",
      term = 3,
      prev_index = prev_index,
      prev_term = prev_index > 0 and log[prev_index].term or 0,
      commit = 0,
      round = 0,
      entries = {},
    }
    for index = prev_index + 1, prev_index + count do
      message.entries[#message.entries + 1] = log[index]
    end
    for name, value in pairs(fields or {}) do
      message[name] = value
    end
    local effects, code = a:step { type = "receive", now_us = 1, message = message }
    local found = { code = code }
    for _, effect in ipairs(effects) do
      found[effect.type] = effect.message or effect
    end
    return found
  end

  it("accepts appends that overlap the snapshot (bugs 24, 25)", function()
    for prev_index = 0, 4 do
      local a = server()
      local effects = append(a, prev_index, 0)
      assert.same({ true, 5 }, { effects.send.success, effects.send.match })
      effects = append(a, prev_index, 7 - prev_index)
      assert.same(
        { 6, 7 },
        { effects.persist.entries[1].index, effects.persist.entries[2].index }
      )
      assert.is_nil(effects.persist.truncate_from)
      a:close()
    end
  end)

  it("takes its base from the snapshot, and stops at an append that contradicts it", function()
    local a = server()
    local status = a:status()
    assert.same({ 6, 5, 2, 5, 5 }, {
      status.first_index,
      status.last_index,
      status.last_term,
      status.commit_index,
      status.durable_index,
    })
    assert.same({ 2, 0, 0 }, { a:term(5), a:term(4), a:term(6) })
    assert.equal("ok", append(a, 5, 2).code)
    assert.equal("corrupt", append(server(), 5, 1, { prev_term = 1 }).code)
    local forged = Cluster.log({ 1, 1, 2, 2, 2, 3 }, { [3] = { payload = "forged" } })
    assert.equal("corrupt", append(server(), 5, 0, { entries = { forged[6] } }).code)
  end)

  it("makes the leader offer the snapshot once, and keep sending heartbeats", function()
    local a = server()
    local sent = {}
    local function step(event)
      event.now_us = event.now_us or 3000000
      for _, effect in ipairs((a:step(event))) do
        if effect.type == "send" then sent[#sent + 1] = effect.message end
        assert.not_equal("read_log", effect.type)
      end
    end
    local function reject(prev_index)
      step {
        type = "receive",
        message = {
          type = "append_result",
          from = "b",
          to = "a",
          term = 4,
          success = false,
          prev_index = prev_index,
          last_index = 2,
          conflict_index = 3,
          conflict_term = 1,
        },
      }
    end
    step { type = "timer" }
    step {
      type = "receive",
      message = { type = "vote", from = "b", to = "a", term = 4, pre = true, granted = true },
    }
    step { type = "persisted", sequence = 1 }
    step {
      type = "receive",
      message = { type = "vote", from = "b", to = "a", term = 4, granted = true },
    }
    assert.equal("leader", a:status().role)
    sent = {}
    reject(5)
    reject(5)
    assert.equal(1, #sent)
    assert.same(
      { "install_snapshot", 5, "" },
      { sent[1].type, sent[1].meta.index, sent[1].chunk }
    )
    step { type = "timer", now_us = 3000000 + HEARTBEAT }
    local heartbeat = sent[2].type == "append" and sent[2] or sent[3]
    assert.same({ 5, 2, 0 }, { heartbeat.prev_index, heartbeat.prev_term, #heartbeat.entries })
  end)
end)

describe("when a follower needs entries that are only on the leader's disk,", function()
  local function restarted(settings)
    local terms = {}
    for i = 1, 20 do
      terms[i] = 1
    end
    return Cluster.new {
      ids = { "a", "b", "c" },
      settings = settings,
      disks = { a = { log = Cluster.log(terms) }, b = { log = Cluster.log(terms) } },
    }
  end

  it("the leader reads them from the disk, and the follower catches up", function()
    local c = restarted { append_bytes_max = 200 }
    c:elect "a"
    c:advance(5 * HEARTBEAT)
    assert.same(Cluster.terms(c.a.disk.log), Cluster.terms(c.c.disk.log))
    assert.equal(21, c.c.applied)
    assert.equal(0, #c.a.log_reads)
  end)

  it("the leader discards the read if the follower has become unreachable", function()
    local c = restarted { append_bytes_max = 200 }
    c.c:crash()
    c:elect "a"
    c.c:restart()
    for _ = 1, 10 do
      if #c.a.log_reads == 0 then
        c.a:timer_after(HEARTBEAT)
        c:deliver()
        c.b:persist()
        c.c:persist()
        c:deliver()
      end
    end
    assert.equal(1, #c.a.log_reads)
    c.a:unreachable "c"
    c:drop()
    local sent = #c.messages
    c.a:answer_log_read()
    assert.equal(sent, #c.messages)
    c:advance(5 * HEARTBEAT)
    assert.equal(21, c.c.applied)
  end)

  it("the leader discards the read if the follower now needs earlier entries", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1, 1, 1 } } } }
    c:crown "a"
    c:take "b"
    local function reject(prev_index)
      c.a:receive {
        type = "append_result",
        from = "b",
        term = 2,
        success = false,
        prev_index = prev_index,
        last_index = prev_index - 1,
        conflict_index = prev_index,
        conflict_term = 1,
      }
    end
    reject(4)
    reject(3)
    assert.same({ 1, 4 }, { #c.a.log_reads, c.a.log_reads[1].first })
    c.a:answer_log_read()
    assert.equal(0, #c:take "b")
    assert.equal(3, c.a.log_reads[1].first)
    c.a:answer_log_read()
    assert.same({ 3, 4 }, indexes(c:take "b"[1]))
  end)

  it("the leader ignores a read from an earlier term, or with an unknown token", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1, 1 } } } }
    c:crown "a"
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 2,
      success = false,
      prev_index = 3,
      last_index = 0,
      conflict_index = 1,
      conflict_term = 0,
    }
    local read = c.a.log_reads[1]
    assert.same({ 1, 3 }, { read.first, read.last })
    c:append("c", "a", 5, Cluster.log { 1, 1, 1 }, 3, 0)
    c.a:answer_log_read()
    c.a:event { type = "log_read", token = 99, entries = {} }
    assert.equal(0, #c:take("b", "append") - 1) -- the NOOP of its own term, nothing since
  end)

  it("the leader pauses that follower if the entries have been compacted", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1, 1 } } } }
    c:crown "a"
    c:take "b"
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 2,
      success = false,
      prev_index = 3,
      last_index = 0,
      conflict_index = 1,
      conflict_term = 0,
    }
    c.a:answer_log_read {}
    c.a:propose "x"
    assert.equal(0, #c:take "b")
    assert.equal(0, #c.a.log_reads)
  end)

  it("the leader stops if the disk returns entries of another term", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1, 1 } } } }
    c:crown "a"
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 2,
      success = false,
      prev_index = 3,
      last_index = 0,
      conflict_index = 1,
      conflict_term = 0,
    }
    local code = c.a:answer_log_read(Cluster.log { 2, 2, 2 })
    assert.equal("corrupt", code)
  end)
end)

describe("the in-memory tail of the log", function()
  it("keeps unapplied and non-durable entries, however small its limit is", function()
    local c = leader { settings = { log_cache_bytes_max = 0 } }
    for i = 1, 5 do
      c.a:propose("x" .. i)
    end
    apply(c)
    assert.is_nil(c.a.core:entry(1))
    for index = 2, 6 do
      assert.equal(index, c.a.core:entry(index).index)
    end
    c:ack("b", "a", 6)
    c:ack("c", "a", 6)
    apply(c)
    assert(c.a.core:entry(2))
    c.a:persist()
    assert(c.a.core:entry(2)) -- committed and durable, but not applied
    apply(c)
    assert.same({ 0 }, { c.a:status().tail_bytes })
    assert.is_nil(c.a.core:entry(6))
  end)

  it("leaves a long backlog of committed entries on the disk", function()
    local c = leader { settings = { log_cache_bytes_max = 1000, uncommitted_bytes_max = 1000 } }
    for i = 1, 50 do
      c.a:propose("x" .. i)
      c.a:persist()
      c:ack("b", "a", i + 1)
    end
    assert.is_true(c.a:status().applied_index <= 1)
    assert.is_true(c.a:status().tail_bytes <= 1000)
  end)

  it("keeps the newest applied entries up to log_cache_bytes_max", function()
    local c = leader { settings = { log_cache_bytes_max = 1000 } }
    for i = 1, 50 do
      c.a:propose("x" .. i)
    end
    c.a:persist()
    c:ack("b", "a", 51)
    apply(c)
    local bytes = c.a:status().tail_bytes
    assert(bytes <= 1000 and bytes > 800, bytes)
    assert(c.a.core:entry(51) and not c.a.core:entry(2))
  end)

  for _, case in ipairs {
    { "1,024 entries", 1100, 1, 1024 },
    { "8 MiB", 20, (1 << 19) - 72, 16 },
  } do
    local name, count, size, kept = table.unpack(case)
    it("keeps the entries that a follower lacks, and " .. name .. " of the others", function()
      local c = leader {
        settings = {
          log_cache_bytes_max = 1 << 26,
          uncommitted_bytes_max = 1 << 26,
          append_window = 2000,
          append_bytes_max = 1 << 20,
        },
      }
      local last = count + 1
      for _ = 1, count do
        c.a:propose(("x"):rep(size))
      end
      c.a:persist()
      c:ack("b", "a", last)
      apply(c)
      assert(c.a.core:entry(2))
      c:ack("c", "a", last)
      assert(c.a.core:entry(last - kept + 1))
      assert.is_nil(c.a.core:entry(last - kept))
    end)
  end

  it("releases every payload when the core is freed", function()
    collectgarbage()
    local core = require "native.core"
    local before = core.blobs()
    local c = scenes.elected()
    for i = 1, 100 do
      c.a:propose("x" .. i)
    end
    c:deliver()
    assert(core.blobs() > before)
    c:close()
    assert.equal(before, core.blobs())
  end)
end)

describe("a former leader", function()
  it("discards its uncommitted entries when it rejoins", function()
    local c = scenes.elected()
    c:isolate "a"
    c.a:propose("lost 1", "lost 2")
    c.a:persist()
    c:advance(4 * T)
    local new = c:leader()
    assert.not_equal("a", new.id)
    new:propose "kept"
    c:settle()
    c:heal()
    c:advance(6 * HEARTBEAT)
    assert.same({ "follower", new.id }, { c.a:role(), c.a:status().leader })
    assert.equal("kept", c.a.disk.log[#c.a.disk.log].payload)
    for _, entry in ipairs(c.a.disk.log) do
      assert.is_nil(entry.payload:find "lost")
    end
  end)

  -- Bug 7 (the term changes between reading it and appending) cannot occur, because a step is
  -- atomic.
  it("that is elected again forgets its followers' progress in the old term", function()
    local c = leader()
    c:ack("b", "a", 1)
    c:append("c", "a", 2, c.a.disk.log, 1, 0)
    c:crown "a"
    assert.same({ 0, "probe" }, { c.a:status().peers.b.match, c.a:status().peers.b.progress })
    c:ack("b", "a", 1, { term = 1 })
    assert.equal(0, c.a:status().peers.b.match)
  end)
end)

local function emitted(server, type)
  local count = 0
  for _, effect in ipairs(server.effects) do
    if effect.type == type then count = count + 1 end
  end
  return count
end

describe("a follower", function()
  it("acknowledges at once an append whose entries are already durable", function()
    local c = played()
    local log = Cluster.log { 1, 1 }
    c:append("b", "a", 1, log, 0, 2)
    c.a:persist()
    c:take "b"
    c:append("b", "a", 1, log, 1, 1)
    assert.same({ true, 2 }, { c.a.effects[1].message.success, c:take "b"[1].match })
  end)

  it("hints at index 1 if all its entries have later terms than the leader's", function()
    local c = played { disks = { a = { log = Cluster.log { 3, 3, 4 } } } }
    c.a:receive {
      type = "append",
      from = "b",
      term = 5,
      prev_index = 3,
      prev_term = 2,
      entries = {},
    }
    c.a:persist()
    local answer = c:take "b"[1]
    assert.same(
      { false, 1, 0 },
      { answer.success, answer.conflict_index, answer.conflict_term }
    )
  end)

  it("keeps following a leader that is re-elected in the next term", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    c:append("b", "a", 2, Cluster.log { 1, 2 }, 1, 1)
    assert.same({ 2, "b" }, { c.a:status().term, c.a:status().leader })
    c.a:persist()
    local answers = c:take "b"
    assert.same({ 2, 2 }, { answers[#answers].term, answers[#answers].match })
  end)

  it("stops when an entry in the middle of its log differs from the leader's", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 0, 3)
    local forged = Cluster.log({ 1, 1, 1 }, { [2] = { payload = "forged" } })
    assert.equal("corrupt", (c:append("b", "a", 1, forged, 0, 2)))
  end)

  it("that was the leader can drop peers that had appends in flight", function()
    local c = scenes.leader()
    for i = 1, 20 do
      c.a:propose("x" .. i)
    end -- in flight
    local log = Cluster.log({ 1, 2 }, { [2] = Cluster.configuration_entry(2, { "a", "b" }) })
    log[1] = c.a.core:entry(1)
    log[2].chain = require "native.formats".entry_chain(log[2], log[1].chain)
    assert.equal("ok", (c:append("b", "a", 2, log, 1, 1)))
    assert.same({ "a", "b" }, c.a:status().configuration.voters)
  end)

  it("ignores an append with an entry of term 0", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 0 }, 0, 1)
    assert.same({ 0, "" }, { c.a:status().last_index, c.a:status().leader })
  end)

  it("replaces its whole log if the first entry conflicts", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 1, 1 } } } }
    c:append("b", "a", 2, Cluster.log { 2, 2 }, 0, 2)
    c.a:persist()
    assert.same({ 2, 2 }, Cluster.terms(c.a.disk.log))
    c:append("c", "a", 3, Cluster.log { 3 }, 0, 1)
    c.a:persist()
    assert.same({ 3 }, Cluster.terms(c.a.disk.log))
  end)
end)

describe("a leader", function()
  it("sends nothing in response to a duplicate acknowledgement", function()
    local c = scenes.leader()
    c.a:timer_after(HEARTBEAT // 4) -- the commit of its NOOP is told
    c:take "b"
    c:ack("b", "a", 1)
    assert.same({ 0, 0 }, { emitted(c.a, "deadline"), emitted(c.a, "send") })
    c.a:timer_after(HEARTBEAT // 4)
    assert.equal(0, #c:take "b")
  end)

  it("fills an append exactly up to append_bytes_max", function()
    local half = ("x"):rep(1000 - 72) -- and the header
    local c = scenes.leader { settings = { append_bytes_max = 2000 } }
    c.a:propose(half, half, half)
    local sent = c:take "b"
    assert.same({ { 2, 3 }, { 4 } }, { scenes.indexes(sent[1]), scenes.indexes(sent[2]) })
  end)

  it("accepts proposals exactly up to its limit, or a single larger one when idle", function()
    local half = ("x"):rep(1000 - 72)
    local c = scenes.leader { settings = { uncommitted_bytes_max = 2000 } }
    assert.equal("ok", (c.a:propose(half, half)))
    assert.equal("overloaded", (c.a:propose ""))
    assert.equal(2000, c.a:status().uncommitted_bytes)
    c.a:persist()
    c:ack("b", "a", 3)
    assert.equal(0, c.a:status().uncommitted_bytes)
    assert.equal("overloaded", (c.a:propose(half .. "x", half)))
    assert.equal("ok", (c.a:propose(("x"):rep(5000))))
    assert.equal("overloaded", (c.a:propose ""))
  end)
end)

describe("the limit on bytes in flight", function()
  it("stops the leader when it is reached exactly", function()
    local c = scenes.leader { settings = { append_bytes_max = 1000 } }
    for _ = 1, 20 do
      c.a:propose(("x"):rep(1000 - 72))
    end
    assert.equal(16, #c:take "b")
  end)
end)

describe("a commit index", function()
  it("is not sent separately if an append has already carried it", function()
    local c = scenes.leader()
    c.a:propose "x"
    c.a:persist()
    c:ack("b", "a", 2)
    c.a:propose "y"
    local told = c:take "b"
    assert.equal(2, told[#told].commit)
    c.a:timer_after(HEARTBEAT // 4)
    assert.equal(0, #c:take "b")
  end)
end)

describe("the in-memory tail of the log", function()
  it("holds exactly log_cache_bytes_max bytes if the entries fit", function()
    local c = scenes.leader { settings = { log_cache_bytes_max = 2000 } }
    local half = ("x"):rep(1000 - 72)
    c.a:propose(half, half)
    c.a:persist()
    c:ack("b", "a", 3)
    c.a:event { type = "applied", index = 3 }
    assert.equal(2000, c.a:status().tail_bytes)
    assert.is_nil(c.a.core:entry(1))
    assert(c.a.core:entry(2))
  end)
end)

describe("an append", function()
  it("with prev_term 0 at an index beyond the follower's log is rejected", function()
    local c = played()
    c:append("b", "a", 1, {}, 0, 0)
    c.a:persist()
    c:take "b"
    c.a:receive {
      type = "append",
      from = "b",
      term = 1,
      prev_index = 5,
      prev_term = 0,
      commit = 5,
      entries = {},
    }
    assert.is_false(c:take "b"[1].success)
    assert.equal(0, c.a:status().commit_index)
  end)
end)

describe("a leader", function()
  it("stops probing a follower that acknowledges the whole log", function()
    local c = scenes.leader()
    c.a:unreachable "b"
    assert.equal("probe", c.a:status().peers.b.progress)
    c:ack("b", "a", 1)
    assert.equal("replicate", c.a:status().peers.b.progress)
  end)

  it("ignores a rejection without a hint, and an unknown unreachable peer", function()
    local c = scenes.leader()
    c.a:propose "x"
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 1,
      success = false,
      prev_index = 2,
      last_index = 1,
      conflict_index = 0,
      conflict_term = 0,
    }
    assert.equal("replicate", c.a:status().peers.b.progress)
    c.a:unreachable "zz"
    assert.equal("leader", c.a:role())
  end)

  it("announces a commit after a short delay, and not to a probed follower", function()
    local c = played()
    c:crown "a"
    c.a:persist()
    c:take "b"
    c:take "c"
    c:ack("b", "a", 1)
    c:take "b"
    c.a:timer() -- early
    assert.equal(0, #c:take "b")
    c.a:timer_after(HEARTBEAT // 4)
    assert.same({ 1, 0 }, { #c:take "b", #c:take "c" }) -- c has not answered yet
  end)

  it("stops if a disk read skips an entry, and ignores an unrequested read", function()
    local function reading()
      local c = played { disks = { a = { log = Cluster.log { 1, 1, 1, 1 } } } }
      c:crown "a"
      c:take "b"
      c.a:receive {
        type = "append_result",
        from = "b",
        term = 2,
        success = false,
        prev_index = 4,
        last_index = 1,
        conflict_index = 2,
        conflict_term = 1,
      }
      assert.same({ 1, 2 }, { #c.a.log_reads, c.a.log_reads[1].first })
      return c
    end
    local log = Cluster.log { 1, 1, 1, 1 }
    local c = reading()
    assert.equal("corrupt", (c.a:answer_log_read { log[2], log[4] }))
    c = reading()
    c.a:event { type = "log_read", token = 0, entries = { log[2], log[3] } }
    assert.equal(0, #c:take("b", "append"))
  end)
end)
