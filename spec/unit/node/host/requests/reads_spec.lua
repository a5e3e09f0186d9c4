-- Tests queries. All queries of an event loop iteration share one confirmation round, and no answer
-- is older than an acknowledged write.
local crashes = require "unit.node.host.crash_support"
local world = require "unit.node.host.world"

local lone = world.lone

local function cluster_with(settings) return world.cluster { settings = settings } end

describe("the queries of one event loop iteration", function()
  it("share one confirmation round", function()
    local w <close> = world.elected()
    local before, request_ids = w.n1:counters(), {}
    for i = 1, 64 do
      request_ids[i] = w.n1:query("q" .. i)
    end
    w:settle()
    local after = w.n1:counters()
    assert.are.equal(64, after.reads - before.reads)
    assert.are.equal(1, after.read_rounds - before.read_rounds)
    for i = 1, 64 do
      assert.are.equal("ok answer 0 q" .. i, w.n1:answer(request_ids[i]))
    end
  end)

  it("are not answered before a majority has confirmed the leader", function()
    local w <close> = world.elected()
    local t = w.n1:query "q"
    w.n1:iterate()
    assert.is_nil(w.n1:answer(t))
    w:settle()
    assert.are.equal("ok answer 0 q", w.n1:answer(t))
  end)

  it("see every command that was acknowledged earlier", function()
    local w <close> = world.elected()
    for i = 1, 5 do
      assert.is_truthy(w.n1:request("c" .. i):match "^ok")
      local q = w.n2:query "q"
      w:settle()
      assert.are.equal(("ok answer %d q"):format(i), w.n2:answer(q))
    end
  end)

  it("wait until everything that was committed before them has been applied", function()
    local w <close> = world.lone { apply_slice_us = 100 }
    w.n1.on_apply = function() w.now = w.now + 30 end
    for i = 1, 10 do
      w.n1:submit("c" .. i)
    end
    w.n1.host:iterate()
    w.n1:flush()
    local q = w.n1:query "q"
    assert.is_true(w.n1.host:iterate()) -- All ten are committed, and messages are sent.
    assert.is_nil(w.n1:answer(q))
    assert.is_true(w.n1.host:iterate()) -- A slice of four commands is applied.
    assert.are.equal(4, #w.n1.machine.commands)
    assert.is_nil(w.n1:answer(q))
    -- Another slice follows, between two iterations that handle messages.
    for _ = 1, 3 do
      assert.is_true(w.n1.host:iterate())
    end
    assert.is_nil(w.n1:answer(q))
    w.n1.host:iterate()
    assert.are.equal("ok answer 10 q", w.n1:answer(q))
  end)
end)

describe("a deposed leader", function()
  it("does not answer a query from its outdated state", function()
    local w <close> = world.elected()
    assert.is_truthy(w.n1:request "old")
    w:isolate "n1"
    w:elect "n2"
    assert.is_truthy(w.n2:request("new"):match "^ok")
    local q = w.n1:query("q", { timeout_ms = 60000 })
    w:settle()
    assert.is_nil(w.n1:answer(q))
    w:advance(2500)
    assert.is_nil(w.n1:answer(q))
    w:heal "n1"
    w:advance(3000)
    assert.are.equal("ok answer 2 q", w.n1:answer(q))
  end)

  it("answers a query with a timeout if no majority confirms it in time", function()
    local w <close> = world.elected()
    w:isolate "n1"
    local q = w.n1:query("q", { timeout_ms = 100 })
    w:advance(150)
    assert.are.equal("timeout", w.n1:answer(q))
  end)
end)

describe("a stale query", function()
  it("is answered at once from the local state, even on an isolated node", function()
    local w <close> = world.elected()
    assert.is_truthy(w.n1:request "x")
    w:isolate "n3"
    w:advance(5000)
    local before = w.n3:counters()
    local q = w.n3:query("q", { stale = true })
    w.n3:iterate()
    assert.is_truthy(w.n3:answer(q):match "^ok answer %d q")
    assert.are.equal(before.read_rounds, w.n3:counters().read_rounds)
    assert.are.equal(before.forwards, w.n3:counters().forwards)
  end)

  it("waits until the app is loaded", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local q = w.n2:query("q", { stale = true })
    local late = w.n3:query("q", { stale = true, timeout_ms = 50 })
    w.n2:iterate()
    w.n3:iterate()
    assert.is_nil(w.n2:answer(q))
    w:elect "n1"
    w:advance(150)
    assert.are.equal("ok answer 0 q", w.n2:answer(q))
    assert.is_truthy(w.n3:answer(late))
  end)
end)

describe("many queries", function()
  it("are spread over several event loop iterations by apply_slice_us", function()
    local w <close> = world.elected()
    w:kill "n1"
    w.n1:start { apply_slice_us = 100 }
    w:connect_all()
    w:elect "n1"
    local ran = 0
    w.n1.on_query = function()
      ran = ran + 1
      w.now = w.now + 30
    end
    local request_ids = {}
    for i = 1, 20 do
      request_ids[i] = w.n1:query("q" .. i)
    end
    w.n1:iterate()
    w:deliver_all(function(p) return p.from == "n1" end)
    w.n2:iterate()
    w:deliver_all(function(p) return p.from == "n2" end)
    assert.is_true(w.n1.host:iterate())
    assert.are.equal(4, ran) -- 120 us
    w:settle()
    assert.are.equal(20, ran)
    for i = 1, 20 do
      assert.is_truthy(w.n1:answer(request_ids[i]):match("q" .. i .. "$"))
    end
  end)
end)

describe("the queries of one event loop iteration", function()
  it("stop when its time slice is used up, whether they are stale or confirmed", function()
    local w <close> = lone { apply_slice_us = 10 }
    local asked = 0
    w.n1.on_query = function()
      asked = asked + 1
      w.now = w.now + 10
    end
    for i = 1, 3 do
      w.n1:query("q" .. i, { stale = i < 3 })
    end
    assert.same({ true, 1 }, { w.n1.host:iterate(), asked })
  end)

  it("are all answered in that iteration if there is no time slice", function()
    local w <close> = lone()
    local asked = 0
    w.n1.on_query = function()
      asked = asked + 1
      w.now = w.now + 1000000
    end
    for i = 1, 5 do
      w.n1:query("q" .. i, { timeout_ms = 60000 })
    end
    assert.same({ false, 5 }, { w.n1.host:iterate(), asked })
  end)
end)

describe("a follower", function()
  it("answers queries from an up-to-date local state, and forwards commands", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    local asked = {}
    for _, node in ipairs(w.nodes) do
      node.on_query = function(body) asked[#asked + 1] = node.id .. body end
    end
    assert.equal("ok done 1 x", w.n1:request "x")
    local q = w.n2:query "q" -- n2 does not know yet that x is committed.
    w.n2:iterate()
    assert.is_nil(w.n2:answer(q))
    w:advance(150)
    assert.equal("ok answer 1 q", w.n2:answer(q))
    assert.equal("ok done 2 y", w.n2:request "y")
    assert.same({ { "n2q" }, 1 }, { asked, w.n2:counters().forwards })
  end)

  it("forwards queries if the app does not load on this node", function()
    local w <close> = world.new { nodes = 3 }
    w.n2.on_load = function() return "it does not load here" end
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    local q = w.n2:query "q"
    w:settle()
    assert.equal("ok answer 0 q", w.n2:answer(q))
    assert.equal(1, w.n2:counters().forwards)
  end)

  it("starts no read while it knows no leader", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    w:isolate "n2"
    w:advance(5000)
    assert.equal("", w.n2.leader)
    local before = w.n2:counters()
    local q = w.n2:query("q", { timeout_ms = 60000 })
    w:advance(1000)
    assert.equal(before.reads, w.n2:counters().reads)
    w:heal "n2"
    w:advance(3000)
    assert.equal("ok answer 0 q", w.n2:answer(q))
  end)
end)

describe("a follower that cannot begin a query #extra", function()
  -- Returns a cluster in which n2 has not stored the last command.
  local function lagging()
    local w = world.cluster()
    w.n2.held = true
    assert.equal("ok done 1 x", w.n1:request "x")
    return w
  end

  -- Asks n2, and returns the milliseconds until its answer, and whether it has forwarded the query.
  local function ask(w, options)
    local began, forwards = w.now, w.n2:counters().forwards
    local q = w.n2:query("q", options)
    w:settle()
    while not w.n2:answer(q) do
      w:advance(10)
    end
    assert.equal("ok answer 1 q", w.n2:answer(q))
    return { (w.now - began) // 1000, w.n2:counters().forwards > forwards }
  end

  it("forwards it after a heartbeat, and later ones at once for an election timeout", function()
    local w <close> = lagging()
    assert.same({ 100, true }, ask(w))
    assert.same({ 0, true }, ask(w))
    w.n2.held = false
    w:advance(990)
    assert.same({ 0, true }, ask(w))
    w:advance(10)
    assert.same({ 0, false }, ask(w))
  end)

  it("does not count the time that the leader's read index takes to arrive", function()
    for _, lags in ipairs { false, true } do
      local w <close> = lagging()
      w.n2.held = lags
      local q = w.n2:query "q"
      w.n2:iterate()
      w:isolate "n2"
      w:advance(290)
      w:heal "n2"
      w:advance(10) -- The request is repeated, and answered.
      w:advance(90)
      assert.same({ not lags, 0 }, { w.n2:answer(q) ~= nil, w.n2:counters().forwards })
      w:advance(10)
      assert.same(
        { "ok answer 1 q", lags and 1 or 0 },
        { w.n2:answer(q), w.n2:counters().forwards }
      )
    end
  end)

  it("forwards it after half of a short timeout, which affects no other query", function()
    local w <close> = lagging()
    assert.same({ 20, true }, ask(w, { timeout_ms = 40 }))
    w.n2.held = false
    assert.same({ 0, false }, ask(w))
  end)

  it("forwards it once a long query has run for 10 ms, but keeps the long query", function()
    local w <close> = world.cluster()
    assert.equal("ok done 1 x", w.n1:request "x")
    local long = w.n2:query "long"
    w:settle()
    assert.same({ 10, true }, ask(w))
    assert.same({ 0, true }, ask(w))
    w.n2.host:background_done()
    w:settle()
    assert.same({ "ok answer 1 long", 2 }, { w.n2:answer(long), w.n2:counters().forwards })
  end)

  it("forwards it if it is queued for the background behind another query", function()
    local w <close> = world.cluster()
    local first, second = w.n2:query "long", w.n2:query "long"
    w:settle()
    w:advance(100)
    assert.equal(1, w.n2:counters().forwards)
    w.n1.host:background_done()
    w:settle()
    assert.same({ nil, "ok answer 0 long" }, { w.n2:answer(first), (w.n2:answer(second)) })
    w.n2.host:background_done()
    w:settle()
    assert.equal("ok answer 0 long", w.n2:answer(first))
  end)

  it("forwards only the excess if it has too many queries", function()
    local w <close> = world.cluster()
    crashes.again(w, w.n2, { apply_slice_us = 1000 })
    assert.equal("ok done 1 x", w.n1:request "x")
    w.n2.on_query = function() w:pass(60) end
    for _ = 1, 3 do
      w.n2:query "q"
    end
    w:settle()
    assert.equal(1, w.n2:counters().forwards)
    assert.same({ 60, false }, ask(w))
  end)

  it("never answers from its own state while it is cut off", function()
    local w <close> = world.cluster()
    w:isolate "n2"
    assert.equal("ok done 1 x", w.n1:request "x")
    local q = w.n2:query("q", { timeout_ms = 60000 })
    w:advance(3000)
    assert.is_nil(w.n2:answer(q))
    w:heal "n2"
    w:advance(3000)
    assert.equal("ok answer 1 q", w.n2:answer(q))
  end)
end)

describe("a query that accepts the leader's lease", function()
  it("does not wait for a heartbeat on a follower after a command #extra", function()
    local w <close> = cluster_with { lease_reads = 1, follower_reads = 1 }
    assert.equal("ok done 1 x", w.n1:request "x")
    local q = w.n2:query("q", { lease = true })
    w:settle()
    assert.same({ "ok answer 1 q", 0 }, { w.n2:answer(q), w.n2:counters().forwards })
  end)

  it("is answered at once, while an ordinary query waits for a majority", function()
    local w <close> = cluster_with { lease_reads = 1 }
    local before = w.n1:counters()
    local q, r = w.n1:query("q", { lease = true }), w.n1:query "r"
    w.n1:iterate()
    assert.same({ "ok answer 0 q", nil }, { w.n1:answer(q), w.n1:answer(r) })
    local after = w.n1:counters()
    assert.same(
      { 2, 2 },
      { after.reads - before.reads, after.read_rounds - before.read_rounds }
    )
    w:settle()
    assert.equal("ok answer 0 r", w.n1:answer(r))
  end)

  it("is confirmed like any other query if leases are off", function()
    local w <close> = cluster_with()
    local before = w.n1:counters()
    local q, r = w.n1:query("q", { lease = true }), w.n1:query "r"
    w.n1:iterate()
    assert.same({}, w.n1.replies)
    local after = w.n1:counters()
    assert.same(
      { 2, 1 },
      { after.reads - before.reads, after.read_rounds - before.read_rounds }
    )
    w:settle()
    assert.same({ "ok answer 0 q", "ok answer 0 r" }, { w.n1:answer(q), w.n1:answer(r) })
  end)

  it("is answered without a confirmation round when a follower forwards it", function()
    local w <close> = cluster_with { lease_reads = 1, follower_reads = 0 }
    local q = w.n2:query("q", { lease = true })
    w.n2:iterate()
    w:deliver_all()
    w.n1:iterate()
    w:deliver_all(function(p) return p.kind == "forward_reply" end)
    assert.equal("ok answer 0 q", w.n2:answer(q))
  end)
end)

describe("a confirmation round", function()
  it("is neither completed nor lost when a lease query is answered", function()
    local w <close> = cluster_with { lease_reads = 1 }
    local q = w.n1:query "q" -- This query needs a majority's confirmation.
    w.n1:iterate()
    local r = w.n1:query("r", { lease = true })
    w.n1:iterate()
    assert.same({ nil, "ok answer 0 r" }, { w.n1:answer(q), w.n1:answer(r) })
    local s = w.n1:query "s"
    w.n1:iterate()
    assert.is_nil(w.n1:answer(s))
    w:settle()
    assert.same({ "ok answer 0 q", "ok answer 0 s" }, { w.n1:answer(q), w.n1:answer(s) })
  end)

  it("ends cleanly if its queries were cancelled or have timed out", function()
    local w <close> = cluster_with()
    w.n1.host:cancel(w.n1:query "q")
    local gone = w.n1:query "gone"
    w.n1:iterate()
    w.n1.host:cancel(gone)
    w.n1:iterate()
    local late = w.n1:query("late", { timeout_ms = 1 })
    w.n1:iterate()
    w.now = w.now + 1000
    w.n1:iterate()
    assert.equal("timeout", w.n1:answer(late))
    w:settle()
    local r = w.n1:query "r"
    w:settle()
    assert.equal("ok answer 0 r", w.n1:answer(r))
  end)

  it("is freed once it is answered, so thousands of rounds do not slow the node", function()
    local w <close> = world.lone()
    local before = w.n1:counters().read_rounds
    for _ = 1, 3000 do
      -- If finished rounds were kept, millions would be scanned, which the mutant runner detects.
      local q = w.n1:query "q"
      w.n1.host:iterate()
      assert.equal("ok answer 0 q", w.n1:answer(q))
    end
    assert.equal(before + 3000, w.n1:counters().read_rounds)
  end)

  it("runs no query on a state machine that has failed in the same iteration", function()
    for _, body in ipairs { "exhaust in a command", "exhaust in a query" } do
      local w <close> = world.lone()
      local asked = {}
      w.n1.on_query = function(q) asked[#asked + 1] = q end
      local command = body:match "command"
      if command then
        w.n1:submit(body)
        w.n1:iterate()
        w.n1:flush()
      end
      local expected = command and {} or { body }
      if not command then w.n1:query(body, { stale = true }) end
      w.n1:query("q", { stale = true })
      w.n1:query "r"
      w.n1.host:iterate()
      assert.same({ "internal", expected, {} }, { w.n1.fatal.code, asked, w.n1.replies })
    end
  end)
end)
