-- A full disk refuses writes, and a failed disk ends the node.
local crashes = require "host.crash_support"
local world = require "host.world"

local cluster = world.cluster

local function forwards(w)
  return w:take(function(p) return p.kind == "forward" end)
end

describe("a full disk", function()
  it(
    "ends a leader's office; the others go on, and who waits is told at once that they may have it",
    function()
      local w <close> = world.cluster()
      local t = w.n1:submit("x", { timeout_ms = 60000 })
      w.n1:turn()
      w.n1:refuse()
      w.n1:turn()
      assert.is_false(w.n1.host:is_leader())
      assert.is_true(w.n1.host:status().disk_full)
      assert.are.equal(1, w.n1:logged "warn .*disk is full")
      assert.is_nil(w.n1.fatal)
      assert.equal("commit_unknown", w.n1:answer(t))
      w.n1.held = true
      w:advance(5000)
      local leader = w.n2.host:is_leader() and w.n2 or w.n3
      assert.is_true(leader.host:is_leader())
      assert.is_truthy(leader:request("y"):match "^ok")
      w.n1.held = nil
      w:advance(2000)
      assert.are.equal(1, w.n1:logged "info the disk has free space again")
      assert.is_false(w.n1.host:status().disk_full)
      assert.are.equal(w.n2.host:applied(), w.n1.host:applied())
    end
  )

  it("is said once, however often the disk refuses", function()
    local w <close> = world.cluster()
    w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:turn()
    w.n1:refuse()
    w.n1:turn()
    w:isolate "n1"
    local refusals = 0
    for _ = 1, 20 do
      if w.n1.timer > 0 then
        w.now = math.max(w.now, w.n1.timer)
        w.n1.timer = 0
        w.n1.host:timer()
        w.n1:turn()
      end
      if #w.n1.writes > 0 then
        w.n1:refuse()
        w.n1:turn()
        refusals = refusals + 1
      end
    end
    assert.is_true(refusals >= 3, refusals)
    assert.are.equal(1, w.n1:logged "warn .*disk is full")
  end)

  it("takes later writes with it, and what was reported before counts", function()
    local w <close> = world.lone()
    local first = w.n1:submit("first", { timeout_ms = 60000 })
    w.n1.host:turn()
    local second = w.n1:submit("second", { timeout_ms = 60000 })
    w.n1.host:turn()
    assert.are.equal(2, #w.n1.writes)
    w.n1:flush(1)
    w.n1:refuse() -- before the turn that would have told of the first
    w.n1:turn()
    w:settle()
    assert.same(
      { "commit_unknown", "commit_unknown" },
      { w.n1:answer(first), w.n1:answer(second) }
    )
    w:advance(5000)
    local done = w.n1.machine.commands -- the lone voter keeps what it has in memory
    assert.same({ "first", "second" }, { done[1].body, done[2].body })
  end)

  it(
    "that leaves nobody to lead is told at once, once that has been so for an election timeout",
    function()
      local w <close> = world.lone()
      local first = w.n1:submit "first"
      w.n1:turn()
      w.n1:refuse()
      w.n1.held = true
      w.n1:turn()
      local soon = w.n1:submit "soon"
      w:advance(900)
      assert.same({ "commit_unknown", nil }, { w.n1:answer(first), w.n1:answer(soon) })
      w:advance(200)
      assert.equal("disk_full", w.n1:answer(soon))
      for _, kind in ipairs { "command", "query" } do
        local later = w.n1:submit("later", { kind = kind })
        w.n1:turn()
        assert.equal("disk_full", w.n1:answer(later))
      end
    end
  )
end)

describe("a follower whose disk is full", function()
  it("passes on what its leader takes, and says what is wrong once it hears none", function()
    local w <close> = world.cluster()
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w.n2:refuse()
    assert.matches("^ok", w.n2:request "y")
    for _, name in ipairs { "n1", "n3" } do
      w:lose("n2", name)
    end
    w:advance(1100) -- it may not campaign, so it goes on naming the leader it had
    assert.equal("n1", w.n2.leader)
    assert.equal("disk_full", w.n2:request("z", { timeout_ms = 60000 }))
  end)
end)

describe("a disk that fails", function()
  it("stops the node at once: nothing is called after that", function()
    local w <close> = world.cluster()
    w.n1:submit "x"
    w.n1:turn()
    w:take()
    w.n1.host:persisted(w.n1.writes[1].sequence, "io_error", "the sync failed")
    assert.are.same({ code = "io_error", text = "the sync failed" }, w.n1.fatal)
    w.n1.writes = {}
    w.n1:submit "y"
    w.n1.host:timer()
    assert.is_false(w.n1.host:turn())
    w.n1.host:stop()
    w.n1.host:turn()
    assert.are.same({}, w.n1.writes)
    assert.are.same({}, w:take())
    assert.are.same({}, w.n1.replies)
    assert.are.equal(0, w.n1.stopped)
  end)
end)

describe("many writes reported in one turn", function()
  it("are told to the core in one step", function()
    local w <close> = world.cluster()
    for i = 1, 8 do
      w.n1:submit("c" .. i)
      w.n1.host:turn()
    end
    w:deliver_all()
    w.n2.host:turn()
    assert.is_true(#w.n2.writes >= 2, #w.n2.writes)
    local before = w.n2.host:status().counters.steps
    w.n2:flush()
    assert.are.equal(before, w.n2.host:status().counters.steps)
    w.n2.host:turn()
    assert.are.equal(1, #w:take(function(p) return p.from == "n2" end))
    -- one acknowledgement for all
  end)
end)

describe("a full disk", function()
  -- A leader with two writes out, the first of which is refused.
  local function refused()
    local w = cluster()
    w.n1:submit "x"
    w.n1:turn()
    w.n1:submit "y"
    w.n1:turn()
    local first, second = w.n1.writes[1].sequence, w.n1.writes[2].sequence
    w.n1.writes = {}
    w.n1.host:persisted(first, "disk_full")
    return w, second
  end

  it("is not thought over by a late report of what was rolled back", function()
    local w, second = refused()
    w.n1.host:persisted(second)
    assert.is_true(w.n1.host:status().disk_full)
    getmetatable(w).__close(w)
  end)

  it("is told to the core once", function()
    local w, second = refused()
    local steps = w.n1:counters().steps
    w.n1.host:persisted(second, "disk_full")
    assert.equal(steps, w.n1:counters().steps)
    getmetatable(w).__close(w)
  end)
end)

describe("a node whose disk does not answer", function()
  it("forwards a query that it cannot answer after exactly an election timeout", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w.n2:query "q"
    w:advance(999)
    w.n2:turn()
    assert.equal(0, #forwards(w))
    w:pass(1)
    w.n2:turn()
    assert.equal(1, #forwards(w))
  end)

  it("answers the queries whose index it has applied, even over many turns", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    crashes.again(w, w.n2, { apply_slice_us = 1000 })
    w.n2.held, w.n2.on_query = true, function() w:pass(1000) end
    w.n2:query "first"
    local request_id = w.n2:query "second"
    w.n2:turn()
    w:deliver_all()
    w.n1:submit "x"
    w:settle()
    assert.equal("ok answer 0 second", w.n2:answer(request_id))
  end)

  it("keeps its commands and queries while it leads", function()
    local w <close> = world.cluster()
    w.n1.held = true
    local command = w.n1:submit "x"
    w:settle()
    local query = w.n1:query "q"
    w:settle()
    w:pass(1000)
    w.n1:turn()
    w.n1:flush()
    w.n1:turn()
    assert.same(
      { "ok done 1 x", "ok answer 1 q" },
      { w.n1:answer(command), w.n1:answer(query) }
    )
  end)
end)

describe("a follower with a full disk", function()
  local function full()
    local w = world.cluster()
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w.n2:refuse()
    return w
  end

  it("forwards a request a heartbeat after it has lost the connection", function()
    local w <close> = full()
    w:lose("n1", "n2")
    w.n2:submit "y"
    w.n2:turn()
    w:pass(100)
    w.n2:turn()
    assert.equal(1, #forwards(w))
  end)

  it("waits for the answer to a query that it has forwarded", function()
    local w <close> = full()
    w:pass(950)
    local request_id = w.n2:query "q"
    w.n2:turn()
    w:pass(50)
    w.n2:turn()
    w:settle()
    assert.equal("ok answer 1 q", w.n2:answer(request_id))
  end)
end)
