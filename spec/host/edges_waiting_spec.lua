-- What requests and snapshots wait for, and for how long. Single guards (scripts/verify/mutants).
local deaths = require "host.crash_support"
local policy = require "host.policy_support"
local support = require "host.snapshot_support"
local world = require "host.world"

local function forwards(w) return w:take(function(p) return p.kind == "forward" end) end

local function jobs(node, kind)
  local count = 0
  for _, job in ipairs(node.jobs) do count = count + (job.kind == kind and 1 or 0) end
  return count
end

describe("a follower that installs a snapshot", function()
  -- n3 has received the leader's snapshot; its next job installs it.
  local function installing()
    local w = world.new { nodes = 3, settings = support.NEVER }
    w.n3.options.apply_slice_us = 1000
    w:bootstrap():elect "n1"
    support.write(w, 1)
    w:advance(150)
    w:isolate "n3"
    support.write(w, 29, 8000)
    w.n1:admin "snapshot"
    w:settle()
    w:heal "n3"
    w.n3.held = true
    for _ = 1, 20 do
      w:advance(100)
      if jobs(w.n3, "install") > 0 then return w end
      w.n3:work(1)
    end
    error "no snapshot arrives"
  end

  it("neither takes a snapshot nor answers a request for one until the state is complete", function()
    local w <close> = installing()
    local request_id = w.n3:admin "snapshot"
    repeat
      w.n3:turn()
      assert.same({ 0 }, { jobs(w.n3, "begin"), w.n3:answer(request_id) })
      w.n3:work(1)
      local status = w.n3.host:status()
      assert.equal(status.snapshot.restoring and 0 or 30000, status.state_bytes)
    until not status.snapshot.restoring
    w.n3:turn()
    assert.equal("ok", (w.n3:told(request_id)))
  end)

  it("keeps the queries left from an earlier turn until the state is complete", function()
    local w <close> = installing()
    w.n3.on_query = function() w:pass(1) end
    w.n3:query("first", { stale = true })
    local request_id = w.n3:query("second", { stale = true })
    w.n3.host:turn()
    while w.n3:work(1) do w.n3:turn() end
    assert.equal("ok answer 30 second", w.n3:answer(request_id))
  end)
end)

describe("a snapshot", function()
  it("does not begin in the turn in which the machine fails", function()
    local w <close> = support.lone()
    w.n1:submit "exhaust"
    w.n1:turn()
    w.n1:flush()
    w.n1:admin "snapshot"
    w.n1:turn()
    w.n1.host:snapshot_done { kind = "write", token = 1 } -- late reports are ignored
    w.n1.host:policy_decided(1, "")
    assert.same({ "internal", 0 }, { w.n1.fatal.code, jobs(w.n1, "begin") })
  end)

  it("leaves about trailing_bytes of a long log", function()
    local w <close> = support.lone { trailing_bytes = 65536 }
    for _, row in ipairs { { 45, 22000, 3 }, { 120, 1000, 63 } } do
      support.write(w, row[1], row[2])
      w.n1:admin "snapshot"
      w:settle()
      assert.near(row[3], #w.n1.disk.entries - w.n1.disk.base.index, 2)
    end
  end)

  it("has four writes pending at most, and asks for another turn only if it can write", function()
    local w <close> = support.lone()
    support.write(w, 7, 60000)
    local request_id = w.n1:admin "snapshot"
    w.n1.host:turn()
    w.n1.host:cancel(request_id) -- it continues without the request
    for _, row in ipairs { { "write", 4 }, { "finish", 1 } } do
      for _ = 1, 20 do
        local more = w.n1.host:turn()
        assert.equal(jobs(w.n1, row[1]) < row[2], more)
      end
      assert.equal(row[2], jobs(w.n1, row[1]))
      w.n1:work()
    end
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
    deaths.again(w, w.n2, { apply_slice_us = 1000 })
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
    assert.same({ "ok done 1 x", "ok answer 1 q" }, { w.n1:answer(command), w.n1:answer(query) })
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

describe("a new leader that does not know the time yet", function()
  it("starts on queries at once, and on entries when a majority has answered", function()
    local w <close> = world.cluster()
    w.n2.clock_ms = 3600000
    policy.elect_at_once(w, "n2")
    w.n2:query "q"
    local command, request_id = w.n2:submit "x", w.n2:admin("deploy", { bundle = "version 2" })
    w.n2:turn()
    assert.same({ 1, 0 }, { w.n2:counters().read_rounds, w.n2:counters().proposals })
    w:settle()
    assert.same({ "ok done 1 x", "ok" }, { w.n2:answer(command), (w.n2:told(request_id)) })
    assert.near(3600000, w.n2.host:status().clock_off_ms, 1000)
    assert.same({ 1, 0 }, { w.n2:logged "leads in term", w.n3:logged "leads in term" })
  end)
end)

describe("the time of proposals", function()
  it("is measured for commands that succeed, with or without a key", function()
    local w <close> = world.lone()
    for _, row in ipairs {
      { "command", "x", 1 }, { "keyed", ("k"):rep(80), 2 }, { "command", "reject", 2 }, { "query", "q", 2 },
    } do
      w.n1:submit(row[2], { kind = row[1] })
      w:settle()
      assert.equal(row[3], w.n1.host:timings().proposal.count, row[2])
    end
  end)
end)

describe("a halted node", function()
  it("is no longer ready, and refuses the queries that wait for the entry", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    deaths.again(w, w.n3, { deadly = 3, deaths = 2 })
    assert.is_true(w.n3.host:ready())
    w.n3.held = true
    w.n1:submit "x"
    w:settle()
    local request_id = w.n3:query "q"
    w:settle()
    w.n3.held = false
    w:advance(200)
    assert.same({ false, "unavailable" }, { w.n3.host:ready(), w.n3:answer(request_id) })
  end)

  it("refuses a query at once", function()
    local w <close> = world.lone()
    w.n1:submit "exhaust"
    w:settle()
    deaths.die_twice(w)
    local request_id = w.n1:query "q"
    w.n1:turn()
    assert.same({ 0, "unavailable" }, { w.n1:counters().read_rounds, w.n1:answer(request_id) })
  end)
end)
