-- Tests that a full disk makes a node reject writes, and that a failed disk stops the node.
local crashes = require "unit.node.host.crash_support"
local world = require "unit.node.host.world"

local cluster = world.cluster

local function forwards(w)
  return w:take(function(p) return p.kind == "forward" end)
end

describe("a full disk", function()
  it("makes a leader step down and answer commit_unknown, while the others continue", function()
    local w <close> = world.cluster()
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1:reject()
    w.n1:iterate()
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
  end)

  it("is logged once, however many writes fail", function()
    local w <close> = world.cluster()
    w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    w.n1:reject()
    w.n1:iterate()
    w:isolate "n1"
    local rejections = 0
    for _ = 1, 20 do
      if w.n1.timer > 0 then
        w.now = math.max(w.now, w.n1.timer)
        w.n1.timer = 0
        w.n1.host:timer()
        w.n1:iterate()
      end
      if #w.n1.writes > 0 then
        w.n1:reject()
        w.n1:iterate()
        rejections = rejections + 1
      end
    end
    assert.is_true(rejections >= 3, rejections)
    assert.are.equal(1, w.n1:logged "warn .*disk is full")
  end)

  it("also fails the later writes, but a lone voter applies all entries afterwards", function()
    local w <close> = world.lone()
    local first = w.n1:submit("first", { timeout_ms = 60000 })
    w.n1.host:iterate()
    local second = w.n1:submit("second", { timeout_ms = 60000 })
    w.n1.host:iterate()
    assert.are.equal(2, #w.n1.writes)
    w.n1:flush(1)
    w.n1:reject() -- The host has not yet processed the completion of the first write.
    w.n1:iterate()
    w:settle()
    assert.same(
      { "commit_unknown", "commit_unknown" },
      { w.n1:answer(first), w.n1:answer(second) }
    )
    w:advance(5000)
    local done = w.n1.machine.commands -- The lone voter keeps its entries in memory.
    assert.same({ "first", "second" }, { done[1].body, done[2].body })
  end)

  it("is reported to clients at once after an election timeout without a leader", function()
    local w <close> = world.lone()
    local first = w.n1:submit "first"
    w.n1:iterate()
    w.n1:reject()
    w.n1.held = true
    w.n1:iterate()
    local soon = w.n1:submit "soon"
    w:advance(900)
    assert.same({ "commit_unknown", nil }, { w.n1:answer(first), w.n1:answer(soon) })
    w:advance(200)
    assert.equal("disk_full", w.n1:answer(soon))
    for _, kind in ipairs { "command", "query" } do
      local later = w.n1:submit("later", { kind = kind })
      w.n1:iterate()
      assert.equal("disk_full", w.n1:answer(later))
    end
  end)
end)

describe("a follower whose disk is full", function()
  it("forwards requests to its leader, and answers disk_full once it has lost it", function()
    local w <close> = world.cluster()
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w.n2:reject()
    assert.matches("^ok", w.n2:request "y")
    for _, name in ipairs { "n1", "n3" } do
      w:lose("n2", name)
    end
    w:advance(1100) -- n2 may not campaign, so it still names its previous leader.
    assert.equal("n1", w.n2.leader)
    assert.equal("disk_full", w.n2:request("z", { timeout_ms = 60000 }))
  end)
end)

describe("a disk that fails", function()
  it("stops the node at once, and no port is called afterwards", function()
    local w <close> = world.cluster()
    w.n1:submit "x"
    w.n1:iterate()
    w:take()
    w.n1.host:persisted(w.n1.writes[1].sequence, "io_error", "the sync failed")
    assert.are.same({ code = "io_error", text = "the sync failed" }, w.n1.fatal)
    w.n1.writes = {}
    w.n1:submit "y"
    w.n1.host:timer()
    assert.is_false(w.n1.host:iterate())
    w.n1.host:stop()
    w.n1.host:iterate()
    assert.are.same({}, w.n1.writes)
    assert.are.same({}, w:take())
    assert.are.same({}, w.n1.replies)
    assert.are.equal(0, w.n1.stopped)
  end)
end)

describe("writes that complete in the same event loop iteration", function()
  it("are reported to the Raft core in one step", function()
    local w <close> = world.cluster()
    for i = 1, 8 do
      w.n1:submit("c" .. i)
      w.n1.host:iterate()
    end
    w:deliver_all()
    w.n2.host:iterate()
    assert.is_true(#w.n2.writes >= 2, #w.n2.writes)
    local before = w.n2.host:status().counters.steps
    w.n2:flush()
    assert.are.equal(before, w.n2.host:status().counters.steps)
    w.n2.host:iterate()
    assert.are.equal(1, #w:take(function(p) return p.from == "n2" end))
    -- one acknowledgement for all writes
  end)
end)

describe("a full disk", function()
  -- Returns a leader with two pending writes, of which the first has failed with a full disk.
  local function rejected()
    local w = cluster()
    w.n1:submit "x"
    w.n1:iterate()
    w.n1:submit "y"
    w.n1:iterate()
    local first, second = w.n1.writes[1].sequence, w.n1.writes[2].sequence
    w.n1.writes = {}
    w.n1.host:persisted(first, "disk_full")
    return w, second
  end

  it("is not considered recovered because of a late report of a rolled-back write", function()
    local w, second = rejected()
    w.n1.host:persisted(second)
    assert.is_true(w.n1.host:status().disk_full)
    getmetatable(w).__close(w)
  end)

  it("is reported to the Raft core only once", function()
    local w, second = rejected()
    local steps = w.n1:counters().steps
    w.n1.host:persisted(second, "disk_full")
    assert.equal(steps, w.n1:counters().steps)
    getmetatable(w).__close(w)
  end)
end)

describe("a node whose disk does not respond", function()
  it("forwards a waiting query as soon as a write has taken an election timeout", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w:advance(950)
    w.n2:query "q"
    w:advance(49)
    w.n2:iterate()
    assert.equal(0, #forwards(w))
    w:pass(1)
    w.n2:iterate()
    assert.equal(1, #forwards(w))
  end)

  it("answers the queries whose index it has applied, even over many iterations", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    crashes.again(w, w.n2, { apply_slice_us = 1000 })
    w.n2.held, w.n3.held, w.n2.on_query = true, true, function() w:pass(60) end
    w.n1:submit "x"
    w:settle()
    w:advance(950)
    w.n2:query "first"
    local request_id = w.n2:query "second"
    w:settle()
    assert.same(
      { "ok answer 0 second", 0 },
      { w.n2:answer(request_id), w.n2:counters().forwards }
    )
  end)

  it("does not give up its commands and queries while it is the leader", function()
    local w <close> = world.cluster()
    w.n1.held = true
    local command = w.n1:submit "x"
    w:settle()
    local query = w.n1:query "q"
    w:settle()
    w:pass(1000)
    w.n1:iterate()
    w.n1:flush()
    w.n1:iterate()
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
    w.n2:reject()
    return w
  end

  it("forwards a request a heartbeat after it has lost the connection", function()
    local w <close> = full()
    w:lose("n1", "n2")
    w.n2:submit "y"
    w.n2:iterate()
    w:pass(100)
    w.n2:iterate()
    assert.equal(1, #forwards(w))
  end)

  it("waits for the answer to a query that it has forwarded", function()
    local w <close> = full()
    w:pass(950)
    local request_id = w.n2:query "q"
    w.n2:iterate()
    w:pass(50)
    w.n2:iterate()
    w:settle()
    assert.equal("ok answer 1 q", w.n2:answer(request_id))
  end)
end)
