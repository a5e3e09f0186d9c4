-- Tests how requests are admitted and routed: malformed requests, limits, and leaders that cannot
-- accept a request at the moment.
local sessions = require "native.sessions"
local world = require "unit.node.host.world"

local cluster = world.cluster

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

describe("a sequence number", function()
  it("that is not positive is rejected on arrival, without a log entry", function()
    local w <close> = cluster_with()
    local s = open(w, "n1")
    local proposals = w.n1:counters().proposals
    for _, sequence in ipairs { 0, -1, math.mininteger } do
      assert.equal("bad_request", w.n1:request("x", { session = s, sequence = sequence }))
    end
    assert.equal(proposals, w.n1:counters().proposals)
    assert.equal("ok done 1 x", w.n1:request("x", { session = s, sequence = math.maxinteger }))
  end)

  it("is not validated in the hash of an idempotency key, or in a query", function()
    local w <close> = cluster_with()
    local highest = 0
    for i = 1, 8 do
      local options = keyed("key " .. i)
      if options.sequence < 0 then highest = highest + 1 end -- a number above 2^63 - 1
      assert.equal(("ok done %d x%d"):format(i, i), w.n1:request("x" .. i, options))
    end
    assert.is_true(highest > 0)
    local q = w.n1:query("q", { sequence = 5 })
    w:settle()
    assert.equal("ok answer 8 q", w.n1:answer(q))
  end)
end)

describe("a command with an idempotency key", function()
  -- Has n2 forward a command to the leader, and takes the packet off the wire. Returns the world,
  -- the request id and the packet.
  local function asked(idempotency_ms, options)
    local w = cluster_with { idempotency_min_ms = idempotency_ms }
    local t = w.n2:submit("x", options or keyed "key")
    w.n2:iterate()
    return w, t, w:take_forwards("n2")[1]
  end

  it("is retried only before half of idempotency_min_ms has passed", function()
    for idempotency_ms, count in pairs { [2000] = 1, [2002] = 2 } do
      local w <close> = (asked(idempotency_ms))
      w.now = w.now + 1000000 -- an election timeout
      w.n2:iterate()
      assert.equal(count, w.n2:counters().forwards)
    end
  end)

  it("keeps waiting for its reply when it is too old to be retried", function()
    local world_of, t, packet = asked(2000)
    local w <close> = world_of
    w:advance(1500)
    assert.is_nil(w.n2:answer(t))
    w:deliver(packet) -- The packet arrives late.
    w:settle()
    assert.equal("ok done 1 x", w.n2:answer(t))
    assert.equal(1, w.n2:counters().forwards)
  end)

  it("has a retry limit that does not apply to a command in a session", function()
    local w <close> = cluster_with { idempotency_min_ms = 2000 }
    local s = open(w, "n2")
    w:settle()
    local before = w.n2:counters().forwards
    w.n2:submit("x", { session = s, sequence = 1, timeout_ms = 60000 })
    for count, ms in ipairs { 0, 1000, 2000, 4000 } do -- The delay doubles each time.
      w.now = w.now + ms * 1000
      w.n2:iterate()
      assert.equal(before + count, w.n2:counters().forwards)
    end
  end)

  it("is not retried by a node that does not know idempotency_min_ms yet", function()
    local w <close> = world.new { nodes = 3 }
    w.n1.options.bundle = "" -- n1 is the leader, and has no app to deploy.
    w:bootstrap()
    assert(w:hello("n1", "n2", { lacks_app = false })) -- n2 expects the app at any moment.
    w:elect "n1"
    w:advance(150)
    w.n2:submit("x", keyed "key")
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
    w:lose("n1", "n2")
    assert(w:connect("n1", "n2"))
    assert(w:hello("n1", "n2", { lacks_app = false }))
    w.n2:iterate()
    w.now = w.now + 5000000
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
  end)
end)

describe("a busy leader", function()
  local large = ("x"):rep(2048 - 72) -- An entry's header adds 72 bytes.

  it("rejects a new command at its limit, but keeps one that may have been applied", function()
    local w <close> = cluster_with { uncommitted_bytes_max = 4096 }
    local s = open(w, "n2")
    local perhaps = {}
    for i = 1, 3 do
      perhaps[i] = w.n2:submit(large, { session = s, sequence = i, timeout_ms = 60000 })
    end
    w.n2:iterate()
    assert.equal(3, #w:take_forwards("n2")) -- n2 cannot know whether n1 has proposed them.
    w:kill "n1"
    local deliver = w.deliver
    function w:deliver(packet) -- n3 is cut off as soon as n2 has proposed a command.
      if w.n2.host:status().uncommitted_bytes >= 2048 then w:isolate "n3" end
      return deliver(self, packet)
    end
    w:elect "n2"
    w.deliver = deliver
    local new = w.n2:submit(large, { session = s, sequence = 4 })
    w:advance(600)
    assert.equal("overloaded", w.n2:answer(new))
    for i = 1, 3 do
      assert.is_nil(w.n2:answer(perhaps[i]))
    end
    w:heal "n3"
    w:advance(300)
    for i = 1, 3 do
      assert.equal(("ok done %d %s"):format(i, large), w.n2:answer(perhaps[i]))
    end
  end)

  it("proposes 64 commands of one event loop iteration in one step", function()
    local w <close> = cluster_with()
    w.n1:warm_up(64)
    local before = w.n1:counters()
    for i = 1, 64 do
      w.n1:submit("x" .. i)
    end
    w.n1:iterate()
    local after = w.n1:counters()
    assert.same(
      { 64, 1 },
      { after.proposals - before.proposals, after.propose_steps - before.propose_steps }
    )
    w:settle()
    assert.equal(128, #w.n1.machine.commands)
  end)
end)

describe("a leader that transfers leadership", function()
  it("does not propose or count a command until the transfer has failed", function()
    local w <close> = cluster_with()
    w:isolate "n3"
    local transfer = w.n1:admin("transfer", { id = "n3" })
    w.n1:iterate()
    local before = w.n1:counters()
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    local after = w.n1:counters()
    assert.same(
      { before.proposals, before.propose_steps },
      { after.proposals, after.propose_steps }
    )
    assert.is_nil(w.n1:answer(t))
    w:advance(2000) -- n3 does not take over, so n1 stays the leader.
    assert.equal("unavailable", (w.n1:reply_to(transfer)))
    assert.equal("ok done 1 x", w.n1:answer(t))
    assert.equal(before.proposals + 1, w.n1:counters().proposals)
  end)
end)

describe("the limit", function()
  local half = ("x"):rep(2048 - 72) -- An entry's header adds 72 bytes.
  local function names(w, request_id, limit)
    local _, err = w.n1:reply_to(request_id)
    assert.truthy(err.message:find(limit, 1, true), err.message)
  end

  local function with(settings) return world.cluster { nodes = 3, settings = settings } end

  it("on waiting requests or uncommitted bytes does not apply to admin requests", function()
    for _, settings in ipairs { { waiting_requests_max = 2 }, { uncommitted_bytes_max = 4096 } } do
      local w <close> = with(settings)
      w:isolate "n2"
      w:isolate "n3"
      for _ = 1, 2 do
        w.n1:submit(half)
        w.n1:iterate()
      end
      local crowd, order =
        w.n1:submit(half), w.n1:admin("config", { command_steps_max = 1000000 })
      w:advance(600)
      assert.same({ "overloaded", nil }, { w.n1:answer(crowd), w.n1:answer(order) })
      w:heal "n2"
      w:advance(500)
      assert.equal("ok", (w.n1:reply_to(order)))
    end
  end)

  it("on uncommitted bytes admits commands that fill it exactly, and no more", function()
    local w <close> = with { uncommitted_bytes_max = 4096 }
    local function wait_in_vain()
      w:pass(500)
      w.n1:iterate()
    end
    local request_ids = {}
    for i = 1, 3 do
      request_ids[i] = w.n1:submit(half)
    end
    local batches = w.n1:counters().propose_steps
    w.n1:iterate()
    assert.equal(batches + 1, w.n1:counters().propose_steps)
    wait_in_vain()
    assert.same(
      { nil, nil, "overloaded" },
      { w.n1:answer(request_ids[1]), w.n1:answer(request_ids[2]), w.n1:answer(request_ids[3]) }
    )
    names(w, request_ids[3], "uncommitted_bytes_max is 4KiB")
    assert.equal(4096, w.n1.host:status().uncommitted_bytes)
    w:settle()
    local one = w.n1:submit(half)
    w.n1:iterate()
    local two = w.n1:submit(half)
    w.n1:iterate()
    local three = w.n1:submit(half)
    wait_in_vain()
    assert.same(
      { nil, nil, "overloaded" },
      { w.n1:answer(one), w.n1:answer(two), w.n1:answer(three) }
    )
  end)

  it("on waiting bytes admits requests that fill it exactly, and no more", function()
    local w <close> = world.new { nodes = 3, settings = { client_memory_max = 65536 } }
    w:bootstrap()
    local a, b = w.n1:submit(("x"):rep(60000)), w.n1:submit(("x"):rep(5536))
    local c = w.n1:submit "x"
    w.n1:iterate()
    assert.same({ nil, nil, "overloaded" }, { w.n1:answer(a), w.n1:answer(b), w.n1:answer(c) })
    names(w, c, "client_memory_max is 64KiB")
    assert.same({ 2, 65536 }, { w.n1.host:status().waiting, w.n1.host:status().waiting_bytes })
  end)

  it("on an entry's size admits a command of exactly that size, and no larger one", function()
    local w <close> = with { entry_bytes_max = 1024 }
    local a, b = w.n1:submit(("x"):rep(1024)), w.n1:submit(("x"):rep(1025))
    w:settle()
    assert.same(
      { "ok done 1 " .. ("x"):rep(1024), "too_large" },
      { w.n1:answer(a), w.n1:answer(b) }
    )
    names(w, b, "larger than the limit: entry_bytes_max is 1KiB")
  end)
end)

describe("the host", function()
  it("ignores a cancellation, a lost peer or a reply that names an unknown id", function()
    local w <close> = cluster()
    w.n1.host:cancel(987654321)
    w.n1.host:peer_lost "n77"
    w.n1.host:forward_reply(w.n2:identity(), 987654321, "ok", "")
    assert.is_nil(w.n1.fatal)
  end)

  it("ignores a Raft message whose sender does not match the connection", function()
    local w <close> = cluster()
    w.n3:submit "x"
    w:elect "n1"
    w.now = w.now + 100000
    w.n1.host:timer()
    w.n1:iterate()
    local packet = w:take(function(p) return p.kind == "message" and p.to == "n2" end)[1]
    local steps = w.n2:counters().steps
    w.n2.host:receive(w.n3:identity(), packet.frame) -- n1's message arrives on n3's connection.
    assert.equal(steps, w.n2:counters().steps)
    w.n2.host:receive(w.n1:identity(), packet.frame)
    assert.equal(steps + 1, w.n2:counters().steps)
  end)
end)
