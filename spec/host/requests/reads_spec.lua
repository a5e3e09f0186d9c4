-- Queries: one round for all queries of a turn, and never an answer older than an acknowledged
-- write.
local world = require "host.world"

local lone = world.lone

local function cluster_with(settings) return world.cluster { settings = settings } end

describe("queries of one turn", function()
  it("share one round", function()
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
    w.n1:turn()
    assert.is_nil(w.n1:answer(t))
    w:settle()
    assert.are.equal("ok answer 0 q", w.n1:answer(t))
  end)

  it("see every command that was acknowledged before", function()
    local w <close> = world.elected()
    for i = 1, 5 do
      assert.is_truthy(w.n1:request("c" .. i):match "^ok")
      local q = w.n2:query "q"
      w:settle()
      assert.are.equal(("ok answer %d q"):format(i), w.n2:answer(q))
    end
  end)

  it("wait until the state has applied what was committed when they were asked", function()
    local w <close> = world.lone { apply_slice_us = 100 }
    w.n1.on_apply = function() w.now = w.now + 30 end
    for i = 1, 10 do
      w.n1:submit("c" .. i)
    end
    w.n1.host:turn()
    w.n1:flush()
    local q = w.n1:query "q"
    assert.is_true(w.n1.host:turn()) -- all ten are committed, and messages leave
    assert.is_nil(w.n1:answer(q))
    assert.is_true(w.n1.host:turn()) -- a slice of four is applied
    assert.are.equal(4, #w.n1.machine.commands)
    assert.is_nil(w.n1:answer(q))
    -- another slice, between two turns for messages
    for _ = 1, 3 do
      assert.is_true(w.n1.host:turn())
    end
    assert.is_nil(w.n1:answer(q))
    w.n1.host:turn()
    assert.are.equal("ok answer 10 q", w.n1:answer(q))
  end)
end)

describe("a leader of old", function()
  it("does not answer a query from its state, however the query got there", function()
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

  it("says that no majority confirmed when the time is over", function()
    local w <close> = world.elected()
    w:isolate "n1"
    local q = w.n1:query("q", { timeout_ms = 100 })
    w:advance(150)
    assert.are.equal("timeout", w.n1:answer(q))
  end)
end)

describe("a stale query", function()
  it("is answered at once, anywhere, from the state as it is", function()
    local w <close> = world.elected()
    assert.is_truthy(w.n1:request "x")
    w:isolate "n3"
    w:advance(5000)
    local before = w.n3:counters()
    local q = w.n3:query("q", { stale = true })
    w.n3:turn()
    assert.is_truthy(w.n3:answer(q):match "^ok answer %d q")
    assert.are.equal(before.read_rounds, w.n3:counters().read_rounds)
    assert.are.equal(before.forwards, w.n3:counters().forwards)
  end)

  it("waits for the app where it is not loaded yet", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local q = w.n2:query("q", { stale = true })
    local late = w.n3:query("q", { stale = true, timeout_ms = 50 })
    w.n2:turn()
    w.n3:turn()
    assert.is_nil(w.n2:answer(q))
    w:elect "n1"
    w:advance(150)
    assert.are.equal("ok answer 0 q", w.n2:answer(q))
    assert.is_truthy(w.n3:answer(late))
  end)
end)

describe("many queries", function()
  it("are run in slices of a turn", function()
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
    w.n1:turn()
    w:deliver_all(function(p) return p.from == "n1" end)
    w.n2:turn()
    w:deliver_all(function(p) return p.from == "n2" end)
    assert.is_true(w.n1.host:turn())
    assert.are.equal(4, ran) -- 120 us
    w:settle()
    assert.are.equal(20, ran)
    for i = 1, 20 do
      assert.is_truthy(w.n1:answer(request_ids[i]):match("q" .. i .. "$"))
    end
  end)
end)

describe("the queries of a turn", function()
  it("end with its time, those of a round as well as those of any state", function()
    local w <close> = lone { apply_slice_us = 10 }
    local asked = 0
    w.n1.on_query = function()
      asked = asked + 1
      w.now = w.now + 10
    end
    for i = 1, 3 do
      w.n1:query("q" .. i, { stale = i < 3 })
    end
    assert.same({ true, 1 }, { w.n1.host:turn(), asked })
  end)

  it("without a limit are all answered in it", function()
    local w <close> = lone()
    local asked = 0
    w.n1.on_query = function()
      asked = asked + 1
      w.now = w.now + 1000000
    end
    for i = 1, 5 do
      w.n1:query("q" .. i, { timeout_ms = 60000 })
    end
    assert.same({ false, 5 }, { w.n1.host:turn(), asked })
  end)
end)

describe("a follower that may answer queries", function()
  local function reader()
    local w = world.new { nodes = 3 }
    w.n2.options.settings = { follower_reads = 1 }
    return w
  end

  it(
    "answers them itself, from a state as new as the leader's, and passes commands on",
    function()
      local w <close> = reader()
      w:bootstrap()
      w:elect "n1"
      w:advance(150)
      local asked = {}
      for _, node in ipairs(w.nodes) do
        node.on_query = function(body) asked[#asked + 1] = node.id .. body end
      end
      assert.equal("ok done 1 x", w.n1:request "x")
      local q = w.n2:query "q" -- n2 has not heard yet that x is committed
      w.n2:turn()
      assert.is_nil(w.n2:answer(q))
      w:advance(150)
      assert.equal("ok answer 1 q", w.n2:answer(q))
      assert.equal("ok done 2 y", w.n2:request "y")
      assert.same({ { "n2q" }, 1 }, { asked, w.n2:counters().forwards })
    end
  )

  it("passes them on where the app does not load here", function()
    local w <close> = reader()
    w.n2.on_load = function() return "it does not load here" end
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    local q = w.n2:query "q"
    w:settle()
    assert.equal("ok answer 0 q", w.n2:answer(q))
    assert.equal(1, w.n2:counters().forwards)
  end)

  it("asks nobody while it knows no leader", function()
    local w <close> = reader()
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

describe("a query that is content with the leader's lease", function()
  it(
    "is answered by it in the same turn, asking nobody; one that wants a majority's "
      .. "confirmation waits for that",
    function()
      local w <close> = cluster_with { leases = 1 }
      local before = w.n1:counters()
      local q, r = w.n1:query("q", { lease = true }), w.n1:query "r"
      w.n1:turn()
      assert.same({ "ok answer 0 q", nil }, { w.n1:answer(q), w.n1:answer(r) })
      local after = w.n1:counters()
      assert.same(
        { 2, 2 },
        { after.reads - before.reads, after.read_rounds - before.read_rounds }
      )
      w:settle()
      assert.equal("ok answer 0 r", w.n1:answer(r))
    end
  )

  it("is one like any other where leases are off", function()
    local w <close> = cluster_with()
    local before = w.n1:counters()
    local q, r = w.n1:query("q", { lease = true }), w.n1:query "r"
    w.n1:turn()
    assert.same({}, w.n1.replies)
    local after = w.n1:counters()
    assert.same(
      { 2, 1 },
      { after.reads - before.reads, after.read_rounds - before.read_rounds }
    )
    w:settle()
    assert.same({ "ok answer 0 q", "ok answer 0 r" }, { w.n1:answer(q), w.n1:answer(r) })
  end)

  it("is so with a follower's leader, too", function()
    local w <close> = cluster_with { leases = 1 }
    local q = w.n2:query("q", { lease = true })
    w.n2:turn()
    w:deliver_all()
    w.n1:turn()
    w:deliver_all(function(p) return p.kind == "forward_reply" end)
    assert.equal("ok answer 0 q", w.n2:answer(q))
  end)
end)

describe("a round of queries", function()
  it("is not answered by another's answer, nor forgotten for it", function()
    local w <close> = cluster_with { leases = 1 }
    local q = w.n1:query "q" -- wants a majority's confirmation
    w.n1:turn()
    local r = w.n1:query("r", { lease = true })
    w.n1:turn()
    assert.same({ nil, "ok answer 0 r" }, { w.n1:answer(q), w.n1:answer(r) })
    local s = w.n1:query "s"
    w.n1:turn()
    assert.is_nil(w.n1:answer(s))
    w:settle()
    assert.same({ "ok answer 0 q", "ok answer 0 s" }, { w.n1:answer(q), w.n1:answer(s) })
  end)

  it("ends well though nobody waits for its answer any more", function()
    local w <close> = cluster_with()
    w.n1.host:cancel(w.n1:query "q")
    local gone = w.n1:query "gone"
    w.n1:turn()
    w.n1.host:cancel(gone)
    w.n1:turn()
    local late = w.n1:query("late", { timeout_ms = 1 })
    w.n1:turn()
    w.now = w.now + 1000
    w.n1:turn()
    assert.equal("timeout", w.n1:answer(late))
    w:settle()
    local r = w.n1:query "r"
    w:settle()
    assert.equal("ok answer 0 r", w.n1:answer(r))
  end)

  it("is over once it is answered: the last of thousands costs what the first did", function()
    local w <close> = world.lone()
    local before = w.n1:counters().read_rounds
    for _ = 1, 3000 do
      -- were they kept, millions would be looked at: the runner of mutants counts that
      local q = w.n1:query "q"
      w.n1.host:turn()
      assert.equal("ok answer 0 q", w.n1:answer(q))
    end
    assert.equal(before + 3000, w.n1:counters().read_rounds)
  end)

  it("is not run on a machine that has failed in the same turn", function()
    for _, body in ipairs { "exhaust in a command", "exhaust in a query" } do
      local w <close> = world.lone()
      local asked = {}
      w.n1.on_query = function(q) asked[#asked + 1] = q end
      local command = body:match "command"
      if command then
        w.n1:submit(body)
        w.n1:turn()
        w.n1:flush()
      end
      local expected = command and {} or { body }
      if not command then w.n1:query(body, { stale = true }) end
      w.n1:query("q", { stale = true })
      w.n1:query "r"
      w.n1.host:turn()
      assert.same({ "internal", expected, {} }, { w.n1.fatal.code, asked, w.n1.replies })
    end
  end)
end)
