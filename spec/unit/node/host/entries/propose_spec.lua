-- Tests commands on a leader: one batch per event loop iteration, rejections under overload, and
-- outcomes that are never reported wrongly.
local world = require "unit.node.host.world"

local cluster, lone = world.cluster, world.lone

local function single(options)
  options = options or {}
  options.nodes = 1
  local w = world.new(options)
  w.n1:start()
  w:settle()
  assert(w.n1.host:is_leader())
  return w
end

describe("the commands of one event loop iteration", function()
  it("become one proposal, one write and one append for each follower", function()
    local w <close> = world.elected()
    w.n1:warm_up(64)
    w:advance(50)
    local before, request_ids = w.n1:counters(), {}
    for i = 1, 64 do
      request_ids[i] = w.n1:submit("c" .. i)
    end
    assert.are.equal(64, #w.n1.replies) -- only those of the warm-up
    w.n1.host:iterate()
    local after = w.n1:counters()
    assert.are.equal(64, after.proposals - before.proposals)
    assert.are.equal(1, after.propose_steps - before.propose_steps)
    assert.are.equal(2, after.append_messages - before.append_messages)
    assert.are.equal(1, #w.n1.writes)
    w:settle()
    for i = 1, 64 do
      assert.are.equal(("ok done %d c%d"):format(64 + i, i), w.n1:answer(request_ids[i]))
    end
  end)

  it("are answered with the state machine's reply, including a rejection", function()
    local w <close> = single()
    local t = w.n1:submit "reject me"
    w:settle()
    assert.are.same({ code = "rejected", body = "rejected reject me" }, w.n1.replies[t])
  end)

  it("are stamped with the replicated time and with a seed", function()
    local w <close> = single()
    for _, command in ipairs { "a", "b", "c" } do
      w.n1:submit(command)
      w:settle()
      w:pass(7)
    end
    local c = w.n1.machine.commands
    assert.are.equal(w:time() - 21, c[1].entry.time_ms)
    assert.are.equal(c[1].entry.time_ms + 7, c[2].entry.time_ms)
    assert.are.equal(c[1].entry.time_ms + 14, c[3].entry.time_ms)
    assert.are_not.equal(c[1].entry.seed, c[2].entry.seed)
    assert.are_not.equal(c[2].entry.seed, c[3].entry.seed)
    assert.are.equal(c[3].entry.time_ms, w.n1.host:status().time_ms)
  end)

  it("carry their session and sequence to the state machine", function()
    local w <close> = single()
    local opened = w.n1:submit("\x91\xA4open", { kind = "session" })
    w:settle()
    local session = select(2, w.n1:reply_to(opened)).session
    w.n1:submit("a", { session = session, sequence = 9 })
    w:settle()
    local entry = w.n1.machine.commands[1].entry
    assert.are.same({ session, 9 }, { entry.session, entry.sequence })
  end)

  it("reach the state machine unchanged, whatever their size", function()
    local w <close> = single()
    local request_ids, sizes =
      {}, { 0, 1, 100, 4096, 4097, 16384, 16385, 200000, 3, 4000, 4000, 4000, 4000, 4000 }
    for i, size in ipairs(sizes) do
      request_ids[i] = w.n1:submit(string.char(64 + i):rep(size))
    end
    w:settle()
    for i, size in ipairs(sizes) do
      assert.are.equal(
        ("ok done %d %s"):format(i, string.char(64 + i):rep(size)),
        w.n1:answer(request_ids[i])
      )
    end
  end)
end)

describe("a command", function()
  it("above uncommitted_bytes_max waits, in order, as long as commits free space", function()
    local w <close> = world.elected { settings = { uncommitted_bytes_max = 4096 } }
    local request_ids, commands = {}, {}
    for i = 1, 20 do
      commands[i] = ("%03d"):format(i):rep(1000) -- Only one fits at a time.
      request_ids[i] = w.n1:submit(commands[i])
    end
    w:settle()
    for i = 1, 20 do
      assert.are.equal(("ok done %d %s"):format(i, commands[i]), w.n1:answer(request_ids[i]))
    end
  end)

  it("above uncommitted_bytes_max is rejected at its deadline", function()
    local w <close> = world.elected { settings = { uncommitted_bytes_max = 4096 } }
    w:isolate "n2"
    w:isolate "n3"
    w.n1:submit(("x"):rep(3000))
    local hurried = w.n1:submit(("x"):rep(3000), { timeout_ms = 50 })
    w:advance(49)
    assert.is_nil(w.n1:answer(hurried))
    w:advance(1)
    assert.are.equal("overloaded", w.n1:answer(hurried))
  end)

  it("above uncommitted_bytes_max is rejected as not applied if nothing commits", function()
    local w <close> = world.elected { settings = { uncommitted_bytes_max = 4096 } }
    w:isolate "n2"
    w:isolate "n3"
    local request_ids = {}
    -- 1,000 bytes each with the header
    for i = 1, 10 do
      request_ids[i] = w.n1:submit(("x"):rep(928))
    end
    w:advance(499)
    assert.is_nil(w.n1:answer(request_ids[5]))
    w:advance(101)
    for i = 1, 4 do
      assert.is_nil(w.n1:answer(request_ids[i]))
    end
    for i = 5, 10 do
      assert.are.equal("overloaded", w.n1:answer(request_ids[i]))
    end
    local late = w.n1:submit(("x"):rep(928))
    w.n1:iterate()
    assert.are.equal("overloaded", w.n1:answer(late))
    w:heal "n2"
    w:heal "n3"
    w:advance(500)
    for i = 1, 4 do
      assert.is_truthy(w.n1:answer(request_ids[i]):match "^ok")
    end
    assert.are.equal(4, #w.n1.machine.commands)
    assert.is_truthy(w.n1:request(("x"):rep(928)):match "^ok")
  end)

  it("that is larger than uncommitted_bytes_max is proposed on its own", function()
    local w <close> = single { settings = { uncommitted_bytes_max = 4096 } }
    local t = w.n1:submit(("x"):rep(10000))
    local u = w.n1:submit "small"
    w.n1:iterate()
    assert.are.equal(10072, w.n1.host:status().uncommitted_bytes)
    w:settle()
    assert.is_truthy(w.n1:answer(t):match "^ok")
    assert.is_truthy(w.n1:answer(u):match "^ok")
  end)

  it("or a query that is larger than entry_bytes_max is rejected as too large", function()
    local w <close> = single { settings = { entry_bytes_max = 1024 } }
    local t, q, fits =
      w.n1:submit(("x"):rep(1025)), w.n1:query(("x"):rep(1025)), w.n1:submit(("x"):rep(1024))
    w:settle()
    assert.are.equal("too_large", w.n1:answer(t))
    assert.are.equal("too_large", w.n1:answer(q))
    assert.is_truthy(w.n1:answer(fits):match "^ok")
  end)

  it("is rejected if waiting_requests_max requests are already waiting", function()
    local w <close> = world.elected { settings = { waiting_requests_max = 3 } }
    w:isolate "n1"
    local request_ids = {}
    for i = 1, 5 do
      request_ids[i] = w.n1:submit "x"
    end
    w.n1:iterate()
    for i = 1, 3 do
      assert.is_nil(w.n1:answer(request_ids[i]))
    end
    for i = 4, 5 do
      assert.are.equal("overloaded", w.n1:answer(request_ids[i]))
    end
    assert.are.equal(3, w.n1.host:status().waiting)
    w:heal "n1"
    w:advance(300)
    for i = 1, 3 do
      assert.is_truthy(w.n1:answer(request_ids[i]):match "^ok")
    end
    assert.are.equal(0, w.n1.host:status().waiting)
  end)

  it(
    "is rejected if waiting requests fill client_memory_max, until they are answered",
    function()
      local w <close> = single { settings = { client_memory_max = 65536 } }
      local request_ids = {}
      for i = 1, 3 do
        request_ids[i] = w.n1:submit(("x"):rep(30000))
      end
      w.n1.host:iterate()
      assert.are.equal("overloaded", w.n1:answer(request_ids[3]))
      assert.are.equal(60000, w.n1.host:status().waiting_bytes)
      w:settle()
      assert.are.equal(0, w.n1.host:status().waiting_bytes)
      assert.is_truthy(w.n1:request(("x"):rep(60000)):match "^ok")
    end
  )
end)

describe("a command in the log", function()
  it("times out without a majority, and is not answered again when it commits later", function()
    local w <close> = world.elected()
    w:isolate "n1"
    local t = w.n1:submit("x", { timeout_ms = 300 })
    w:advance(299)
    assert.is_nil(w.n1:answer(t))
    w:advance(2)
    assert.are.equal("timeout", w.n1:answer(t))
    w:heal "n1"
    w:advance(500)
    -- The world asserts that each request is answered at most once.
    assert.are.equal("x", w.n1.machine.commands[1].body)
  end)

  it("has request_timeout_ms as its timeout unless the client gives one", function()
    local w <close> = world.elected { settings = { request_timeout_ms = 400 } }
    w:isolate "n1"
    local t, u = w.n1:submit "x", w.n1:submit("y", { timeout_ms = 100 })
    w:advance(150)
    assert.are.same({ nil, "timeout" }, { w.n1:answer(t), w.n1:answer(u) })
    w:advance(300)
    assert.are.equal("timeout", w.n1:answer(t))
  end)

  it("goes to the new leader only once another leader's entry has replaced it", function()
    local w <close> = world.elected()
    local last = w.n1.host:status().last_index
    w:isolate "n1"
    local t = w.n1:submit("lost", { timeout_ms = 60000 })
    w:settle()
    assert.are.equal(last + 1, w.n1.host:status().last_index)
    w:elect "n2" -- The no-op entry of n2 has the same index.
    assert.are.equal(last + 1, w.n2.host:status().commit_index)
    assert.is_nil(w.n1:answer(t))
    w:heal "n1"
    w:advance(150)
    assert.are.equal("n2", w.n1.leader)
    assert.are.equal("ok done 1 lost", w.n1:answer(t))
    for _, node in ipairs(w.nodes) do
      assert.are.equal(1, #node.machine.commands)
    end
  end)

  it("gets its reply if the next leader commits it", function()
    local w <close> = world.elected()
    local t = w.n1:submit("kept", { timeout_ms = 60000 })
    w.n1:iterate()
    local appends = w:take() -- These are on their way to n2 and n3.
    w:isolate "n1"
    for _, p in ipairs(appends) do
      if p.to == "n2" then
        w.cut.n1 = nil
        w:deliver(p)
        w.cut.n1 = true
      end
    end
    w.n2:iterate()
    w.n2:flush()
    w:elect "n2" -- n2 has the entry in its log.
    assert.are.equal("kept", w.n2.machine.commands[1].body)
    assert.is_nil(w.n1:answer(t))
    w:heal "n1"
    w:advance(300)
    assert.are.equal("n2", w.n1.leader)
    assert.are.equal("ok done 1 kept", w.n1:answer(t))
  end)

  it("is matched by index and term, so it never gets another entry's reply", function()
    local w <close> = world.elected()
    w:isolate "n1"
    local old = w.n1:submit("old", { timeout_ms = 60000 })
    w:settle()
    w:elect "n2"
    assert.is_truthy(w.n2:request("other"):match "^ok")
    -- n1 learns of n2's term. It can be elected again only after it has received n2's entries.
    w:heal "n1"
    w:advance(300)
    assert.are.equal("ok done 2 old", w.n1:answer(old))
    w:elect "n1"
    assert.are.equal("ok done 3 new", w.n1:request "new")
  end)

  it("that is cancelled gets no reply, but is still applied", function()
    local w <close> = world.elected()
    local t = w.n1:submit "x"
    w.n1:iterate()
    w.n1.host:cancel(t)
    w:settle()
    assert.is_nil(w.n1.replies[t])
    assert.are.equal("x", w.n1.machine.commands[1].body)
    assert.are.equal(0, w.n1.host:status().waiting)
  end)

  it("is never proposed if it is cancelled within the same event loop iteration", function()
    local w <close> = single()
    local t, rejected = w.n1:submit "x", w.n1:submit(("x"):rep(3000000))
    w.n1.host:cancel(t)
    w.n1.host:cancel(rejected)
    w.n1.host:cancel(12345678) -- an unknown request
    w:settle()
    assert.are.same({}, w.n1.replies)
    assert.are.equal(0, #w.n1.machine.commands)
  end)
end)

describe("a command", function()
  it("is applied normally even if it has the `stale` option", function()
    local w <close> = lone()
    assert.same(
      { "ok done 1 x", 1 },
      { w.n1:request("x", { stale = true }), #w.n1.machine.commands }
    )
  end)

  it("that is rejected gets a message that explains why", function()
    local w <close> = cluster()
    local t = w.n1:submit(("x"):rep(20000000))
    w.n1:iterate()
    assert.truthy(w.n1.replies[t].body:find("message", 1, true))
    assert.truthy(#w.n1.replies[t].body > 40, w.n1.replies[t].body)
  end)
end)
