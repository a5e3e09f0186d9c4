-- Tests that a follower forwards requests to the leader, and sends them again only if that is safe.
-- It also tracks plain commands in the log: see tracking_spec.lua.
local merged = require "support.merged"
local sessions = require "native.sessions"
local world = require "unit.node.host.world"

local cluster = world.cluster

local function lead(w, id) -- Elects the node, and waits until all nodes know it.
  w:elect(id)
  w:advance(150)
end

local function cluster_with(settings) return world.cluster { settings = settings } end

local function keyed(text, timeout_ms)
  local session, sequence = sessions.key(text)
  return {
    kind = "keyed",
    session = session,
    sequence = sequence,
    timeout_ms = timeout_ms or 60000,
  }
end

local function open(w, node)
  local request_id = w[node]:submit(sessions.body "open", { kind = "session" })
  w:settle()
  return require("native.base").unpack(w[node].replies[request_id].body).session
end

describe("a follower", function()
  it("forwards commands and queries to the leader, and returns the replies", function()
    local w <close> = world.elected { settings = { follower_reads = 0 } }
    local opened = w.n2:submit("\x91\xA4open", { kind = "session" })
    w:settle()
    local session = select(2, w.n2:reply_to(opened)).session
    local t = w.n2:submit("x", { session = session, sequence = 4 })
    local r = w.n2:submit "reject x"
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(t))
    assert.are.same({ code = "rejected", body = "rejected reject x" }, w.n2.replies[r])
    local q = w.n3:query "q"
    w:settle()
    assert.are.equal("ok answer 2 q", w.n3:answer(q))
    local entry = w.n1.machine.commands[1].entry
    assert.are.same({ session, 4 }, { entry.session, entry.sequence })
    assert.are.equal(3, w.n2:counters().forwards)
    assert.are.equal(0, w.n2:counters().proposals)
  end)

  it("passes the request's remaining time to the leader", function()
    local w <close> = world.elected()
    w.n2:submit("x", { timeout_ms = 700 })
    w.n2:iterate()
    assert.are.equal(700, w:take_forwards("n2")[1].request.timeout_ms)
  end)

  it("forwards a command to the new leader if the old one definitely rejected it", function()
    local w <close> = world.elected()
    local t = w.n2:submit "x"
    w.n2:iterate()
    local packet = w:take_forwards("n2")[1]
    lead(w, "n3")
    assert.are.equal("n3", w.n1.leader)
    w:deliver(packet) -- n1 is no longer the leader, and never forwards a forwarded request.
    w.n1:iterate()
    assert.are.equal(0, #w:take_forwards("n1"))
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(t))
    assert.are.equal(1, #w.n3.machine.commands)
    assert.are.equal(2, w.n2:counters().forwards)
  end)

  it("does not retry at a leader that has answered not_leader in the same term", function()
    local w <close> = world.elected()
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:iterate()
    local packet = w:take_forwards("n2")[1]
    w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "not_leader", "")
    w.n2:iterate()
    w:settle()
    assert.are.equal(1, w.n2:counters().forwards)
    w:elect "n3"
    w:advance(150)
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)

  it("retries at the next leader if the current one is stopping", function()
    local w <close> = world.elected()
    w.n1.host:stop()
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:iterate()
    w:deliver_all()
    w.n1:iterate()
    w:deliver_all()
    w.n2:iterate()
    assert.is_nil(w.n2:answer(t))
    w:advance(500) -- n1 transfers leadership before it stops.
    assert.are.equal(1, w.n1.stopped)
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)

  it("retries soon if the leader could not be reached", function()
    local w <close> = world.elected()
    local t = w.n2:submit "x"
    w.n2:iterate()
    local packet = w:take_forwards("n2")[1]
    w.n2.host:forward_reply({ id = "n1" }, packet.request_id, "unavailable", "")
    w.n2:iterate()
    assert.are.equal(0, #w:take_forwards("n2"))
    w:advance(150)
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)

  it("accepts a reply only to its newest attempt, and only from the node it asked", function()
    local w <close> = world.elected { settings = { follower_reads = 0 } }
    local t = w.n2:query "q"
    w.n2:iterate()
    local first = w:take_forwards("n2")[1]
    w:advance(1001) -- There is no reply, so the query is sent again.
    local second = w:take_forwards("n2")[1]
    assert.is_nil(second) -- It has already been answered.
    assert.is_truthy(w.n2:answer(t):match "^ok")
    local u = w.n2:query "r"
    w.n2:iterate()
    local packet = w:take_forwards("n2")[1]
    w.n2.host:forward_reply(w.n1:identity(), first.request_id, "ok", "stale")
    w.n2.host:forward_reply(w.n3:identity(), packet.request_id, "ok", "not asked")
    w.n2:iterate()
    assert.is_nil(w.n2:answer(u))
    w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "ok", "right")
    assert.are.equal("ok right", w.n2:answer(u))
  end)
end)

describe("a command whose leader is lost", function()
  it("is answered if the reply arrives in time over a new connection", function()
    local w <close> = world.elected()
    local t = w.n2:submit "x"
    w.n2:iterate()
    w:deliver_all(function(p) return p.kind == "forward" end)
    w:lose("n1", "n2")
    assert(w:connect("n1", "n2"))
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)
end)

describe("a query whose leader is lost", function()
  it("is sent again to the next leader", function()
    local w <close> = world.elected { settings = { follower_reads = 0 } }
    local t = w.n2:query("q", { timeout_ms = 20000 })
    w.n2:iterate()
    w:take()
    w:kill "n1"
    lead(w, "n3")
    assert.are.equal("ok answer 0 q", w.n2:answer(t))
  end)

  it("is sent again after an election timeout without a reply", function()
    local w <close> = world.elected { settings = { follower_reads = 0 } }
    local t = w.n2:query("q", { timeout_ms = 20000 })
    w.n2:iterate()
    w:take_forwards("n2") -- lost
    w:advance(999)
    assert.is_nil(w.n2:answer(t))
    w:advance(2)
    assert.are.equal("ok answer 0 q", w.n2:answer(t))
  end)
end)

describe("without a leader", function()
  it("requests wait, and are served once there is one", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local t, u, q = w.n2:submit "x", w.n3:submit "y", w.n2:query "q"
    w:settle()
    assert.is_nil(w.n2:answer(t))
    lead(w, "n2")
    assert.is_truthy(w.n2:answer(t):match "^ok done %d x")
    assert.is_truthy(w.n3:answer(u):match "^ok done %d y")
    assert.is_truthy(w.n2:answer(q):match "^ok answer")
  end)

  it("requests fail as unavailable, and so as not applied, at their deadline", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start() -- The node is not even initialized.
    local t, q = w.n1:submit("x", { timeout_ms = 200 }), w.n1:query("q", { timeout_ms = 200 })
    w:advance(250)
    assert.are.equal("unavailable", w.n1:answer(t))
    assert.are.equal("unavailable", w.n1:answer(q))
  end)

  it("a request waits at an isolated former leader, and the next leader serves it", function()
    local w <close> = world.elected()
    w:isolate "n1"
    w:advance(2500) -- n1 steps down.
    assert.is_false(w.n1.host:is_leader())
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    w:settle()
    assert.is_nil(w.n1:answer(t))
    w:heal "n1"
    w:advance(3000)
    assert.are.equal("ok done 1 x", w.n1:answer(t))
  end)
end)

describe("a leader", function()
  it("answers a forwarded request even if it has been deposed in the meantime", function()
    local w <close> = world.elected()
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:iterate()
    w:deliver_all(function(p) return p.kind == "forward" end)
    w.n1:iterate() -- n1 proposes the command,
    w:take() -- but its messages are lost.
    w:isolate "n1"
    w:elect "n3"
    w:heal "n1"
    w:advance(300)
    assert.are.equal("n3", w.n1.leader)
    -- The entry was superseded, so n1 definitely rejected the command, and n2 sent it to n3.
    assert.are.equal("ok done 1 x", w.n2:answer(t))
    assert.are.equal(1, #w.n3.machine.commands)
  end)

  it("ignores requests from a node that was wiped", function()
    local w <close> = world.elected()
    local identity = w.n2:identity()
    identity.incarnation = identity.incarnation + 1000
    w.n1.host:forwarded(identity, 1, { kind = "command", body = "x" })
    w:settle()
    assert.are.equal(0, w.n1.host:status().waiting)
    assert.are.equal(0, #w.n1.machine.commands)
  end)
end)

describe("a command in a session whose leader is silent", function()
  it(
    "is resent after an election timeout, with the delay doubling up to 256 timeouts",
    function()
      local w <close> = cluster_with { election_timeout_ms = 20, heartbeat_ms = 5 }
      local s = open(w, "n2")
      local before = w.n2:counters().forwards
      w.n2:submit("x", { session = s, sequence = 1, timeout_ms = 600000 })
      w.n2:iterate()
      for sent = 1, 11 do
        local wait_us = 20000 << math.min(sent - 1, 8)
        w.now = w.now + wait_us - 1
        w.n2:iterate()
        assert.equal(before + sent, w.n2:counters().forwards)
        w.now = w.now + 1
        w.n2:iterate()
        assert.equal(before + sent + 1, w.n2:counters().forwards)
      end
    end
  )
end)

describe("a request whose leader is lost", function()
  it("is sent again if it opens a session, since an unused session simply expires", function()
    local w <close> = cluster_with()
    local t = w.n2:submit(sessions.body "open", { kind = "session", timeout_ms = 60000 })
    w.n2:iterate()
    assert.equal(1, #w:take_forwards("n2"))
    w:lose("n1", "n2")
    assert(w:connect("n1", "n2"))
    w:settle()
    assert.equal("ok", (w.n2:reply_to(t)))
    assert.equal(2, w.n2:counters().forwards)
  end)

  it("fails and is not retried if it changes the members, even with a session id", function()
    local w <close> = cluster_with()
    w:isolate "n1"
    local t = w.n1:admin("remove", { id = "n3" }, { session = 5 })
    w.n1:iterate()
    w:elect "n2"
    w:heal "n1"
    w:advance(1000)
    assert.equal("n2", w.n1.leader)
    assert.equal("unavailable", (w.n1:reply_to(t)))
    assert.equal(3, #w.n2.host:members())
  end)
end)

describe("a timeout reply from the leader", function()
  local function told(kind, options)
    local w = cluster_with { follower_reads = 0 }
    local o = merged({ kind = kind, timeout_ms = 60000 }, options)
    local t = w.n2:submit("x", o)
    w.n2:iterate()
    w.n2.host:forward_reply(w.n1:identity(), w:take_forwards("n2")[1].request_id, "timeout", "")
    w.n2:iterate()
    local answer = w.n2:answer(t)
    w:settle()
    w:advance(150)
    return w, answer, w.n2:answer(t)
  end

  it("is final for a query", function()
    local of, answer = told "query"
    local w <close> = of
    assert.same({ "timeout", 1 }, { answer, w.n2:counters().forwards })
  end)

  it("does not cause a retry for a plain command while the term lasts", function()
    local of, _, later = told "command"
    local w <close> = of
    assert.same({ nil, 1 }, { later, w.n2:counters().forwards })
  end)

  it("causes a retry for a command with an idempotency key", function()
    local of, answer, later = told("keyed", keyed "key")
    local w <close> = of
    assert.same({ nil, "ok done 1 x" }, { answer, later })
    assert.equal(2, w.n2:counters().forwards)
  end)
end)

describe("a rejection by an overloaded or full leader", function()
  it("is final, unless an earlier attempt may have been applied", function()
    for _, full in ipairs { "overloaded", "disk_full" } do
      local w <close> = cluster_with()
      local function reject(code)
        w.n2.host:forward_reply(w.n1:identity(), w:take_forwards("n2")[1].request_id, code, "")
        w.n2:iterate()
      end
      local t = w.n2:submit("x", keyed "key")
      w.n2:iterate()
      reject(full)
      assert.equal(full, w.n2:answer(t))
      t = w.n2:submit("x", keyed "key")
      w.n2:iterate()
      reject "timeout" -- This attempt may still be applied.
      w.now = w.now + 100000
      w.n2:iterate()
      reject(full)
      assert.is_nil(w.n2:answer(t))
      w:advance(150)
      assert.equal("ok done 1 x", w.n2:answer(t))
    end
  end)
end)

describe("a request for the leader", function()
  local function asked()
    local w = cluster { settings = { follower_reads = 0 } }
    local t = w.n2:query("q", { timeout_ms = 60000 })
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
    return w, t
  end

  it("is not sent again when a connection to another node breaks or returns", function()
    local w = asked()
    w.n2.host:peer_lost "n3"
    w.n2:iterate()
    assert(w.n2.host:receive_hello(w.n3.host:hello()))
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
    getmetatable(w).__close(w)
  end)

  it("is retried a heartbeat after 'unavailable', even if another node says hello", function()
    local w = asked()
    local packet = w:take(function(p) return p.kind == "forward" end)[1]
    w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "unavailable", "")
    w.n2:iterate()
    assert(w.n2.host:receive_hello(w.n3.host:hello()))
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
    w.now = w.now + 100000
    w.n2:iterate()
    assert.equal(2, w.n2:counters().forwards)
    getmetatable(w).__close(w)
  end)

  it("is not sent over a broken connection until a heartbeat has passed", function()
    local w <close> = cluster()
    w.n2.host:peer_lost "n1"
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:iterate()
    w.now = w.now + 99999
    w.n2:iterate()
    assert.equal(0, w.n2:counters().forwards)
    w.now = w.now + 1
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
    w:settle()
    assert.equal("ok done 1 x", w.n2:answer(t))
  end)

  it("is sent again, if it is a query, when a broken connection returns", function()
    local w = asked()
    w:take()
    w.n2.host:peer_lost "n1"
    w.n2:iterate()
    assert(w.n2.host:receive_hello(w.n1.host:hello()))
    w.n2:iterate()
    assert.equal(2, w.n2:counters().forwards)
    getmetatable(w).__close(w)
  end)

  it("is not sent earlier because of a rejected hello from the leader", function()
    local w <close> = cluster()
    w.n2.host:peer_lost "n1"
    w.n2:submit "x"
    w.n2:iterate()
    local hello = w.n1.host:hello()
    hello.level_min, hello.level_max = 3, 4
    assert.is_nil(w.n2.host:receive_hello(hello))
    w.n2:iterate()
    assert.equal(0, w.n2:counters().forwards)
  end)

  it("is sent at once when the leader says hello again", function()
    local w <close> = cluster()
    w.n2.host:peer_lost "n1"
    w.n2:submit "x"
    w.n2:iterate()
    assert(w.n2.host:receive_hello(w.n1.host:hello()))
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
  end)

  it("ends at a stop with shutting_down for a query, and timeout for a command", function()
    local w <close> = cluster { settings = { stop_timeout_ms = 1000, follower_reads = 0 } }
    local q, t =
      w.n2:query("q", { timeout_ms = 60000 }), w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:iterate()
    w:take()
    w.n2.host:stop()
    w.n2:iterate()
    w.now = w.now + 600000
    w.n2:iterate()
    assert.same({ "shutting_down", "timeout" }, { w.n2:answer(q), w.n2:answer(t) })
  end)
end)

describe("a forwarded admin request, which cannot be sent again,", function()
  local function forwarded(w)
    local admin = w.n2:admin("remove", { id = "n3" }, { timeout_ms = 60000 })
    w.n2:iterate()
    assert.equal(1, #w:take_forwards "n2")
    return function() return (w.n2:answer(admin)) end
  end

  it("fails at once when the leader's process ends, but a keyed command is retried", function()
    local w <close> = cluster()
    local with_key = w.n2:submit("y", keyed "key")
    w.n2:iterate()
    w:take_forwards "n2"
    local answer = forwarded(w)
    w:kill "n1"
    w.n2.host:peer_gone "n1"
    w.n2:iterate()
    assert.equal("timeout", answer())
    lead(w, "n3")
    assert.equal("ok done 1 y", w.n2:answer(with_key))
  end)

  it("is answered an election timeout after the connection broke", function()
    local w <close> = world.elected()
    local answer = forwarded(w)
    w:lose("n1", "n2")
    assert(w:connect("n1", "n2"))
    w:advance(999)
    assert.is_nil(answer())
    w:advance(2)
    assert.equal("timeout", answer())
  end)

  it("is answered an election timeout after its silent leader was replaced", function()
    local w <close> = world.elected()
    local answer = forwarded(w)
    w:isolate "n1"
    w:advance(3100)
    assert.equal("timeout", answer())
  end)

  it("keeps waiting for a leader that has transferred leadership", function()
    local w <close> = world.elected()
    local answer = forwarded(w)
    w.n1:admin("transfer", { id = "n3" })
    w:advance(3100)
    assert.same({ "n3" }, { w.n2.leader, answer() })
  end)
end)

describe("a slow link", function()
  for direction, report in pairs {
    from = function(w) w.n2.host:peer_arriving(w.n1:identity()) end,
    to = function(w) w.n1.host:peer_arriving(w.n2:identity()) end,
  } do
    it(direction .. " the leader suppresses retries while data is arriving", function()
      local w <close> = cluster { settings = { follower_reads = 0 } }
      local command, query =
        w.n2:submit("x", keyed "key"), w.n2:query("q", { timeout_ms = 60000 })
      w.n2:iterate()
      w:take_forwards "n2"
      for _ = 1, 8 do
        report(w)
        w:advance(500)
      end
      assert.equal(2, w.n2:counters().forwards)
      w:advance(600)
      assert.same(
        { "ok", "ok" },
        { w.n2:answer(command):sub(1, 2), w.n2:answer(query):sub(1, 2) }
      )
    end)
  end
end)

describe("a deposed leader", function()
  it("forwards its lost proposals even if the new leader's log is shorter", function()
    local w <close> = world.elected()
    w:isolate "n1"
    local requests = {}
    for i = 1, 3 do
      requests[i] = w.n1:submit("x", { timeout_ms = 60000 })
    end
    local with_key = w.n1:submit("y", keyed "key")
    w.n1:iterate()
    w:elect "n3"
    w:heal "n1"
    w:advance(300)
    for i, request in ipairs(requests) do
      assert.equal(("ok done %d x"):format(i), w.n1:answer(request))
    end
    assert.equal("ok done 4 y", w.n1:answer(with_key))
  end)
end)
