-- How a node compares its state with the others', and what it does with requests while it has
-- doubts.
local base = require "native.base"
local members = require "unit.node.host.members_support"
local support = require "unit.node.host.divergence_support"

local cluster, say, answer, last = support.cluster, support.say, support.answer, support.last
local consistency, write, WRONG = support.consistency, support.write, support.WRONG
local RIGHT = 6

local function question(node) return last(node, "round") end

describe("a node that is asked for its hash", function()
  local function reply(node, index, hash)
    say(node, "n3", { round = index, index = index, hash = hash or index + 1 })
    node.world:advance(100)
    local note = last(node, "round", "n3")
    return { note.answers, note.answer, note.history }
  end

  it(
    "answers once it has reached the index, until the asker is silent for five heartbeats",
    function()
      local w <close>, node = cluster "n2"
      assert.same(
        { {}, {}, { 5, 6 }, { 4, 5 } },
        { reply(node, 0), reply(node, 6), reply(node, 5), reply(node, 4) }
      )
      w:advance(300)
      assert.equal(5, question(node).answer)
      w:advance(100)
      assert.same({}, { question(node).answers, question(node).answer })
    end
  )

  it("reports a different hash at once and only once, with the earlier hashes", function()
    local _ <close>, node = cluster "n2"
    node.notes = {}
    for _, asked in ipairs {
      { 1, 5, RIGHT },
      { 0, 5, WRONG },
      { 2, 9, WRONG },
      { 3, 5, WRONG },
      { 3, 5, WRONG },
    } do
      say(node, "n3", { round = asked[1], index = asked[2], hash = asked[3] })
    end
    assert.same(
      { 1, 3, { 5, 4, 0, 0 } },
      { #node.notes, node.notes[1].answers, node.notes[1].history }
    )
  end)

  it(
    "asks about a differing index itself, unless it just has or a majority has agreed since",
    function()
      local w <close>, node = cluster "n2"
      answer(node, "n1", RIGHT)
      write(w, 2)
      for round, case in ipairs { { 4, 7 }, { 5, 7 }, { 6, 6 }, { 6, 7 } } do
        answer(node, "n1")
        answer(node, "n3", nil, { round = round, index = case[1], hash = WRONG })
        w:advance(100)
        assert.equal(case[2], question(node).index)
      end
    end
  )

  it("gives no hash and asks no question once it has diverged", function()
    local _ <close>, node = cluster "n2"
    node.muted = true
    support.outvote(node)
    node.notes = {}
    assert.same({ 5 }, reply(node, 5, WRONG))
    assert.same(
      { 1, 0, 1 },
      { question(node).diverged, question(node).round, #support.notes(node, "round", "n3") }
    )
  end)

  it("does not answer while it restores a state", function()
    local w <close>, node = cluster "n2"
    node.held = true
    support.outvote(node)
    w:advance(200)
    node:work(#node.jobs)
    assert.same({ "repaired", {} }, { consistency(node), reply(node, 5) })
  end)

  it("knows no hash from before the snapshot that it started from", function()
    local w <close>, node = cluster "n2"
    node:run_admin "snapshot"
    node:restart()
    w:connect_all()
    node.held = true
    assert.same({}, reply(node, 4))
    assert.equal(0, question(node).round)
    node.held = false
    assert.same({ { 4 }, { 5, 6 } }, { reply(node, 4), reply(node, 5) })
  end)

  it(
    "keeps the last 4,096 hashes and every 1,024th, and prefers to ask about the latter",
    function()
      local w <close>, node = cluster("n1", { settings = { snapshot_idle_entries = 10000 } })
      w:kill "n2"
      node.notes = {}
      write(w, 5125)
      local asked = support.notes(node, "round", "n3")
      assert.same({ 5120, 5130 }, { asked[1].index, asked[2].index })
      assert.same(
        { { 1035, 1036 }, { 1034 }, { 1024, 1025 } },
        { reply(node, 1035), reply(node, 1034), reply(node, 1024) }
      )
    end
  )
end)

describe("a node's question about the hash at an index", function()
  it("is sent to all other members", function()
    local w <close>, node = cluster "n2"
    node.notes = {}
    w:advance(100)
    assert.equal(2, #node.notes)
    for _, id in ipairs { "n1", "n3" } do
      assert.same({ 5, RIGHT }, { last(node, "round", id).index, last(node, "round", id).hash })
    end
    say(w.n1, "n2", { round = 1, index = 5, hash = WRONG })
    assert.same({}, w.n1.notes) -- compare_states is 0 there
  end)

  it(
    "waits for a voter that is heard, for an election timeout or until a majority agrees",
    function()
      local w <close>, node = cluster "n2"
      for beat = 1, 11 do
        local round = question(node).round
        if beat == 11 then answer(node, "n1", RIGHT) end
        say(node, "n3", { round = 0 })
        w:advance(100)
        assert.same(
          { beat < 10, beat == 11 and 5 or 0 },
          { question(node).round == round, node.host:divergence().agreed }
        )
      end
    end
  )

  it("is renewed every heartbeat, without waiting for a voter that has diverged", function()
    local w <close>, node = cluster "n2"
    w:isolate "n2"
    say(node, "n3", { diverged = 1 })
    for _ = 1, 3 do
      local round = question(node).round
      w:advance(100)
      assert.not_equal(round, question(node).round)
    end
  end)

  it("is about the newest state while the node is disputed", function()
    local w <close>, node = cluster "n2"
    answer(node, "n3", WRONG, { round = 1, index = 4, hash = WRONG })
    assert.same({ "disputed", 5 }, { consistency(w.n2), question(node).index })
  end)

  it("is not decided by an old answer, an answer without a hash, or a non-member", function()
    local w <close>, node = cluster "n2"
    local old = question(node).round
    w:advance(100)
    for _, id in ipairs { "n3", "n9" } do
      answer(node, { id = id, incarnation = 7, cluster = node.disk.cluster }, WRONG)
    end
    answer(node, "n2", WRONG)
    answer(node, "n3", WRONG, { answers = old })
    answer(node, "n1")
    w:advance(1000)
    assert.same({}, node:events_of "divergence")
  end)
end)

describe("a node whose hash differs from a voter's", function()
  it("stays consistent if a majority agrees, even after that majority falls silent", function()
    local w <close>, node = cluster "n2"
    answer(node, "n1", RIGHT)
    answer(node, "n3", WRONG)
    say(node, "n3", { answer = WRONG })
    w:advance(1000)
    assert.same({}, node:events_of "divergence")
  end)

  for cause, trail in pairs {
    ["at entry 5"] = { 5, 77 },
    ["at entry 4"] = { 77, 4, 0 },
    ["at or before entry 4"] = { 77 },
    ["at or before entry 1"] = { 77, 77, 77, 77, 77 },
    ["at or before entry 5"] = 5,
  } do
    it("is outvoted, and has diverged " .. cause, function()
      local _ <close>, node = cluster "n2"
      node.muted = true
      support.outvote(node, { history = trail })
      assert.same(
        { { consistency = "diverged", cause = cause, index = tonumber(cause:match "%d+") } },
        node:events_of "divergence"
      )
      assert.same(
        { "diverged", 1 },
        { node.disk.consistency, node:logged "^error the state diverged" }
      )
    end)
  end

  it(
    "is disputed without a majority, until that voter agrees or knows that it is wrong",
    function()
      for _, ending in ipairs { { answer = RIGHT }, { diverged = 1 } } do
        local w <close>, node = cluster("n2", { nodes = 4 })
        answer(node, "n3", WRONG, { history = { 77, 4 } })
        answer(node, "n3")
        w:advance(700)
        assert.same({ "disputed", false }, { node.disk.consistency, node.host:ready() })
        answer(node, "n3", nil, ending)
        answer(node, "n3")
        w:advance(100)
        assert.same(
          { { consistency = "disputed", index = 4 }, { consistency = "consistent", index = 4 } },
          node:events_of "divergence"
        )
        assert.same(
          { "consistent", 1 },
          { node.disk.consistency, node:logged "^info no majority disputes" }
        )
      end
    end
  )

  it("does not answer a forwarded command as a leader that has diverged", function()
    local w <close>, node = cluster "n1"
    w:isolate "n1"
    support.outvote(node)
    node.host:forwarded(
      w.n3:identity(),
      77,
      { kind = "command", body = "x", timeout_ms = 1000 }
    )
    node:iterate()
    assert.same({}, w:take(function(p) return p.request_id == 77 end))
  end)

  it("is not outvoted by answers to different questions", function()
    local _ <close>, node = cluster "n2"
    answer(node, "n3", WRONG)
    answer(node, "n1", WRONG)
    answer(node, "n3")
    assert.same({ { consistency = "disputed", index = 5 } }, node:events_of "divergence")
  end)

  it("is not outvoted during a change of membership", function()
    local w <close>, node = cluster("n1", { nodes = 4 })
    w:isolate "n1"
    node:run_admin("demote", { id = "n3", force = true })
    support.outvote(node)
    assert.equal("disputed", consistency(node))
  end)

  it("ends a dispute from before its restart once a majority has agreed or diverged", function()
    local w <close>, node = cluster("n2", { nodes = 5 })
    answer(node, "n3", WRONG)
    node:restart()
    w:connect_all()
    w:advance(500)
    answer(node, "n3", WRONG, { history = { 77, 4 } })
    w:advance(100)
    say(node, "n3", { diverged = 1 })
    answer(node, "n4", RIGHT)
    w:advance(100)
    assert.same({ { consistency = "consistent", index = 4 } }, node:events_of "divergence")
  end)

  it(
    "stays disputed after a restart, until a majority answers or compare_states is 0",
    function()
      for _, ending in ipairs { { answer = RIGHT }, { diverged = 1 }, false } do
        local w <close>, node = cluster "n2"
        answer(node, "n3", WRONG)
        node:restart()
        w:connect_all()
        w:advance(500)
        assert.equal("disputed", consistency(node))
        if ending then
          answer(node, "n3", nil, ending)
        else
          node:restart { settings = { compare_states = 0 } }
        end
        w:advance(100)
        assert.equal("consistent", consistency(node))
      end
    end
  )
end)

describe("a member's report that it has diverged", function()
  it("counts only while notes from that member keep arriving", function()
    local w <close>, node = cluster "n2"
    say(node, "n1", { diverged = 0 })
    for _, id in ipairs { "n2", "n3" } do
      say(node, id, { diverged = 1 })
    end
    assert.same({ diverged = true, lua_release = "5.4.4" }, node.host:peer_info "n3")
    assert.is_false(node.host:peer_info "n1".diverged)
    assert.same(
      { { diverged = false }, { diverged = false } },
      { node.host:peer_info "n2", node.host:peer_info "n9" }
    )
    w:advance(500)
    assert.is_false(node.host:peer_info "n3".diverged)
  end)

  it("is neither withdrawn nor renewed by a note of an unknown kind", function()
    local w <close>, node = cluster "n2"
    say(node, "n3", { diverged = 1 })
    w:advance(300)
    node.host:receive_state_note(w.n3:identity(), base.pack { future = "news", round = 1 })
    assert.is_true(node.host:peer_info "n3".diverged)
    w:advance(200)
    assert.is_false(node.host:peer_info "n3".diverged)
  end)
end)

describe("an operator's choice of a state", function()
  local function choose(node, id) return (node:run_admin("choose", { id = id })) end

  it("is rejected without a dispute, or for a learner, a silent or a diverged node", function()
    local _ <close>, node = cluster("n1", { nodes = 4 })
    assert.equal("ok", node:run_admin("demote", { id = "n4" }))
    answer(node, "n4", WRONG)
    assert.same({ "not_found", "not_found" }, { choose(node, "n9"), choose(node, "n4") })
    assert.equal("conflict", choose(node, "n1"))
    node.world:advance(100)
    answer(node, "n3", WRONG)
    assert.equal("conflict", choose(node, "n2"))
    say(node, "n2", { diverged = 1 })
    assert.same(
      { "conflict", "ok", "diverged" },
      { choose(node, "n2"), choose(node, "n3"), node.disk.consistency }
    )
  end)

  it("is passed on, and cannot be changed, for two election timeouts", function()
    local w <close>, node = cluster "n1"
    answer(node, "n3", WRONG)
    say(node, "n2", { round = 0 })
    assert.same(
      { "ok", "ok", "conflict" },
      { choose(node, "n2"), choose(node, "n2"), choose(node, "n1") }
    )
    w:advance(1900)
    assert.same({ "n2", "disputed" }, { question(node).chosen, consistency(node) })
    w:advance(100)
    assert.is_nil(question(node).chosen)
    assert.equal("ok", choose(node, "n1"))
    w:advance(100)
    assert.equal("consistent", consistency(node))
  end)

  it("is followed only by a disputed node", function()
    local w <close>, node = cluster "n2"
    node.muted = true
    say(node, "n1", { round = 0 })
    answer(node, "n3", WRONG, { chosen = "n3" })
    assert.equal("consistent", consistency(node))
    w:advance(500)
    say(node, "n1", { chosen = "n3" })
    assert.equal("diverged", consistency(node))
  end)
end)

describe("a node that does not trust its state", function()
  it(
    "rejects commands and queries while disputed, and reveals no outcome of pending ones",
    function()
      local w <close>, node = cluster "n1"
      local command, query, change =
        node:submit "x", node:query "q", node:admin("config", { state_bytes_max = 0 })
      node:iterate()
      answer(node, "n3", WRONG)
      w:advance(100)
      assert.same(
        { "timeout", "unavailable", "ok" },
        { node:answer(command), node:answer(query), (node:reply_to(change)) }
      )
      assert.equal("unavailable", node:request "x")
      assert.equal("unavailable", node:run_admin("deploy", { bundle = "version 2" }))
      assert.equal("ok", node:run_admin("config", { state_bytes_max = 1 << 30 }))
    end
  )

  it(
    "forwards its clients' requests once it has diverged, except stale queries and snapshots",
    function()
      local w <close>, node = cluster "n2"
      node.muted, node.held = true, true
      local snapshot = node:admin "snapshot"
      w:settle()
      support.outvote(node)
      assert.same(
        { "unavailable", "unavailable" },
        { node:answer(snapshot), (node:run_admin "snapshot") }
      )
      assert.equal("unavailable", node:request("q", { kind = "query", stale = true }))
      assert.equal("ok done 4 x", node:request("x", { stale = true }))
      assert.equal("ok answer 4 q", node:request("q", { kind = "query" }))
      node.host:forwarded(
        w.n3:identity(),
        77,
        { kind = "command", body = "x", timeout_ms = 1000 }
      )
      node:iterate()
      assert.equal("not_leader", w:take(function(p) return p.request_id == 77 end)[1].code)
      node.held = false
      w.n1:run_admin("transfer", { id = "n2" })
      assert.same({ "leader", 1 }, { w.n1.role, w.n1.term })
    end
  )

  it("sends a follower no snapshot, not even a chunk that it has begun to read", function()
    local w <close>, node = cluster("n1", { settings = { trailing_entries = 0 } })
    w:kill "n2"
    write(w, 3)
    w:advance(3000)
    node:run_admin "snapshot"
    node.held = true
    w.n2:start()
    w:connect_all()
    w:advance(300)
    assert.equal("read", node.jobs[1].kind)
    answer(node, "n3", WRONG)
    node.held = false
    w:advance(300)
    assert.is_nil(w.n2.disk.snapshot)
    answer(node, "n3", 9)
    w:advance(2000)
    assert.equal(8, w.n2.disk.snapshot.index)
  end)

  it("transfers leadership once it has diverged, and does not get it back", function()
    local w <close>, node = cluster "n1"
    node.muted = true -- so it is not repaired
    support.outvote(node)
    w:advance(300)
    assert.same({ { reason = "diverged" } }, node:events_of "transfer")
    local _, body = w[node.leader]:run_admin("transfer", { id = "n1" })
    assert.matches("n1 is not fit to lead (diverged)", body.message, 1, true)
  end)
end)

describe("a disputed leader", function()
  -- Once the leader is not a member, nobody compares states with it, so its dispute cannot end.
  it("completes its own removal although a voter needs a snapshot first", function()
    local w <close>, node = cluster("n1", { settings = { trailing_entries = 0 } })
    w:kill "n2"
    write(w, 3)
    w:advance(3000)
    node:run_admin "snapshot"
    answer(node, "n3", WRONG)
    assert.equal("disputed", support.consistency(node))
    node:admin("remove", { id = "n1" })
    w:settle()
    w.n2:start()
    w:connect_all()
    w:advance(10000)
    assert.equal("n2 voter, n3 voter", members.roles(w.n2))
    assert.matches("^ok", w.n2:request "x")
  end)
end)
