-- Tests stopping a node: the leader transfers leadership, new requests are rejected, waiting
-- requests are answered, and pending writes complete.
local base = require "native.base"
local formats = require "native.formats"
local wire = require "native.wire"
local world = require "unit.node.host.world"

local cluster = world.cluster
local lone, restarted = world.lone, world.restarted

-- Returns a cluster in which n1 is the only voter and n2 is a learner, so n1 has no successor.
local function with_a_learner(settings)
  local w = world.new { nodes = 2, settings = settings }
  local made = { previous = 0, outgoing = {}, servers = {} }
  for i, node in ipairs(w.nodes) do
    made.servers[i] = {
      id = node.id,
      incarnation = node.disk.incarnation,
      role = i - 1,
      labels = i == 2 and { { "moonclave.pin", "learner" } } or {},
      addresses = { { kind = "node", host = "127.0.0.1", port = 5000 + i } },
    }
  end
  local bytes = formats.configuration_encode(made)
  for _, node in ipairs(w.nodes) do
    node.disk.configuration, node.disk.cluster = bytes, base.hash(bytes)
  end
  w:bootstrap()
  w:elect "n1"
  w:advance(150)
  return w
end

-- Returns the milliseconds until the node has stopped. Raises an error after `max`.
local function stops_after(w, node, max)
  for ms = 0, max do
    if node.stopped > 0 then return ms end
    w:advance(1)
  end
  error("it does not stop", 2)
end

local function cluster_with(settings) return world.cluster { settings = settings } end

describe("a stopping node", function()
  it("answers pending requests, rejects new ones, and reports the stop once", function()
    local w <close> = world.cluster()
    local t = w.n1:submit "x"
    w.n1:iterate()
    w.n1.host:stop()
    w.n1.host:stop()
    assert.is_false(w.n1.host:ready())
    local new, query = w.n1:submit "y", w.n1:query "q"
    w.n1:iterate()
    assert.are.equal("shutting_down", w.n1:answer(new))
    assert.are.equal("shutting_down", w.n1:answer(query))
    assert.are.equal(0, w.n1.stopped)
    w:settle()
    assert.are.equal("ok done 1 x", w.n1:answer(t))
    assert.are.equal(1, w.n1.stopped)
    w:settle()
    assert.are.equal(1, w.n1.stopped)
    assert.are.equal(1, w.n1:logged "stopping")
  end)

  it("waits for pending writes, but no longer than stop_timeout_ms", function()
    local w <close> = world.cluster { settings = { stop_timeout_ms = 1000 } }
    w.n2.held = true
    w.n1:submit "x"
    w.n1:iterate()
    w:deliver_all()
    w.n2:iterate()
    assert.is_true(#w.n2.writes > 0)
    w.n2.host:stop()
    w.n2:iterate()
    w:advance(900)
    assert.are.equal(0, w.n2.stopped)
    w.n2:flush()
    w.n2:iterate()
    assert.are.equal(1, w.n2.stopped)
    w.n3.held = true
    w.n1:submit "y"
    w.n1:iterate()
    w:deliver_all()
    w.n3:iterate()
    w.n3.host:stop()
    w.n3:iterate()
    w:advance(1100)
    assert.are.equal(1, w.n3.stopped)
  end)

  it("reports an unknown outcome for commands that may be in the log", function()
    local w <close> = world.cluster { settings = { stop_timeout_ms = 2000 } }
    w:isolate "n1"
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    local q = w.n1:query("q", { timeout_ms = 60000 })
    local gone = w.n1:submit("gone", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1.host:cancel(gone)
    w.n1.host:stop()
    w:advance(900)
    assert.is_nil(w.n1:answer(t))
    w:advance(200)
    assert.are.equal("timeout", w.n1:answer(t))
    assert.are.equal("shutting_down", w.n1:answer(q))
    assert.is_nil(w.n1.replies[gone])
    assert.are.equal(1, w.n1.stopped)
  end)

  it("reports an unknown outcome for commands that it has forwarded", function()
    local w <close> =
      world.cluster { settings = { stop_timeout_ms = 2000, follower_reads = 0 } }
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    local q = w.n2:query("q", { timeout_ms = 60000 })
    w.n2:iterate()
    w:isolate "n2"
    w.n2.host:stop()
    w:advance(1100)
    assert.are.equal("timeout", w.n2:answer(t))
    assert.are.equal("shutting_down", w.n2:answer(q))
    assert.are.equal(1, w.n2.stopped)
  end)

  it("does not wait for a successor if all other nodes have ended", function()
    local w <close> = world.cluster()
    w.n1.host:stop()
    w.n1:iterate()
    w:kill "n2"
    w.n1:iterate()
    assert.are_not.equal(1, w.n1.stopped)
    w:kill "n3"
    w:settle()
    assert.are.equal(1, w.n1.stopped)
  end)

  it("rejects at once a command that was never proposed", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1.host:stop()
    w.n1:iterate()
    assert.are.equal("shutting_down", w.n1:answer(t))
    assert.are.equal(1, w.n1.stopped)
  end)

  it("that is uninitialized stops at once, or after storing its first configuration", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start()
    w.n1.host:stop()
    w.n1:iterate()
    assert.are.equal(1, w.n1.stopped)
    w.n1:restart()
    w.n2:start()
    w:connect_all()
    w.n1.host:stop()
    w.n1:iterate()
    assert.are.equal(0, w.n1.stopped)
    w.n1:flush()
    w.n1:iterate()
    assert.are.equal(1, w.n1.stopped)
    assert.are_not.equal(0, w.n1.disk.cluster)
  end)

  it("neither votes nor campaigns after it has stopped", function()
    local w <close> = world.cluster()
    w.n1.host:stop()
    w:settle()
    assert.are.equal(1, w.n1.stopped)
    w:advance(5000)
    assert.are.same({}, w:take(function(p) return p.from == "n1" end))
    assert.is_true(w.n2.host:is_leader() or w.n3.host:is_leader())
  end)

  it("frees the memory of every request", function()
    local before = world.host.blobs()
    do
      local w <close> = world.cluster()
      for i = 1, 10 do
        w.n1:submit("x" .. i)
      end
      w.n1.host:stop()
      w:settle()
    end
    assert.are.equal(before, world.host.blobs())
  end)
end)

describe("a leader that stops", function()
  it(
    "looks for a successor once per heartbeat, and gives up after an election timeout",
    function()
      local w <close> = with_a_learner { stop_timeout_ms = 10000 }
      local began, steps = w.now, w.n1:counters().steps
      local function turn_at(ms)
        w.now = began + ms * 1000
        w.n1:iterate()
        return w.n1:counters().steps - steps
      end
      w.n1.host:stop()
      assert.same(
        { 1, 1, 1, 2, 2, 3 },
        { turn_at(0), turn_at(1), turn_at(99), turn_at(100), turn_at(199), turn_at(200) }
      )
      turn_at(999)
      assert.equal(0, w.n1.stopped)
      turn_at(1000)
      assert.equal(1, w.n1.stopped)
    end
  )

  it("sets its own timer to end the search for a successor", function()
    local w <close> = with_a_learner { stop_timeout_ms = 10000 }
    w.n1.host:stop()
    local ms = stops_after(w, w.n1, 2000)
    assert.is_true(ms >= 1000 and ms <= 1100, ms .. " ms")
  end)

  it("transfers leadership as soon as a follower becomes eligible", function()
    local w <close> = cluster()
    for _, id in ipairs { "n2", "n3" } do
      w:isolate(id)
    end
    w:advance(999)
    w.n1.host:stop()
    w:advance(1)
    for _, id in ipairs { "n2", "n3" } do
      w:heal(id)
    end
    w:advance(600)
    assert.equal(1, w.n1.stopped)
    assert.is_true(w.n2.host:is_leader() or w.n3.host:is_leader())
  end)

  it(
    "spends half of its time on requests and the transfer, and the rest on its disk",
    function()
      local w <close> = with_a_learner { stop_timeout_ms = 500 }
      w.n1.held = true
      local t = w.n1:submit("x", { timeout_ms = 60000 })
      w.n1:iterate()
      w.n1.host:stop()
      w:advance(249)
      assert.is_nil(w.n1:answer(t))
      assert.is_true(w.n1.host:is_leader())
      w:advance(1)
      assert.is_false(w.n1.host:is_leader())
      w:advance(249)
      assert.equal(0, w.n1.stopped)
      w:advance(1)
      assert.equal(1, w.n1.stopped)
      assert.equal("timeout", w.n1:answer(t))
    end
  )

  it("no longer steps its Raft core while it waits only for the disk", function()
    local w <close> = with_a_learner { stop_timeout_ms = 500 }
    w.n1.held = true
    w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1.host:stop()
    w:advance(250)
    local steps = w.n1:counters().steps
    w:advance(200)
    w.n1:iterate()
    assert.equal(steps, w.n1:counters().steps)
    w.n1:flush()
    w.n1:iterate()
    assert.equal(1, w.n1.stopped)
  end)

  it(
    "reports an unknown outcome for an unfinished transfer that an operator requested",
    function()
      local w <close> = cluster { settings = { stop_timeout_ms = 1000 } }
      w:isolate "n3"
      local t = w.n1:admin("transfer", { id = "n3" })
      w.n1:iterate()
      w.n1.host:stop()
      w:advance(600)
      assert.equal(1, w.n1.stopped)
      assert.equal("timeout", (w.n1:reply_to(t)))
    end
  )

  it("reports the new leader for an operator's transfer that finishes in time", function()
    local w <close> = cluster()
    local t = w.n1:admin("transfer", { id = "n3" })
    w.n1:iterate()
    w.n1.host:stop()
    w:advance(500)
    local code, answer = w.n1:reply_to(t)
    assert.same({ "ok", "n3" }, { code, answer.leader })
    assert.equal(1, w.n1.stopped)
  end)

  it(
    "neither stops cleanly nor hands over after a fatal error in the same iteration",
    function()
      local w <close> = cluster()
      w.n1:submit "exhausts"
      w.n1:iterate()
      w:deliver_all()
      w.n2:persist()
      w.n1:flush()
      w:deliver_all(function(p) return p.from == "n2" end)
      w.n1.host:stop()
      local steps = w.n1:counters().steps
      w.n1.host:iterate()
      assert.equal("internal", w.n1.fatal and w.n1.fatal.code)
      assert.same(
        { 0, 0 },
        { w.n1.stopped, #w:take(function(p) return p.name == "timeout_now" end) }
      )
      -- one step for the durable write, and one for the applied entry
      assert.is_true(w.n1:counters().steps <= steps + 2)
    end
  )
end)

describe("a follower that stops", function()
  it("waits for the replies to its forwarded requests, and for nothing else", function()
    local w <close> = cluster()
    local t = w.n2:submit("x", { timeout_ms = 60000 })
    w.n2:iterate()
    w.n2.host:stop()
    w.n2:iterate()
    assert.equal(0, w.n2.stopped)
    w:settle()
    assert.equal("ok done 1 x", w.n2:answer(t))
    assert.equal(1, w.n2.stopped)
    w.n3.host:stop()
    w.n3:iterate()
    -- n3 has no leadership to transfer and no request to answer, so it stops at once.
    assert.equal(1, w.n3.stopped)
  end)

  it("does not report a clean stop after a fatal error in the same iteration", function()
    local w <close> = cluster()
    w.n1:submit "exhausts"
    w.n1:iterate()
    w:deliver_all(function(p) return p.to == "n2" end)
    w.n2:persist()
    local status = w.n2.host:status()
    w.n2.host:receive(
      w.n1:identity(),
      wire.encode {
        type = "append",
        from = "n1",
        to = "n2",
        term = status.term,
        prev_index = status.last_index,
        prev_term = status.term,
        commit = status.last_index,
        round = 0,
        state_index = 0,
        state_chain = 0,
        entries = {},
      }
    )
    w.n2.host:stop()
    w.n2.host:iterate()
    assert.same({ "internal", 0 }, { w.n2.fatal and w.n2.fatal.code, w.n2.stopped })
  end)
end)

describe("a fatal error", function()
  it("leaves a node that answers no request, is not ready, and does not step Raft", function()
    local w <close> = cluster()
    assert.is_true(w.n1.host:ready())
    w.n1:submit "x"
    w.n1:iterate()
    w.n1.host:persisted(w.n1.writes[1].sequence, "io_error", "it clicks")
    local steps = w.n1:counters().steps
    local t = w.n1:submit "y"
    w.n1.host:iterate()
    w.n1.host:peer_lost "n2"
    assert.same(
      { nil, false, steps },
      { w.n1:answer(t), w.n1.host:ready(), w.n1:counters().steps }
    )
  end)

  it("is raised for a configuration that a newer program wrote", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local newer, count = w.n1.disk.configuration:gsub("version\1", "version\2")
    assert.equal(1, count)
    local entry = {
      type = 1,
      flags = 0,
      term = 1,
      index = 1,
      time_ms = 1,
      seed = 0,
      session = 0,
      sequence = 0,
      payload = newer,
    }
    entry.chain = formats.entry_chain(entry, 0)
    w.n1.host:receive(
      w.n2:identity(),
      wire.encode {
        type = "append",
        from = "n2",
        to = "n1",
        term = 1,
        prev_index = 0,
        prev_term = 0,
        commit = 0,
        round = 0,
        state_index = 0,
        state_chain = 0,
        entries = { entry },
      }
    )
    assert.equal("version", w.n1.fatal and w.n1.fatal.code)
  end)

  it("makes the host ignore every later call", function()
    local w <close> = cluster()
    w.n1:submit "x"
    w.n1:iterate()
    local packet = w:take(function(p) return p.kind == "message" and p.to == "n2" end)[1]
    local sequence, h, n2 = w.n1.writes[1].sequence, w.n1.host, w.n2:identity()
    h:persisted(sequence, "io_error", "it clicks")
    local steps = w.n1:counters().steps
    h:persisted(sequence)
    h:bootstrapped()
    h:log_read(1, {})
    h:timer()
    h:rejected("n2", "wiped", "")
    h:receive(n2, packet.frame)
    h:forwarded(n2, 1, { kind = "command", body = "x" })
    h:forward_reply(n2, 1, "ok", "")
    h:receive_state_note(n2, "\x80")
    h:receive_clock_request(n2)
    h:peer_lost "n2"
    h:cancel(1)
    h:stop()
    h:iterate()
    local ok, code = h:receive_hello(w.n2.host:hello())
    assert.same({ nil, "unavailable" }, { ok, code })
    assert.same(
      { steps, 0, "io_error" },
      { w.n1:counters().steps, w.n1.stopped, w.n1.fatal.code }
    )
    -- The same holds for a node that fails while it starts.
    local v <close> = world.new { nodes = 1 }
    v.n1:start { peers = {} }
    assert.equal("usage", v.n1.fatal.code)
    v.n1.host:start { entries = {}, configuration = "" }
    assert.is_false(v.n1.host:iterate())
  end)

  it("keeps the host from setting its timer again", function()
    local w <close> = cluster()
    w.n1:submit "x"
    w.n1:iterate()
    w.n1.timer = "untouched"
    w.n1.host:persisted(w.n1.writes[1].sequence, "io_error", "it clicks")
    w.n1.host:iterate()
    assert.same({ "io_error", "untouched" }, { w.n1.fatal.code, w.n1.timer })
  end)
end)

describe("a node that stops", function()
  it("does not extend its deadline when it is told to stop again", function()
    local w <close> = world.elected { nodes = 3, settings = { stop_timeout_ms = 1000 } }
    w:isolate "n1"
    w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    for _ = 1, 4 do
      w.n1.host:stop()
      w.n1:iterate()
      w.now = w.now + 250000
    end
    w.n1:iterate()
    assert.equal(1, w.n1.stopped)
    assert.equal(0, w.n1.timer)
  end)

  it("no longer reports a full disk or a completed log read to its Raft core", function()
    local w <close> = cluster { settings = { stop_timeout_ms = 1000 } }
    w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1.host:stop()
    w.now = w.now + 600000
    w.n1:iterate() -- The Raft core is shut down, and a write is pending.
    local steps = w.n1:counters().steps
    assert.equal(0, w.n1.stopped)
    w.n1:reject()
    w.n1.host:log_read(1, {})
    assert.same({ steps, nil }, { w.n1:counters().steps, w.n1.fatal })
  end)

  it("is not the leader once its Raft core is shut down, and is silent when stopped", function()
    local w <close> = cluster { settings = { stop_timeout_ms = 1000 } }
    w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1.host:stop()
    w.now = w.now + 600000
    w.n1:iterate()
    assert.same({ false, 0 }, { w.n1.host:is_leader(), w.n1.stopped })
    w.n1.host:peer_lost "n2"
    w.now = w.now + 600000
    w.n1:iterate()
    assert.equal(1, w.n1.stopped)
    local late = w.n1:submit "late"
    w.n1:iterate()
    assert.is_nil(w.n1:answer(late))
  end)

  it("answers shutting_down to any new request, and to unconfirmed queries", function()
    local w <close> = cluster { settings = { stop_timeout_ms = 1000 } }
    w:isolate "n1"
    local q = w.n1:query("q", { timeout_ms = 60000 })
    w.n1:iterate()
    assert.is_false(w.n1.host:status().stopping)
    w.n1.host:stop()
    assert.is_true(w.n1.host:status().stopping)
    local large = w.n1:submit(("x"):rep(20000000))
    w.n1:iterate()
    assert.equal("shutting_down", w.n1:answer(large))
    assert.is_nil(w.n1:answer(q))
    w.now = w.now + 600000
    w.n1:iterate()
    assert.equal("shutting_down", w.n1:answer(q))
  end)

  it("does not deploy its app to the cluster", function()
    local w <close> = world.new { nodes = 1 }
    w.n1:start()
    for _ = 1, 10 do -- Run until the first entry of its term is durable.
      w.n1.host:iterate()
      w.n1:flush()
      if w.n1.host:status().last_index == 1 then break end
    end
    w.n1.host:stop()
    w.n1.host:iterate()
    assert.equal(1, w.n1.host:applied())
    assert.same({ 0, 1 }, { #w.n1.writes, w.n1.host:status().last_index })
  end)

  it("waits for a pending read of the log", function()
    local w <close> = restarted(20)
    w.n1.host:stop()
    w.n1.host:iterate()
    assert.equal(0, w.n1.stopped)
    w.n1:read_log()
    w.n1.host:iterate()
    assert.equal(1, w.n1.stopped)
  end)

  it("applies no more entries once its Raft core is shut down", function()
    local w <close> = lone { apply_slice_us = 10, settings = { stop_timeout_ms = 1000 } }
    w.n1.on_apply = function() w.now = w.now + 10 end
    for i = 1, 5 do
      w.n1:submit("c" .. i)
    end
    w.n1.host:iterate()
    w.n1:flush()
    w.n1:submit "its write keeps the node from being done"
    w.n1.host:iterate()
    w.n1.host:stop()
    w.now = w.now + 600000
    w.n1.host:iterate()
    local applied = #w.n1.machine.commands
    assert(applied < 5)
    w.n1.host:iterate()
    assert.same({ applied, 0 }, { #w.n1.machine.commands, w.n1.stopped })
  end)
end)

describe("a leader that begins to stop", function()
  it("rejects at once a request that waits for a new server to connect", function()
    local w <close> = world.new { nodes = 1, settings = { stop_timeout_ms = 100 } }
    w.n1:start()
    w:settle()
    local t = w.n1:admin("add", { id = "n5", address = "127.0.0.1:5005" })
    w.n1:iterate()
    assert.is_nil(w.n1:reply_to(t))
    w.n1.host:stop()
    w.n1:iterate()
    assert.equal("shutting_down", (w.n1:reply_to(t)))
  end)
end)

describe("a leader whose stop timeout expires", function()
  it("reports an unknown outcome for a pending leadership transfer", function()
    local w <close> = cluster_with { stop_timeout_ms = 1000 }
    w:isolate "n3"
    local t = w.n1:admin("transfer", { id = "n3" })
    w.n1:iterate()
    w.n1.host:stop()
    w.n1:iterate()
    assert.is_nil(w.n1:reply_to(t))
    w.now = w.now + 500000
    w.n1:iterate()
    assert.equal("timeout", (w.n1:reply_to(t)))
  end)
end)

describe("a node that is freed while requests are waiting", function()
  it("frees the memory of these requests", function()
    collectgarbage()
    local before = world.host.blobs()
    do
      local w <close> = world.new { nodes = 1 }
      -- The node is uninitialized, so it has no leader to forward to.
      w.n1:start { peers = { "127.0.0.1:5001", "127.0.0.1:5002" } }
      for i = 1, 40 do
        w.n1:submit(("x"):rep(i * 300))
      end
      w.n1:iterate()
      assert.equal(40, w.n1.host:status().waiting)
      assert.is_true(world.host.blobs() > before)
    end
    collectgarbage()
    assert.equal(before, world.host.blobs())
  end)
end)
