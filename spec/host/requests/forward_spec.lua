-- A follower forwards requests to the leader, and sends a plain command again only after a definite
-- refusal.
local merged = require "support.merged"
local sessions = require "native.sessions"
local world = require "host.world"

local cluster = world.cluster

local function lead(w, id) -- and everybody hears of it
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
  it("passes commands and queries on to the leader, and the answers back", function()
    local w <close> = world.elected()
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

  it("gives the leader what is left of the time", function()
    local w <close> = world.elected()
    w.n2:submit("x", { timeout_ms = 700 })
    w.n2:turn()
    assert.are.equal(700, w:take_forwards("n2")[1].request.timeout_ms)
  end)

  it("sends a command on when the leader certainly did not take it", function()
    local w <close> = world.elected()
    local t = w.n2:submit "x"
    w.n2:turn()
    local packet = w:take_forwards("n2")[1]
    lead(w, "n3")
    assert.are.equal("n3", w.n1.leader)
    w:deliver(packet) -- to n1, which leads no more: what was forwarded is never forwarded again
    w.n1:turn()
    assert.are.equal(0, #w:take_forwards("n1"))
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(t))
    assert.are.equal(1, #w.n3.machine.commands)
    assert.are.equal(2, w.n2:counters().forwards)
  end)

  it("does not ask the same leader again in the term in which it refused", function()
    local w <close> = world.elected()
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:turn()
    local packet = w:take_forwards("n2")[1]
    w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "not_leader", "")
    w.n2:turn()
    w:settle()
    assert.are.equal(1, w.n2:counters().forwards)
    w:elect "n3"
    w:advance(150)
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)

  it("tries another leader when the one it asked is stopping", function()
    local w <close> = world.elected()
    w.n1.host:stop()
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:turn()
    w:deliver_all()
    w.n1:turn()
    w:deliver_all()
    w.n2:turn()
    assert.is_nil(w.n2:answer(t))
    w:advance(500) -- n1 transfers leadership before it goes
    assert.are.equal(1, w.n1.stopped)
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)

  it("tries again soon when the leader could not be reached", function()
    local w <close> = world.elected()
    local t = w.n2:submit "x"
    w.n2:turn()
    local packet = w:take_forwards("n2")[1]
    w.n2.host:forward_reply({ id = "n1" }, packet.request_id, "unavailable", "")
    w.n2:turn()
    assert.are.equal(0, #w:take_forwards("n2"))
    w:advance(150)
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)

  it("takes an answer only to the newest attempt, from whom it asked", function()
    local w <close> = world.elected()
    local t = w.n2:query "q"
    w.n2:turn()
    local first = w:take_forwards("n2")[1]
    w:advance(1001) -- silence: it is asked again
    local second = w:take_forwards("n2")[1]
    assert.is_nil(second) -- and answered already
    assert.is_truthy(w.n2:answer(t):match "^ok")
    local u = w.n2:query "r"
    w.n2:turn()
    local packet = w:take_forwards("n2")[1]
    w.n2.host:forward_reply(w.n1:identity(), first.request_id, "ok", "stale")
    w.n2.host:forward_reply(w.n3:identity(), packet.request_id, "ok", "not asked")
    w.n2:turn()
    assert.is_nil(w.n2:answer(u))
    w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "ok", "right")
    assert.are.equal("ok right", w.n2:answer(u))
  end)
end)

describe("a command whose leader is lost", function()
  it("has an unknown outcome: it is never sent again, though there is a new leader", function()
    local w <close> = world.elected()
    local t = w.n2:submit("x", { timeout_ms = 5000 })
    w.n2:turn()
    w:deliver_all(function(p) return p.kind == "forward" end)
    w.n1:crash() -- who knows what it did before
    w:lose("n1", "n2")
    w:lose("n1", "n3")
    lead(w, "n3")
    assert.are.equal("n3", w.n2.leader)
    assert.are.equal("timeout", w.n2:answer(t))
    assert.are.equal(1, w.n2:counters().forwards)
    assert.are.equal(0, #w.n3.machine.commands)
  end)

  it("is answered when the answer comes in time over another connection", function()
    local w <close> = world.elected()
    local t = w.n2:submit "x"
    w.n2:turn()
    w:deliver_all(function(p) return p.kind == "forward" end)
    w:lose("n1", "n2")
    assert(w:connect("n1", "n2"))
    w:settle()
    assert.are.equal("ok done 1 x", w.n2:answer(t))
  end)
end)

describe("a query whose leader is lost", function()
  it("is asked again, of the next leader", function()
    local w <close> = world.elected()
    local t = w.n2:query("q", { timeout_ms = 20000 })
    w.n2:turn()
    w:take()
    w:kill "n1"
    lead(w, "n3")
    assert.are.equal("ok answer 0 q", w.n2:answer(t))
  end)

  it("is asked again when the leader is silent", function()
    local w <close> = world.elected()
    local t = w.n2:query("q", { timeout_ms = 20000 })
    w.n2:turn()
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

  it("requests are certainly not done when their time is over", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start() -- uninitialized, even
    local t, q = w.n1:submit("x", { timeout_ms = 200 }), w.n1:query("q", { timeout_ms = 200 })
    w:advance(250)
    assert.are.equal("unavailable", w.n1:answer(t))
    assert.are.equal("unavailable", w.n1:answer(q))
  end)

  it(
    "what a leader that was cut off gathered is not done, and what waited there is "
      .. "served by the next",
    function()
      local w <close> = world.elected()
      w:isolate "n1"
      w:advance(2500) -- it gives up its office
      assert.is_false(w.n1.host:is_leader())
      local t = w.n1:submit("x", { timeout_ms = 60000 })
      w:settle()
      assert.is_nil(w.n1:answer(t))
      w:heal "n1"
      w:advance(3000)
      assert.are.equal("ok done 1 x", w.n1:answer(t))
    end
  )
end)

describe("a leader", function()
  it("answers a forwarded request even where its own office ended meanwhile", function()
    local w <close> = world.elected()
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:turn()
    w:deliver_all(function(p) return p.kind == "forward" end)
    w.n1:turn() -- proposed
    w:take() -- and what it sends is lost
    w:isolate "n1"
    w:elect "n3"
    w:heal "n1"
    w:advance(300)
    assert.are.equal("n3", w.n1.leader)
    -- superseded at n1: refused, certainly; n2 then takes it to n3.
    assert.are.equal("ok done 1 x", w.n2:answer(t))
    assert.are.equal(1, #w.n3.machine.commands)
  end)

  it("ignores requests of a node that was wiped", function()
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
    "is sent again after an election timeout, then after twice as long each time, "
      .. "up to 256 of them",
    function()
      local w <close> = cluster_with { election_timeout_ms = 20, heartbeat_ms = 5 }
      local s = open(w, "n2")
      local before = w.n2:counters().forwards
      w.n2:submit("x", { session = s, sequence = 1, timeout_ms = 600000 })
      w.n2:turn()
      for sent = 1, 11 do
        local wait_us = 20000 << math.min(sent - 1, 8)
        w.now = w.now + wait_us - 1
        w.n2:turn()
        assert.equal(before + sent, w.n2:counters().forwards)
        w.now = w.now + 1
        w.n2:turn()
        assert.equal(before + sent + 1, w.n2:counters().forwards)
      end
    end
  )
end)

describe("what a lost leader was asked", function()
  it("is asked again where it opens a session: one too many expires", function()
    local w <close> = cluster_with()
    local t = w.n2:submit(sessions.body "open", { kind = "session", timeout_ms = 60000 })
    w.n2:turn()
    assert.equal(1, #w:take_forwards("n2"))
    w:lose("n1", "n2")
    assert(w:connect("n1", "n2"))
    w:settle()
    assert.equal("ok", (w.n2:reply_to(t)))
    assert.equal(2, w.n2:counters().forwards)
  end)

  it(
    "about its members is not done by the next, whatever session it names, "
      .. "and its operator is told",
    function()
      local w <close> = cluster_with()
      w:isolate "n1"
      local t = w.n1:admin("remove", { id = "n3" }, { session = 5 })
      w.n1:turn()
      w:elect "n2"
      w:heal "n1"
      w:advance(1000)
      assert.equal("n2", w.n1.leader)
      assert.equal("unavailable", (w.n1:reply_to(t)))
      assert.equal(3, #w.n2.host:members())
    end
  )
end)

describe("a leader that says it does not know in time", function()
  local function told(kind, options)
    local w = cluster_with()
    local o = merged({ kind = kind, timeout_ms = 60000 }, options)
    local t = w.n2:submit("x", o)
    w.n2:turn()
    w.n2.host:forward_reply(w.n1:identity(), w:take_forwards("n2")[1].request_id, "timeout", "")
    w.n2:turn()
    local answer = w.n2:answer(t)
    w:settle()
    w:advance(150)
    return w, answer, w.n2:answer(t)
  end

  it("has given the answer to a plain command, and to a query", function()
    for _, kind in ipairs { "command", "query" } do
      local of, answer = told(kind)
      local w <close> = of
      assert.same({ "timeout", 1 }, { answer, w.n2:counters().forwards })
    end
  end)

  it("is asked again for a command that is done once however often it is sent", function()
    local of, answer, later = told("keyed", keyed "key")
    local w <close> = of
    assert.same({ nil, "ok done 1 x" }, { answer, later })
    assert.equal(2, w.n2:counters().forwards)
  end)
end)

describe("a leader that has no capacity now", function()
  it(
    "is asked again for what may have been done before, and has answered what certainly was not",
    function()
      for _, full in ipairs { "overloaded", "disk_full" } do
        local w <close> = cluster_with()
        local function refuse(code)
          w.n2.host:forward_reply(
            w.n1:identity(),
            w:take_forwards("n2")[1].request_id,
            code,
            ""
          )
          w.n2:turn()
        end
        local t = w.n2:submit("x", keyed "key")
        w.n2:turn()
        refuse(full)
        assert.equal(full, w.n2:answer(t))
        t = w.n2:submit("x", keyed "key")
        w.n2:turn()
        refuse "timeout" -- perhaps it will be done
        w.now = w.now + 100000
        w.n2:turn()
        refuse(full)
        assert.is_nil(w.n2:answer(t))
        w:advance(150)
        assert.equal("ok done 1 x", w.n2:answer(t))
      end
    end
  )
end)

describe("what is with the leader", function()
  local function asked()
    local w = cluster()
    local t = w.n2:query("q", { timeout_ms = 60000 })
    w.n2:turn()
    assert.equal(1, w.n2:counters().forwards)
    return w, t
  end

  it("is not asked again because another's connection broke, or came back", function()
    local w = asked()
    w.n2.host:peer_lost "n3"
    w.n2:turn()
    assert(w.n2.host:receive_hello(w.n3.host:hello()))
    w.n2:turn()
    assert.equal(1, w.n2:counters().forwards)
    getmetatable(w).__close(w)
  end)

  it(
    "and could not be done now is asked again a heartbeat later, "
      .. "no matter who says hello meanwhile",
    function()
      local w = asked()
      local packet = w:take(function(p) return p.kind == "forward" end)[1]
      w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "unavailable", "")
      w.n2:turn()
      assert(w.n2.host:receive_hello(w.n3.host:hello()))
      w.n2:turn()
      assert.equal(1, w.n2:counters().forwards)
      w.now = w.now + 100000
      w.n2:turn()
      assert.equal(2, w.n2:counters().forwards)
      getmetatable(w).__close(w)
    end
  )

  it(
    "is not sent into a broken connection, but the moment that is to be tried again",
    function()
      local w <close> = cluster()
      w.n2.host:peer_lost "n1"
      local t = w.n2:submit("x", { timeout_ms = 60000 })
      w.n2:turn()
      w.now = w.now + 99999
      w.n2:turn()
      assert.equal(0, w.n2:counters().forwards)
      w.now = w.now + 1
      w.n2:turn()
      assert.equal(1, w.n2:counters().forwards)
      w:settle()
      assert.equal("ok done 1 x", w.n2:answer(t))
    end
  )

  it(
    "and is a query is asked again when the connection has broken and is there again",
    function()
      local w = asked()
      w:take()
      w.n2.host:peer_lost "n1"
      w.n2:turn()
      assert(w.n2.host:receive_hello(w.n1.host:hello()))
      w.n2:turn()
      assert.equal(2, w.n2:counters().forwards)
      getmetatable(w).__close(w)
    end
  )

  it("is not tried sooner for a hello of the leader's that was refused", function()
    local w <close> = cluster()
    w.n2.host:peer_lost "n1"
    w.n2:submit "x"
    w.n2:turn()
    local hello = w.n1.host:hello()
    hello.format_level = 2
    assert.is_nil(w.n2.host:receive_hello(hello))
    w.n2:turn()
    assert.equal(0, w.n2:counters().forwards)
  end)

  it("is tried at once where the leader has said hello again", function()
    local w <close> = cluster()
    w.n2.host:peer_lost "n1"
    w.n2:submit "x"
    w.n2:turn()
    assert(w.n2.host:receive_hello(w.n1.host:hello()))
    w.n2:turn()
    assert.equal(1, w.n2:counters().forwards)
  end)

  it(
    "and is a query is told of a stop that it was not done, a command that nobody knows",
    function()
      local w <close> = cluster { settings = { stop_timeout_ms = 1000 } }
      local q, t =
        w.n2:query("q", { timeout_ms = 60000 }), w.n2:submit("x", { timeout_ms = 60000 })
      w.n2:turn()
      w:take()
      w.n2.host:stop()
      w.n2:turn()
      w.now = w.now + 600000
      w.n2:turn()
      assert.same({ "shutting_down", "timeout" }, { w.n2:answer(q), w.n2:answer(t) })
    end
  )
end)

describe("a forwarded request that cannot be sent again", function()
  local function forwarded(w)
    local command = w.n2:submit("x", { timeout_ms = 60000 })
    local admin = w.n2:admin("remove", { id = "n3" }, { timeout_ms = 60000 })
    w.n2:turn()
    assert.equal(2, #w:take_forwards "n2")
    return function() return { w.n2:answer(command), (w.n2:answer(admin)) } end
  end

  it(
    "is answered at once when the leader's process has ended, "
      .. "while a keyed command goes to the next",
    function()
      local w <close> = cluster()
      local with_key = w.n2:submit("y", keyed "key")
      w.n2:turn()
      w:take_forwards "n2"
      local answers = forwarded(w)
      w:kill "n1"
      w.n2.host:peer_gone "n1"
      w.n2:turn()
      assert.same({ "timeout", "timeout" }, answers())
      lead(w, "n3")
      assert.equal("ok done 1 y", w.n2:answer(with_key))
    end
  )

  it("is answered an election timeout after the connection broke", function()
    local w <close> = world.elected()
    local answers = forwarded(w)
    w:lose("n1", "n2")
    assert(w:connect("n1", "n2"))
    w:advance(999)
    assert.same({}, answers())
    w:advance(2)
    assert.same({ "timeout", "timeout" }, answers())
  end)

  it("is answered an election timeout after its silent leader was replaced", function()
    local w <close> = world.elected()
    local answers = forwarded(w)
    w:isolate "n1"
    w:advance(3100)
    assert.same({ "timeout", "timeout" }, answers())
  end)

  it("keeps waiting for a leader that has transferred leadership", function()
    local w <close> = world.elected()
    local answers = forwarded(w)
    w.n1:admin("transfer", { id = "n3" })
    w:advance(3100)
    assert.same({ "n3", {} }, { w.n2.leader, answers() })
  end)
end)

describe("a slow link", function()
  for direction, report in pairs {
    from = function(w) w.n2.host:peer_arriving(w.n1:identity()) end,
    to = function(w) w.n1.host:peer_arriving(w.n2:identity()) end,
  } do
    it(
      direction .. " the leader keeps requests from being sent again while it is busy",
      function()
        local w <close> = cluster()
        local command, query =
          w.n2:submit("x", keyed "key"), w.n2:query("q", { timeout_ms = 60000 })
        w.n2:turn()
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
      end
    )
  end
end)

describe("a deposed leader", function()
  it(
    "answers its lost proposals although the new leader's log has not reached their indexes",
    function()
      local w <close> = world.elected()
      w:isolate "n1"
      local requests = {}
      for i = 1, 3 do
        requests[i] = w.n1:submit("x", { timeout_ms = 60000 })
      end
      local with_key = w.n1:submit("y", keyed "key")
      w.n1:turn()
      w:elect "n3"
      w:heal "n1"
      w:advance(300)
      for _, request in ipairs(requests) do
        assert.equal("unavailable", (w.n1:reply_to(request)))
      end
      assert.equal("ok done 1 y", w.n1:answer(with_key))
    end
  )
end)
