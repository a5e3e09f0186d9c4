-- What a node watches: its disk, applying, those it leads; what it says of it; and what it does when its disk does not
-- answer.
local world = require "host.world"

local ELECTION_MS = 1000

local function names(events)
  local list = {}
  for i, event in ipairs(events) do list[i] = event.type end
  return table.concat(list, " ")
end

-- n1's writes wait from now on; a command is on its way.
local function stalled()
  local w = world.cluster()
  w.n1.events = {}
  w.n1.held = true
  local request_id = w.n1:submit("x", { timeout_ms = 60000 })
  w:settle()
  return w, request_id
end

describe("a leader whose disk does not answer", function()
  it("hands leadership over after an election timeout, and what it had proposed is done", function()
    local w <close>, request_id = stalled()
    w:advance(ELECTION_MS - 10)
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1:counters().transfers)
    w:advance(100)
    assert.is_false(w.n1.host:is_leader())
    local leader = w.n2.host:is_leader() and w.n2 or w.n3
    assert.is_true(leader.host:is_leader())
    assert.same({ { reason = "slow_disk" } }, w.n1:told_of "transfer")
    assert.equal(1, w.n1:counters().transfers)
    assert.equal(1, w.n1:logged "warn the disk has not responded for 1%d%d%d ms: transferring leadership")
    assert.equal(1, #leader.machine.commands) -- the entry was sent beside the write that stands
    local other = w.n1:submit("y", { timeout_ms = 60000 }) -- goes to the node that leads
    w:advance(200)
    assert.equal("ok done 2 y", w.n1:answer(other))
    assert.equal("timeout", w.n1:answer(request_id)) -- it cannot see here what became of it, and says so at once
    w.n1.held = nil
    w:advance(200)
    assert.equal(leader.host:applied(), w.n1.host:applied())
  end)

  it("has the next leader do what may be sent again, also what a follower has sent here", function()
    local w <close> = world.cluster()
    w.n1.held = true
    local own = w.n1:submit("x", { kind = "keyed", session = 7, sequence = 1, timeout_ms = 60000 })
    local passed_on = w.n2:submit("y", { kind = "keyed", session = 8, sequence = 1, timeout_ms = 60000 })
    local plain = w.n2:submit("z", { timeout_ms = 60000 })
    w:advance(ELECTION_MS + 500)
    assert.is_false(w.n1.host:is_leader())
    assert.matches("^ok done %d x$", w.n1:answer(own))
    assert.matches("^ok done %d y$", w.n2:answer(passed_on))
    assert.equal("timeout", w.n2:answer(plain))
  end)

  it("leads on while nobody can take it, and tries again", function()
    local w <close> = stalled()
    for _, name in ipairs { "n2", "n3" } do w[name].held = true end
    w:advance(2 * ELECTION_MS) -- who takes over would have to write its vote
    assert.equal(1, w.n1:counters().transfers)
    local leaders = 0
    for _, node in ipairs(w.nodes) do if node.host:is_leader() then leaders = leaders + 1 end end
    assert.is_true(leaders <= 1)
    for _, node in ipairs(w.nodes) do node.held = nil end
    w:advance(5 * ELECTION_MS)
    local request_id = w.n1:submit("z", { timeout_ms = 60000 })
    w:advance(500)
    assert.is_truthy(w.n1:answer(request_id):match "^ok")
  end)

  it("says within slow_disk_ms that the disk is slow, and later that it is quick again: two events", function()
    local w <close> = stalled()
    w:advance(200)
    assert.same({}, w.n1:told_of "slow_disk")
    w:advance(100)
    local slow = w.n1:told_of "slow_disk"
    assert.equal(1, #slow)
    assert.is_true(slow[1].slow)
    assert.equal(1, slow[1].count)
    w:advance(100)
    w.n1.held = nil
    w:advance(9000)
    assert.equal(1, #w.n1:told_of "slow_disk")
    w:advance(3000)
    slow = w.n1:told_of "slow_disk"
    assert.equal(2, #slow)
    assert.is_false(slow[2].slow)
    assert.equal(1, slow[2].count) -- what is told while it waits is not counted twice
    assert.is_true(slow[2].longest_ms >= 400 and slow[2].longest_ms < 600, slow[2].longest_ms)
    assert.equal(1, w.n1:counters().slow_writes)
  end)

  it("does not hand over for a disk with a long queue that moves", function()
    local w <close> = world.cluster()
    for _, node in ipairs(w.nodes) do node.held = true end -- one that is slower than the others is another story
    for i = 1, 30 do
      w.n1:submit("c" .. i, { timeout_ms = 600000 })
      w:settle()
      for _, node in ipairs(i % 3 == 0 and w.nodes or {}) do node:flush(1) end
      w:advance(200)
    end
    assert.is_true(#w.n1.writes > 10, #w.n1.writes) -- the oldest has waited for seconds
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1:counters().transfers)
  end)

  it("does not when it is the only one", function()
    local w <close> = world.lone()
    w.n1.held = true
    w.n1:submit("x", { timeout_ms = 60000 })
    w:advance(5 * ELECTION_MS)
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1:counters().transfers)
  end)
end)

describe("a leader whose writes take long", function()
  -- So many writes of 400 ms each on the nodes named, beside others that take none.
  local function writes(w, count, slow)
    for i = 1, count do
      for _, name in ipairs(slow) do w[name].held = true end
      w.n1:submit("c" .. i, { timeout_ms = 60000 })
      w:advance(400)
      for _, name in ipairs(slow) do w[name].held = nil end
      w:settle()
    end
  end

  it("hands leadership to a voter that is much quicker, and has it back by no preference", function()
    local w <close> = world.cluster()
    w.n1:admin("priority", { id = "n1", priority = 5 })
    w:advance(500)
    writes(w, 3, { "n1" })
    assert.is_true(w.n1.host:is_leader())
    writes(w, 1, { "n1" })
    w:advance(100)
    assert.is_false(w.n1.host:is_leader())
    assert.same({ { reason = "slow_disk" } }, w.n1:told_of "transfer")
    assert.equal(1, w.n1:logged "warn the disk is much slower than that of n[23]: transferring leadership to it")
    local quick = w.n2.host:is_leader() and w.n2 or w.n3
    assert.is_true(quick.host:is_leader())
    local term = quick.host:status().term
    writes(w, 30, { "n1" })
    assert.same({ true, term }, { quick.host:is_leader(), quick.host:status().term }) -- n1 has not led in between
    w:advance(20 * ELECTION_MS)
    writes(w, 1, {}) -- it has become quick
    w:advance(20 * ELECTION_MS)
    assert.is_true(w.n1.host:is_leader())
  end)

  it("leads on where all are as slow, or where it is only now and then", function()
    local w <close> = world.cluster()
    writes(w, 20, { "n1", "n2", "n3" })
    for _ = 1, 10 do
      writes(w, 3, { "n1" })
      writes(w, 1, {})
    end
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1:counters().transfers)
  end)
end)

describe("a server whose disk does not answer", function()
  it("has the leader answer queries that it would answer itself, also those that wait", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    local waits = w.n2:query("q", { timeout_ms = 60000 })
    w:advance(ELECTION_MS - 100)
    assert.is_nil(w.n2:answer(waits))
    w:advance(200)
    local later = w.n2:query("q", { timeout_ms = 60000 })
    w:settle()
    assert.same({ "ok answer 1 q", "ok answer 1 q" }, { w.n2:answer(waits), w.n2:answer(later) })
  end)

  it("does not follow an order to campaign, which would depose the node that leads by the time it does", function()
    local w <close> = world.cluster()
    w.n2.held = true
    w.n1:submit "x"
    w:advance(ELECTION_MS + 200) -- n2 has had a write for so long
    local term = w.n1.term
    local request_id = w.n1:admin("transfer", { id = "n2" })
    w:settle()
    w.n2.held = nil
    w:advance(3 * ELECTION_MS)
    assert.equal("unavailable", w.n1:answer(request_id))
    assert.is_true(w.n1.host:is_leader())
    assert.equal(term, w.n1.term)
  end)
end)

describe("a full disk", function()
  it("is handed over at once, and told when it begins and when it ends", function()
    local w <close> = world.cluster()
    w.n1.events = {}
    local request_id = w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:turn()
    local now_us = w.now
    w.n1:refuse()
    w.n1.held = true
    w.n1:turn()
    w:settle()
    w:advance(50) -- less than a heartbeat
    assert.is_true(w.n2.host:is_leader() or w.n3.host:is_leader())
    assert.is_true(w.now - now_us < 100000)
    assert.same({ {} }, w.n1:told_of "disk_full")
    w.n1.held = nil
    w:advance(2000)
    assert.same({ {} }, w.n1:told_of "disk_recovered")
    assert.is_truthy(w.n1:answer(request_id))
    assert.equal(w.n2.host:applied(), w.n1.host:applied())
  end)
end)

describe("applying", function()
  it("that takes longer than slow_apply_ms is told with the entry", function()
    local w <close> = world.new { nodes = 1, settings = { slow_apply_ms = 50 } }
    w.n1:start { apply_slice_us = 1000 }
    w:settle()
    w.n1.on_apply = function(_, body) w.now = w.now + (body == "slow" and 70000 or 10) end
    w.n1.events = {}
    w.n1:submit "quick"
    w.n1:submit "slow"
    w.n1:submit "quick too"
    w:settle()
    local told = w.n1:told_of "slow_apply"
    assert.equal(1, #told)
    assert.same({ 70, true, 1 }, { told[1].longest_ms, told[1].slow, told[1].count })
    assert.equal("slow", w.n1.machine.commands[2].body)
    assert.equal(w.n1.machine.commands[2].entry.index, told[1].index)
    assert.equal(1, w.n1:counters().slow_applies)
    w:advance(11000)
    assert.is_false(w.n1:told_of "slow_apply" [2].slow)
  end)
end)

describe("a leader", function()
  it("tells of a server that is silent for two election timeouts, and when it is heard again", function()
    local w <close> = world.cluster()
    w.n1.events = {}
    w:isolate "n3"
    w:advance(2 * ELECTION_MS - 100)
    assert.same({}, w.n1:told_of "peer_lost")
    w:advance(500)
    local lost = w.n1:told_of "peer_lost"
    assert.equal(1, #lost)
    assert.equal("n3", lost[1].id)
    assert.is_true(lost[1].silent_ms >= 2 * ELECTION_MS and lost[1].silent_ms < 3 * ELECTION_MS)
    w:heal "n3"
    w:advance(1000)
    local leader = w.n1.host:is_leader() and w.n1
    if leader then assert.equal("n3", w.n1:told_of "peer_regained" [1].id) end
    assert.equal(1, #w.n1:told_of "peer_lost")
  end)

  it("watches again in each term: what it knew of a former one is not silence", function()
    local w <close> = world.cluster()
    w:isolate "n1"
    w:advance(20 * ELECTION_MS)
    w:heal "n1"
    w:advance(3 * ELECTION_MS)
    w.n1.events = {}
    if not w.n1.host:is_leader() then w:elect "n1" end
    w:advance(ELECTION_MS)
    assert.same({}, w.n1:told_of "peer_lost")
  end)
end)

describe("events", function()
  it("tell of roles, terms, leaders, members and readiness, in this order", function()
    local w <close> = world.cluster { nodes = 3 }
    assert.equal("configuration role role term role leader ready", names(w.n1.events))
    assert.same({ leader = "n1", role = "leader", term = 1 }, w.n1:told_of "leader" [1])
    assert.same({ index = 0, learners = {}, voters = { "n1", "n2", "n3" } }, w.n1:told_of "configuration" [1])
    assert.same({ { ready = true } }, w.n1:told_of "ready")
    assert.equal("configuration term leader ready", names(w.n2.events))
    w.n2.host:stop()
    w:settle()
    assert.equal("stopping ready", names { table.unpack(w.n2.events, 5) })
    assert.same({ ready = false }, w.n2.events[6].data)
  end)

  it("tell of snapshots: taken, and installed at one that was away", function()
    local w <close> = world.cluster { settings = { trailing_entries = 0 } }
    w:isolate "n3"
    for i = 1, 20 do w.n1:submit("c" .. i) end
    w:settle()
    w.n1:admin "snapshot"
    w:advance(500)
    local taken = w.n1:told_of "snapshot_taken"
    assert.equal(1, #taken)
    assert.is_true(taken[1].index >= 20 and taken[1].size > 0)
    w.n3.events = {}
    w:heal "n3"
    w:advance(3000)
    assert.equal(taken[1].index, w.n3:told_of "snapshot_installing" [1].index)
    assert.equal(taken[1].index, w.n3:told_of "snapshot_installed" [1].index)
  end)
end)

describe("the status", function()
  it("counts a heartbeat as contact with the leader", function()
    local w <close> = world.cluster()
    w:advance(300)
    assert.is_true(w.n2.host:status().last_contact_ms <= 100)
  end)
end)
