-- Tests commands with sessions and idempotency keys while leaders are lost. Each command is applied
-- once, and every retry gets the same reply.
local base = require "native.base"
local formats = require "native.formats"
local sessions = require "native.sessions"
local world = require "unit.node.host.world"

local OPEN, CLOSE = sessions.body "open", sessions.body "close"

local function cluster(settings, nodes)
  return world.cluster { nodes = nodes, settings = settings }
end

local function lead(w, id) -- Elects the node, and waits until all nodes know it.
  w:elect(id)
  w:advance(150)
end

local function open(w, node)
  local request_id = w[node]:submit(OPEN, { kind = "session" })
  w:settle()
  assert.are.equal("ok", w[node].replies[request_id].code)
  return base.unpack(w[node].replies[request_id].body).session
end

local function keyed(text, timeout_ms)
  local session, sequence = sessions.key(text)
  return { kind = "keyed", session = session, sequence = sequence, timeout_ms = timeout_ms }
end

local function same_everywhere(w)
  local first
  for _, node in ipairs(w.nodes) do
    local applied = { node.host and node.host:applied() }
    if node.host then
      first = first or applied
      assert.are.same(first, applied)
      assert.are.same(
        w.nodes[1].host and w.nodes[1].host:status().sessions or node.host:status().sessions,
        node.host:status().sessions
      )
    end
  end
end

-- Silently drops all forwarded requests from now on. Returns a list that collects the times at
-- which they were sent, in milliseconds from now.
local function lose_forwards(w)
  local deliver, started, sent = w.deliver, w.now, {}
  function w:deliver(packet)
    if packet.kind ~= "forward" then return deliver(self, packet) end
    sent[#sent + 1] = (self.now - started) // 1000
    self.forwarded = packet
  end
  return sent
end

-- n2 forwards a command to n1, which commits it and is killed before n2 gets the reply. Returns the
-- request id.
local function done_without_reply(w, options)
  local request_id = w.n2:submit("x", options)
  w.n2:iterate()
  w:deliver_all(function(p) return p.kind == "forward" end)
  w.n1:iterate()
  w.n1:flush()
  for _ = 1, 4 do -- n3 acknowledges and n1 commits. n2 receives only the entry.
    w:deliver_all(function(p) return p.kind == "message" and p.from ~= "n2" end)
    w.n2:iterate()
    w.n2:flush()
    w.n3:persist()
  end
  w.n1:iterate()
  assert.is_nil(w.n2:answer(request_id))
  w:kill "n1"
  return request_id
end

describe("a command in a session", function()
  it("is applied once, with one reply, if it is sent through several nodes at once", function()
    local w <close> = cluster()
    local s = open(w, "n2")
    local a = w.n2:submit("x", { session = s, sequence = 1 })
    local b = w.n3:submit("x", { session = s, sequence = 1 })
    local c = w.n1:submit("x", { session = s, sequence = 1 })
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(a))
    assert.are.equal("ok done 1 x", w.n3:answer(b))
    assert.are.equal("ok done 1 x", w.n1:answer(c))
    w:advance(150)
    for _, node in ipairs(w.nodes) do
      assert.are.equal(1, #node.machine.commands)
    end
    same_everywhere(w)
  end)

  it("is applied once if a batch contains it several times among other commands", function()
    local w <close> = cluster()
    local s = open(w, "n1")
    local steps = w.n1:counters().propose_steps
    local request_ids = {}
    for i, what in ipairs {
      { 1, "x" },
      { 2, "reject y" },
      { 1, "x" },
      { 2, "reject y" },
      { 1, "z" },
    } do
      request_ids[i] = w.n1:submit(what[2], { session = s, sequence = what[1] })
    end
    w:settle()
    assert.are.equal(1, w.n1:counters().propose_steps - steps)
    assert.are.same(
      { "ok done 1 x", "rejected", "ok done 1 x", "rejected", "idempotency_conflict" },
      {
        w.n1:answer(request_ids[1]),
        w.n1:answer(request_ids[2]),
        w.n1:answer(request_ids[3]),
        w.n1:answer(request_ids[4]),
        w.n1:answer(request_ids[5]),
      }
    )
    assert.are.equal("rejected reject y", w.n1.replies[request_ids[4]].body)
    assert.are.equal(2, #w.n1.machine.commands)
  end)

  it("gets its first reply when it is retried at another node after the leader died", function()
    local w <close> = cluster()
    local s = open(w, "n1")
    assert.are.equal("ok done 1 x", w.n1:request("x", { session = s, sequence = 1 }))
    w:kill "n1"
    lead(w, "n2")
    local again = w.n3:submit("x", { session = s, sequence = 1 })
    local other = w.n3:submit("y", { session = s, sequence = 2 })
    w:settle()
    assert.are.equal("ok done 1 x", w.n3:answer(again))
    assert.are.equal("ok done 2 y", w.n3:answer(other))
  end)

  it("is recognized as a retry by a node that has restarted from its log", function()
    local w <close> = cluster()
    local s = open(w, "n1")
    w.n1:submit("x", { session = s, sequence = 1 })
    w.n1:submit("k", keyed "key")
    w:settle()
    w:advance(150)
    local before = { w.n2.host:applied() }
    local figures = w.n2.host:status().sessions
    assert.are.same({ 1, 1 }, { figures.open, figures.keys })
    w:kill "n2"
    w.n2:start()
    w:connect_all()
    w:advance(1500)
    assert.are.same(before, { w.n2.host:applied() })
    assert.are.same(figures, w.n2.host:status().sessions)
    lead(w, "n2")
    local again, key =
      w.n2:submit("x", { session = s, sequence = 1 }), w.n2:submit("k", keyed "key")
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(again))
    assert.are.equal("ok done 2 k", w.n2:answer(key))
    assert.are.equal(2, #w.n2.machine.commands)
  end)

  it("is rejected as expired by every node at the same entry", function()
    local w <close> = cluster { session_timeout_ms = 5000 }
    local s = open(w, "n1")
    w:pass(4999)
    local a = w.n1:submit("x", { session = s, sequence = 1 })
    w:settle()
    w:pass(5000)
    -- The replicated clock advances only with entries.
    assert.are.equal(1, w.n1.host:status().sessions.open)
    local plain = w.n1:submit "p"
    local late = w.n1:submit("y", { session = s, sequence = 2 })
    local retry = w.n3:submit("x", { session = s, sequence = 1 })
    w:settle()
    assert.are.equal("ok done 1 x", w.n1:answer(a))
    assert.are.equal("ok done 2 p", w.n1:answer(plain))
    assert.are.equal("session_expired", w.n1:answer(late))
    assert.are.equal("session_expired", w.n3:answer(retry))
    w:advance(150)
    for _, node in ipairs(w.nodes) do
      assert.are.equal(2, #node.machine.commands)
    end
    same_everywhere(w)
  end)

  it("is rejected if its session and sequence are not a valid combination", function()
    local w <close> = cluster(nil, 1)
    local s = open(w, "n1")
    for _, bad in ipairs {
      { session = s },
      { session = s, sequence = -1 },
      { sequence = 3 },
      { kind = "session", session = s, body = OPEN },
      { kind = "session", body = CLOSE },
      { kind = "session", body = sessions.body("renew", 4) },
      { kind = "session", body = "\x91\xA4what" },
      { kind = "session", session = s, body = "\x91\xA5renew" },
      { kind = "session", body = "x" },
    } do
      assert.are.equal("bad_request", w.n1:request(bad.body or "x", bad))
    end
    assert.are.equal(0, #w.n1.machine.commands)
  end)
end)

describe("a session", function()
  it("can be renewed and closed through any node", function()
    local w <close> = cluster { session_timeout_ms = 5000, session_window = 7 }
    local s = open(w, "n2")
    w:pass(3000)
    local renewed = w.n3:submit(sessions.body "renew", { kind = "session", session = s })
    w:settle()
    assert.are.same(
      { session = s, timeout_ms = 5000, window = 7, expires_ms = w:time() + 5000 },
      base.unpack(w.n3.replies[renewed].body)
    )
    local closed = w.n3:submit(CLOSE, { kind = "session", session = s })
    w:settle()
    assert.are.same({ closed = true }, base.unpack(w.n3.replies[closed].body))
    assert.are.equal(0, w.n1.host:status().sessions.open)
  end)

  it("entry with an operation that this program does not know stops the node", function()
    local w <close> = cluster(nil, 1)
    w.n1:crash()
    local entries = w.n1.disk.entries
    local last = formats.entry_decode(entries[#entries])
    local entry =
      { type = 5, payload = "\x91\xA4what", index = last.index + 1, term = last.term }
    entry.time_ms = last.time_ms
    entry.chain = formats.entry_chain(entry, last.chain)
    entries[#entries + 1] = formats.entry_encode(entry)
    w.n1:start()
    w:settle()
    assert.are.equal("version", w.n1.fatal.code)
  end)
end)

describe("the chain hash", function()
  it("covers the state of sessions and idempotency keys", function()
    local function chain(settings)
      local w <close> = cluster(settings, 1)
      w.n1:submit("x", keyed "key")
      w:settle()
      w:pass(700)
      w.n1:submit "y"
      w:settle()
      return (select(2, w.n1.host:applied()))
    end
    assert.are.equal(chain { idempotency_min_ms = 20000 }, chain { idempotency_min_ms = 20000 })
    assert.are_not.equal(
      chain { idempotency_min_ms = 1000 },
      chain { idempotency_min_ms = 20000 }
    )
  end)
end)

describe("a command that was forwarded to a lost leader", function()
  for name, options_of in pairs {
    ["in a session"] = function(w)
      return { session = open(w, "n2"), sequence = 1, timeout_ms = 20000 }
    end,
    ["under a key"] = function() return keyed("key", 20000) end,
  } do
    it("is retried at the next leader, " .. name .. ", and is applied once", function()
      local w <close> = cluster()
      local request_id = done_without_reply(w, options_of(w))
      lead(w, "n3")
      w:settle()
      assert.are.equal("ok done 1 x", w.n2:answer(request_id))
      assert.are.equal(1, #w.n3.machine.commands)
      local commands = 0
      for _, bytes in ipairs(w.n3.disk.entries) do
        if formats.entry_decode(bytes).type == 4 then commands = commands + 1 end
      end
      assert.are.equal(2, commands) -- The command is in the log twice.
    end)

    it("is retried if it was lost in transit, " .. name, function()
      local w <close> = cluster()
      local options = options_of(w)
      local before = w.n2:counters().forwards
      local request_id = w.n2:submit("x", options)
      w.n2:iterate()
      assert.are.equal(1, #w:take_forwards("n2")) -- It is lost silently.
      w:advance(999)
      assert.are.equal(0, #w:take_forwards("n2"))
      assert.is_nil(w.n2:answer(request_id))
      w:advance(2)
      assert.are.equal("ok done 1 x", w.n2:answer(request_id))
      assert.are.equal(2, w.n2:counters().forwards - before)
    end)

    it("gets the reply to its first attempt if the leader was only slow, " .. name, function()
      local w <close> = cluster()
      local request_id = w.n2:submit("x", options_of(w))
      w.n2:iterate()
      local first = w:take_forwards("n2")[1]
      local sent = lose_forwards(w)
      w:advance(3500)
      assert.are.same({ 1000, 3000 }, sent)
      w.deliver = nil
      w:deliver(first)
      w:settle()
      assert.are.equal("ok done 1 x", w.n2:answer(request_id))
    end)

    it("is retried with doubling delays while the leader is silent, " .. name, function()
      local w <close> = cluster()
      local options = options_of(w)
      options.timeout_ms = 16000
      local sent = lose_forwards(w)
      local request_id = w.n2:submit("x", options)
      w:advance(17000)
      assert.are.same({ 0, 1000, 3000, 7000, 15000 }, sent)
      assert.are.equal("timeout", w.n2:answer(request_id))
    end)
  end

  it("has an unknown outcome at its deadline if no other leader is found", function()
    local w <close> = cluster()
    local request_id =
      w.n2:submit("x", { session = open(w, "n2"), sequence = 1, timeout_ms = 5000 })
    local fresh = w.n2:submit("y", { session = 3, sequence = 2, timeout_ms = 5000 })
    w.n2:iterate()
    w:take()
    w:kill "n1"
    w:kill "n3"
    w:advance(2500)
    local suspended = w.n2:submit("z", { session = 3, sequence = 3, timeout_ms = 5000 })
    w:advance(5100)
    assert.are.equal("timeout", w.n2:answer(request_id))
    assert.are.equal("timeout", w.n2:answer(fresh))
    -- This one was never sent, so it was definitely not applied.
    assert.are.equal("unavailable", w.n2:answer(suspended))
  end)

  it("has an unknown outcome if its session is closed before the retry arrives", function()
    local w <close> = cluster()
    local s = open(w, "n2")
    local request_id = done_without_reply(w, { session = s, sequence = 1, timeout_ms = 20000 })
    w.n2.host:status()
    lead(w, "n3")
    assert.are.equal("ok done 1 x", w.n2:answer(request_id))
    -- This time the session is closed before the retry arrives.
    local second = w.n2:submit("y", { session = s, sequence = 2, timeout_ms = 20000 })
    w.n2:iterate()
    w:take_forwards("n2")
    w.n3:submit(CLOSE, { kind = "session", session = s })
    w:settle()
    w:advance(1100)
    assert.are.equal("timeout", w.n2:answer(second))
    assert.is_truthy(w.n2.replies[second].body:find("session_expired", 1, true))
    local third = w.n2:submit("y", { session = s, sequence = 2, timeout_ms = 20000 })
    w:settle()
    assert.are.equal("session_expired", w.n2:answer(third)) -- This request had no earlier attempt.
    assert.are.equal(1, #w.n3.machine.commands)
  end)

  it("is not retried once its idempotency key may have been forgotten", function()
    local w <close> = cluster { idempotency_min_ms = 3000 }
    local sent = lose_forwards(w)
    local request_id = w.n2:submit("x", keyed("key", 20000))
    w:advance(21000)
    assert.are.equal("timeout", w.n2:answer(request_id))
    -- There is no retry at 3000, because half of the key's retention is over.
    assert.are.same({ 0, 1000 }, sent)
  end)

  it("is not retried after a late rejection once its key may have been forgotten", function()
    local w <close> = cluster { idempotency_min_ms = 3000 }
    local sent = lose_forwards(w)
    local request_id = w.n2:submit("x", keyed("key", 4000))
    w:advance(1600)
    assert.are.same({ 0, 1000 }, sent)
    -- The link works again, but the key may be forgotten before a new attempt arrives.
    w.deliver = nil
    w.n2.host:forward_reply(w.n1:identity(), w.forwarded.request_id, "unavailable", "")
    w:advance(3000)
    assert.are.equal("timeout", w.n2:answer(request_id))
    assert.are.equal(2, w.n2:counters().forwards)
  end)

  it(
    "is retried after 'overloaded' only if an earlier attempt may have been applied",
    function()
      local w <close> = cluster()
      local s = open(w, "n2")
      local sent = lose_forwards(w)
      local request_id = w.n2:submit("y", { session = s, sequence = 2, timeout_ms = 4000 })
      w:advance(1100)
      assert.are.same({ 0, 1000 }, sent)
      w.deliver = nil
      w.n2.host:forward_reply(w.n1:identity(), w.forwarded.request_id, "overloaded", "")
      w.n2:iterate()
      assert.is_nil(w.n2:answer(request_id)) -- The first attempt may have been applied.
      w:advance(150)
      assert.are.equal("ok done 1 y", w.n2:answer(request_id))
      local fresh = w.n2:submit("z", { session = s, sequence = 3, timeout_ms = 4000 })
      w.n2:iterate()
      w.n2.host:forward_reply(
        w.n1:identity(),
        w:take_forwards("n2")[1].request_id,
        "overloaded",
        ""
      )
      w.n2:iterate()
      assert.are.equal("overloaded", w.n2:answer(fresh)) -- This command had no earlier attempt.
    end
  )

  it("has an unknown outcome if the app answers its retry with 'try again'", function()
    for status, answer in pairs { [429] = "timeout", [409] = "rejected" } do
      local w <close> = cluster()
      local s = open(w, "n2")
      local sent = lose_forwards(w)
      local request_id = w.n2:submit("y", { session = s, sequence = 2, timeout_ms = 4000 })
      w:advance(1100)
      assert.are.same({ 0, 1000 }, sent)
      local rejection = base.pack { code = "no", status = status }
      w.n2.host:forward_reply(w.n1:identity(), w.forwarded.request_id, "rejected", rejection)
      w.n2:iterate()
      assert.are.equal(answer, w.n2:answer(request_id))
    end
  end)

  it("is retried if the leader answers that the outcome is unknown", function()
    local w <close> = cluster()
    local request_id =
      w.n2:submit("x", { session = open(w, "n2"), sequence = 1, timeout_ms = 4000 })
    w.n2:iterate()
    w.n2.host:forward_reply(w.n1:identity(), w:take_forwards("n2")[1].request_id, "timeout", "")
    w.n2:iterate()
    assert.is_nil(w.n2:answer(request_id))
    w:advance(150)
    assert.are.equal("ok done 1 x", w.n2:answer(request_id))
  end)

  it("has an unknown outcome if its own node stops while it waits for a leader", function()
    local w <close> = cluster()
    local request_id =
      w.n2:submit("x", { session = open(w, "n2"), sequence = 1, timeout_ms = 60000 })
    local suspended
    w.n2:iterate()
    w:take()
    w:kill "n1"
    w.n2:iterate()
    suspended = w.n2:submit("y", { session = 3, sequence = 2, timeout_ms = 60000 })
    w.n2.host:stop()
    w.n2:iterate()
    assert.are.equal("timeout", w.n2:answer(request_id))
    assert.are.equal("shutting_down", w.n2:answer(suspended))
  end)
end)

describe("a command whose entry was superseded", function()
  for name, options_of in pairs {
    ["in a session"] = function(w)
      return { session = open(w, "n1"), sequence = 1, timeout_ms = 60000 }
    end,
    ["under a key"] = function() return keyed("key", 60000) end,
  } do
    it("is sent to the next leader automatically, " .. name, function()
      local w <close> = cluster()
      local options = options_of(w)
      w:advance(150)
      local request_id = w.n1:submit("x", options)
      w.n1:iterate() -- n1 proposes the command,
      w:take() -- but its messages are lost.
      w:isolate "n1"
      w:elect "n3"
      w:heal "n1"
      w:advance(400)
      assert.are.equal("n3", w.n1.leader)
      assert.are.equal("ok done 1 x", w.n1:answer(request_id))
      assert.are.equal(1, #w.n3.machine.commands)
    end)
  end
end)

describe("an idempotency key", function()
  it(
    "is accepted at the byte limit after idempotency_min_ms, even in an idle cluster",
    function()
      local w <close> = cluster { idempotency_bytes_max = 1024, idempotency_min_ms = 1600 }
      local function send(key)
        local request_id = w.n1:submit("x", keyed(key))
        w:settle()
        return w.n1.replies[request_id].code
      end
      local count = 0
      while send("key " .. count) == "ok" do
        count = count + 1
      end
      for _ = 1, 40 do
        w:advance(50)
      end
      local applied = w.n1.host:applied()
      for _ = 1, 40 do
        w:advance(50)
      end
      assert.are.equal(applied, (w.n1.host:applied()), "old keys need no more entries")
      assert.are.equal("ok", send "new")
    end
  )

  it("is forwarded as a key, and does not appear to the app as a session", function()
    local w <close> = cluster()
    local options = keyed "key"
    local request_id = w.n2:submit("x", options)
    local again = w.n3:submit("x", options)
    local other = w.n3:submit("y", options)
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(request_id))
    assert.are.equal("ok done 1 x", w.n3:answer(again))
    assert.are.equal("idempotency_conflict", w.n3:answer(other))
    local entry = w.n1.machine.commands[1].entry
    assert.are.same({ 0, 0 }, { entry.session, entry.sequence })
    local last = formats.entry_decode(w.n1.disk.entries[#w.n1.disk.entries])
    assert.are.same(
      { 4, 1, options.session, options.sequence },
      { last.type, last.flags, last.session, last.sequence }
    )
  end)
end)

describe("a command with a term", function()
  -- Submits a plain command, one in a session and one with an idempotency key. Returns a function
  -- that returns their answers.
  local function submit_each(node, session, term)
    local request_ids = {}
    for i, options in ipairs { {}, { session = session, sequence = 1 }, keyed "key" } do
      options.term, options.timeout_ms = term, 60000
      request_ids[i] = node:submit("x", options)
    end
    node.world:settle()
    return function()
      return {
        node:answer(request_ids[1]),
        node:answer(request_ids[2]),
        node:answer(request_ids[3]),
      }
    end
  end
  local DONE, REJECTED =
    { "ok done 1 x", "ok done 2 x", "ok done 3 x" },
    { "not_leader", "not_leader", "not_leader" }

  it("is applied by the leader of that term, but is not forwarded to it", function()
    local w <close> = cluster()
    local s, term = open(w, "n1"), w.n1.host:status().term
    assert.same(REJECTED, submit_each(w.n2, s, term)())
    assert.same(DONE, submit_each(w.n1, s, term)())
  end)

  it("is rejected after a stale leader has appended it", function()
    local w <close> = cluster()
    local s = open(w, "n1")
    w:isolate "n1"
    local answers = submit_each(w.n1, s, w.n1.host:status().term)
    w:elect "n2"
    for _ = 1, 3 do
      w.n2:request "y"
    end
    w:heal "n1"
    w:advance(300)
    assert.same(REJECTED, answers())
    assert.equal("ok done 4 y", w.n2:request "y")
  end)

  it("is rejected by a node that is the leader again in a later term", function()
    local w <close> = cluster()
    local s, term = open(w, "n1"), w.n1.host:status().term
    for _, id in ipairs { "n2", "n1" } do
      w.n3:run_admin("transfer", { id = id })
      w:advance(300)
    end
    assert.equal("leader", w.n1.host:status().role)
    assert.same(REJECTED, submit_each(w.n1, s, term)())
  end)

  it("is rejected if it has waited for the end of a leadership transfer", function()
    local w <close> = cluster()
    local s = open(w, "n1")
    w.n1:admin("transfer", { id = "n2" })
    w.n1:iterate()
    local answers = submit_each(w.n1, s, w.n1.host:status().term)
    w:advance(300)
    assert.same(REJECTED, answers())
  end)
end)
