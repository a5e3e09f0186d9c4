-- Tests how a node monitors its disk and the time that it takes to apply entries. A leader with a
-- stalled or slow disk transfers leadership.
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local ELECTION_MS = 1000
local done = members.done

local function names(events)
  local list = {}
  for i, event in ipairs(events) do
    list[i] = event.type
  end
  return table.concat(list, " ")
end

-- Returns a cluster in which n1's disk has stalled while writing a command, and the command's id.
local function stalled()
  local w = world.cluster()
  w.n1.events = {}
  w.n1.held = true
  local request_id = w.n1:submit("x", { timeout_ms = 60000 })
  w:settle()
  return w, request_id
end

-- Returns a single node with very long Raft timeouts, so that its timer is set only by the monitor.
local function quiet()
  local w = world.new {
    nodes = 1,
    settings = {
      election_timeout_ms = 600000,
      heartbeat_ms = 60000,
      slow_disk_ms = 250,
      slow_apply_ms = 100,
    },
  }
  w.n1:start { apply_slice_us = 1000 }
  w:settle()
  w.n1.events = {}
  -- The number in a command is the time that it takes, in microseconds.
  w.n1.on_apply = function(_, body) w.now = w.now + (tonumber(body:match "%d+") or 0) end
  return w
end

-- Completes a write after `us` microseconds, with no event loop iteration in between.
local function write(w, us)
  w.n1:submit "x"
  w.n1.host:iterate()
  w.now = w.now + us
  w.n1:flush()
  w.n1:iterate()
end

local function apply(w, us)
  w.n1:submit("takes " .. us)
  w:settle()
  return (w.n1.host:applied())
end

-- Stalls n1's disk with a write pending, and returns the current time.
local function stand(w)
  w.n1.events = {}
  w.n1.held = true
  w.n1:submit("x", { timeout_ms = 600000 })
  w:settle()
  return w.now
end

-- Returns a cluster in which n1 is the only voter and n2 is a learner, so n1 has no successor.
local function with_a_learner(settings)
  local w = world.cluster { nodes = 2, settings = settings }
  w.n1:admin("demote", { id = "n2", force = true })
  w:advance(500)
  assert.equal("learner", w.n1.host:members()[2].role)
  return w
end

local function admin(w, action, arguments) return done(w, w.n1, w.n1:admin(action, arguments)) end

describe("a leader whose disk lags", function()
  it("transfers leadership after an election timeout, and its proposal is applied", function()
    local w <close>, request_id = stalled()
    w:advance(ELECTION_MS - 10)
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1:counters().transfers)
    w:advance(100)
    assert.is_false(w.n1.host:is_leader())
    local leader = w.n2.host:is_leader() and w.n2 or w.n3
    assert.is_true(leader.host:is_leader())
    assert.same({ { reason = "disk_stalled" } }, w.n1:events_of "transfer")
    assert.equal(1, w.n1:counters().transfers)
    assert.equal(
      1,
      w.n1:logged "warn is not fit to lead %(disk_stalled%): transferring leadership to n[23]"
    )
    assert.equal(1, #leader.machine.commands) -- The entry was sent in parallel with the write.
    local other = w.n1:submit("y", { timeout_ms = 60000 }) -- This is forwarded to the new leader.
    w:advance(200)
    assert.equal("ok done 2 y", w.n1:answer(other))
    -- n1 cannot learn the outcome of its own proposal, and says so at once.
    assert.equal("timeout", w.n1:answer(request_id))
    w.n1.held = nil
    w:advance(200)
    assert.equal(leader.host:applied(), w.n1.host:applied())
  end)

  it("has its keyed commands, local and forwarded, retried at the next leader", function()
    local w <close> = world.cluster()
    w.n1.held = true
    local own =
      w.n1:submit("x", { kind = "keyed", session = 7, sequence = 1, timeout_ms = 60000 })
    local passed_on =
      w.n2:submit("y", { kind = "keyed", session = 8, sequence = 1, timeout_ms = 60000 })
    local plain = w.n2:submit("z", { timeout_ms = 60000 })
    w:advance(ELECTION_MS + 500)
    assert.is_false(w.n1.host:is_leader())
    assert.matches("^ok done %d x$", w.n1:answer(own))
    assert.matches("^ok done %d y$", w.n2:answer(passed_on))
    assert.matches("^ok done %d z$", w.n2:answer(plain))
    assert.equal(3, #w.n3.machine.commands)
  end)

  it("starts one transfer if all disks stall, and the cluster recovers later", function()
    local w <close> = stalled()
    for _, name in ipairs { "n2", "n3" } do
      w[name].held = true
    end
    w:advance(2 * ELECTION_MS) -- A successor would have to write its vote first.
    assert.equal(1, w.n1:counters().transfers)
    local leaders = 0
    for _, node in ipairs(w.nodes) do
      if node.host:is_leader() then leaders = leaders + 1 end
    end
    assert.is_true(leaders <= 1)
    for _, node in ipairs(w.nodes) do
      node.held = nil
    end
    w:advance(5 * ELECTION_MS)
    local request_id = w.n1:submit("z", { timeout_ms = 60000 })
    w:advance(500)
    assert.is_truthy(w.n1:answer(request_id):match "^ok")
  end)

  it("emits one event within slow_disk_ms, and one when the disk is fast again", function()
    local w <close> = stalled()
    w:advance(200)
    assert.same({}, w.n1:events_of "slow_disk")
    w:advance(100)
    local slow = w.n1:events_of "slow_disk"
    assert.equal(1, #slow)
    assert.is_true(slow[1].slow)
    assert.equal(1, slow[1].count)
    w:advance(100)
    w.n1.held = nil
    w:advance(9000)
    assert.equal(1, #w.n1:events_of "slow_disk")
    w:advance(3000)
    slow = w.n1:events_of "slow_disk"
    assert.equal(2, #slow)
    assert.is_false(slow[2].slow)
    -- A write that was reported while pending is not counted again.
    assert.equal(1, slow[2].count)
    assert.is_true(slow[2].longest_ms >= 400 and slow[2].longest_ms < 600, slow[2].longest_ms)
    assert.equal(1, w.n1:counters().slow_writes)
  end)

  it("keeps leadership as long as its long queue of writes makes progress", function()
    local w <close> = world.cluster()
    -- All disks are equally slow. Disks of different speeds are tested below.
    for _, node in ipairs(w.nodes) do
      node.held = true
    end
    for i = 1, 30 do
      w.n1:submit("c" .. i, { timeout_ms = 600000 })
      w:settle()
      for _, node in ipairs(i % 3 == 0 and w.nodes or {}) do
        node:flush(1)
      end
      w:advance(200)
    end
    assert.is_true(#w.n1.writes > 10, #w.n1.writes) -- The oldest write has waited for seconds.
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1:counters().transfers)
  end)

  it("reports neither a stall nor lagging followers if all disks are steadily slow", function()
    local w <close> = world.cluster()
    w.n1.held, w.n2.held, w.n3.held = true, true, true
    for i = 1, 6 do
      w.n1:submit "x"
      w:advance(1400)
      local status = w.n1.host:status()
      assert.same({ i == 1, true }, { status.disk_stalled, status.peers[1].caught_up })
      for _, node in ipairs(w.nodes) do
        node:flush()
      end
    end
    assert.equal(0, w.n1:counters().transfers)
  end)

  it("stays the leader if it is the only node", function()
    local w <close> = world.lone()
    w.n1.held = true
    w.n1:submit("x", { timeout_ms = 60000 })
    w:advance(5 * ELECTION_MS)
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, w.n1:counters().transfers)
  end)
end)

describe("a leader whose writes are slow", function()
  -- Submits `count` commands, whose writes take 400 ms on the nodes in `slow` and no time
  -- elsewhere.
  local function writes(w, count, slow)
    for i = 1, count do
      for _, name in ipairs(slow) do
        w[name].held = true
      end
      w.n1:submit("c" .. i, { timeout_ms = 60000 })
      w:advance(400)
      for _, name in ipairs(slow) do
        w[name].held = nil
      end
      w:settle()
    end
  end

  it("hands over to a much faster voter, which stays the leader", function()
    local w <close> = world.cluster()
    w:advance(500)
    writes(w, 3, { "n1" })
    assert.is_true(w.n1.host:is_leader())
    writes(w, 1, { "n1" })
    w:advance(100)
    assert.is_false(w.n1.host:is_leader())
    assert.same({ { reason = "slow_disk" } }, w.n1:events_of "transfer")
    assert.equal(
      1,
      w.n1:logged "warn is not fit to lead %(slow_disk%): transferring leadership to n[23]"
    )
    local quick = w.n2.host:is_leader() and w.n2 or w.n3
    assert.is_true(quick.host:is_leader())
    local term = quick.host:status().term
    writes(w, 30, { "n1" })
    -- n1 has not been the leader in between.
    assert.same({ true, term }, { quick.host:is_leader(), quick.host:status().term })
    w:advance(20 * ELECTION_MS)
    writes(w, 1, {}) -- n1's disk is now fast.
    w:advance(20 * ELECTION_MS)
    assert.same({ true, term }, { quick.host:is_leader(), quick.host:status().term })
  end)

  it("stays the leader if all disks are as slow, or if it is slow only at times", function()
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

describe("a server whose disk does not respond", function()
  it("forwards new and waiting queries to the leader, in spite of follower_reads", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w:advance(ELECTION_MS - 50)
    local waits = w.n2:query("q", { timeout_ms = 60000 })
    w:advance(30)
    assert.is_nil(w.n2:answer(waits))
    w:advance(40)
    local later = w.n2:query("q", { timeout_ms = 60000 })
    w:settle()
    assert.same(
      { "ok answer 1 q", "ok answer 1 q" },
      { w.n2:answer(waits), w.n2:answer(later) }
    )
  end)

  it("ignores a request to campaign, so that it does not depose the leader later", function()
    local w <close> = world.cluster()
    w.n2.held = true
    w.n1:submit "x"
    w:advance(ELECTION_MS + 200) -- n2's write has been pending for this long.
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
  it("makes the leader hand over at once, and emits events when it begins and ends", function()
    local w <close> = world.cluster()
    w.n1.events = {}
    local request_id = w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    local now_us = w.now
    w.n1:reject()
    w.n1.held = true
    w.n1:iterate()
    w:settle()
    w:advance(50) -- less than a heartbeat
    assert.is_true(w.n2.host:is_leader() or w.n3.host:is_leader())
    assert.is_true(w.now - now_us < 100000)
    assert.same({ {} }, w.n1:events_of "disk_full")
    w.n1.held = nil
    w:advance(2000)
    assert.same({ {} }, w.n1:events_of "disk_recovered")
    assert.is_truthy(w.n1:answer(request_id))
    assert.equal(w.n2.host:applied(), w.n1.host:applied())
  end)
end)

describe("slow application of entries", function()
  it("is reported with the entry's index if it takes longer than slow_apply_ms", function()
    local w <close> = world.new { nodes = 1, settings = { slow_apply_ms = 50 } }
    w.n1:start { apply_slice_us = 1000 }
    w:settle()
    w.n1.on_apply = function(_, body) w.now = w.now + (body == "slow" and 70000 or 10) end
    w.n1.events = {}
    w.n1:submit "quick"
    w.n1:submit "slow"
    w.n1:submit "quick too"
    w:settle()
    local told = w.n1:events_of "slow_apply"
    assert.equal(1, #told)
    assert.same({ 70, true, 1 }, { told[1].longest_ms, told[1].slow, told[1].count })
    assert.equal("slow", w.n1.machine.commands[2].body)
    assert.equal(w.n1.machine.commands[2].entry.index, told[1].index)
    assert.equal(1, w.n1:counters().slow_applies)
    w:advance(11000)
    assert.is_false(w.n1:events_of "slow_apply"[2].slow)
  end)

  it("begins at exactly slow_apply_ms, and names the last of the slowest entries", function()
    local w <close> = quiet()
    apply(w, 99999)
    assert.same({}, w.n1:events_of "slow_apply")
    local index = apply(w, 100000)
    local first = { count = 1, index = index, longest_ms = 100, slow = true }
    assert.same({ first }, w.n1:events_of "slow_apply")
    assert.is_true(w.n1.host:status().slow_apply ~= nil)
    apply(w, 150000)
    index = apply(w, 150000)
    apply(w, 120000)
    assert.equal(w.now + 10000000, w.n1.timer)
    w:advance(9999)
    assert.same({ first }, w.n1:events_of "slow_apply")
    w:advance(1)
    assert.same(
      { first, { count = 4, index = index, longest_ms = 150, slow = false } },
      w.n1:events_of "slow_apply"
    )
    assert.same({ false, 4, 0 }, {
      w.n1.host:status().slow_apply ~= nil,
      w.n1:counters().slow_applies,
      w.n1:counters().slow_writes,
    })
    assert.equal(1, w.n1:logged "warn applying is slow: 100 ms %(the limit is slow_apply_ms%)")
    assert.equal(
      1,
      w.n1:logged "info applying is fast again: it was slow 4 times, 150 ms at most"
    )
  end)

  it("and a slow disk are tracked separately, and each ends at its own time", function()
    for _, applied_first in ipairs { true, false } do
      local w <close> = quiet()
      local function slow(applies)
        if applies then
          apply(w, 100000)
        else
          write(w, 250000)
        end
        return w.now + 10000000
      end
      local first = slow(applied_first)
      local second = slow(not applied_first)
      assert.is_true(second > first)
      assert.equal(first, w.n1.timer)
      w:advance((first - w.now) // 1000)
      local one, other = "slow_apply", "slow_disk"
      if not applied_first then
        one, other = other, one
      end
      assert.same({ 2, 1 }, { #w.n1:events_of(one), #w.n1:events_of(other) })
      assert.equal(second, w.n1.timer)
      w:advance((second - w.now) // 1000)
      assert.same({ 2, 2 }, { #w.n1:events_of(one), #w.n1:events_of(other) })
    end
  end)

  it("is reported as over even while the disk is stalled", function()
    local w <close> = quiet()
    apply(w, 100000)
    w.n1.held = true
    w.n1:submit("x", { timeout_ms = 600000 })
    w:settle()
    w:advance(10000)
    assert.same({ 2, 1 }, { #w.n1:events_of "slow_apply", #w.n1:events_of "slow_disk" })
  end)
end)

describe("a leader", function()
  it("reports a server that is silent for two election timeouts, and its return", function()
    local w <close> = world.cluster()
    w.n1.events = {}
    w:isolate "n3"
    w:advance(2 * ELECTION_MS - 100)
    assert.same({}, w.n1:events_of "peer_lost")
    w:advance(500)
    local lost = w.n1:events_of "peer_lost"
    assert.equal(1, #lost)
    assert.equal("n3", lost[1].id)
    assert.is_true(lost[1].silent_ms >= 2 * ELECTION_MS and lost[1].silent_ms < 3 * ELECTION_MS)
    w:heal "n3"
    w:advance(1000)
    local leader = w.n1.host:is_leader() and w.n1
    if leader then assert.equal("n3", w.n1:events_of "peer_regained"[1].id) end
    assert.equal(1, #w.n1:events_of "peer_lost")
  end)

  it("does not count silence from an earlier term when it is elected again", function()
    local w <close> = world.cluster()
    w:isolate "n1"
    w:advance(20 * ELECTION_MS)
    w:heal "n1"
    w:advance(3 * ELECTION_MS)
    w.n1.events = {}
    if not w.n1.host:is_leader() then w:elect "n1" end
    w:advance(ELECTION_MS)
    assert.same({}, w.n1:events_of "peer_lost")
  end)
end)

describe("events", function()
  it("report members, roles, terms, leaders and readiness in a fixed order", function()
    local w <close> = world.cluster { nodes = 3 }
    assert.equal("configuration role role term role leader ready", names(w.n1.events))
    assert.same({ leader = "n1", role = "leader", term = 1 }, w.n1:events_of "leader"[1])
    assert.same(
      { index = 0, learners = {}, voters = { "n1", "n2", "n3" } },
      w.n1:events_of "configuration"[1]
    )
    assert.same({ { ready = true } }, w.n1:events_of "ready")
    assert.equal("configuration term leader ready", names(w.n2.events))
    w.n2.host:stop()
    w:settle()
    assert.equal("stopping ready", names { table.unpack(w.n2.events, 5) })
    assert.same({ ready = false }, w.n2.events[6].data)
  end)

  it("report a snapshot when it is taken, and when a lagging node installs it", function()
    local w <close> = world.cluster { settings = { trailing_entries = 0 } }
    w:isolate "n3"
    for i = 1, 20 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w.n1:admin "snapshot"
    w:advance(500)
    local taken = w.n1:events_of "snapshot_taken"
    assert.equal(1, #taken)
    assert.is_true(taken[1].index >= 20 and taken[1].size > 0)
    w.n3.events = {}
    w:heal "n3"
    w:advance(3000)
    assert.equal(taken[1].index, w.n3:events_of "snapshot_installing"[1].index)
    assert.equal(taken[1].index, w.n3:events_of "snapshot_installed"[1].index)
  end)
end)

describe("a disk", function()
  it("counts as slow after slow_disk_ms, and as fast after ten good seconds", function()
    local w <close> = quiet()
    w.n1.held = true
    w.n1:submit("x", { timeout_ms = 600000 })
    w:settle()
    assert.equal(w.now + 250000, w.n1.timer)
    w:advance(249)
    assert.same({}, w.n1:events_of "slow_disk")
    assert.same(
      { 249000, false },
      { w.n1.host:status().disk_waits_us, w.n1.host:status().disk_slow }
    )
    w:advance(1)
    local first = { count = 1, longest_ms = 250, slow = true }
    assert.same({ first }, w.n1:events_of "slow_disk")
    assert.same(
      { 250000, true },
      { w.n1.host:status().disk_waits_us, w.n1.host:status().disk_slow }
    )
    w:advance(12000) -- A stalled disk does not count as fast.
    assert.same({ first }, w.n1:events_of "slow_disk")
    w.n1.held = nil
    w:settle()
    assert.same({ 0, true }, { w.n1.host:status().disk_waits_us, w.n1.host:status().disk_slow })
    assert.equal(w.now + 10000000, w.n1.timer)
    w:advance(5000)
    write(w, 1000) -- A fast write makes no difference.
    assert.equal(0, w.n1.host:status().disk_waits_us)
    w:advance(4998)
    assert.same({ first }, w.n1:events_of "slow_disk")
    w:advance(1)
    assert.same(
      { first, { count = 1, longest_ms = 12250, slow = false } },
      w.n1:events_of "slow_disk"
    )
    assert.is_false(w.n1.host:status().disk_slow)
    assert.equal(1, w.n1:counters().slow_writes)
  end)

  it("counts as slow even if the write completes before the monitor runs", function()
    local w <close> = quiet()
    write(w, 249999)
    assert.same({}, w.n1:events_of "slow_disk")
    write(w, 250000)
    assert.same({ { count = 1, longest_ms = 250, slow = true } }, w.n1:events_of "slow_disk")
    assert.equal(1, w.n1:logged "warn the disk is slow: 250 ms %(the limit is slow_disk_ms%)")
  end)

  it("causes two events per slow period, with the count and the longest write", function()
    local w <close> = quiet()
    for _, us in ipairs { 300000, 400000, 260000 } do
      write(w, us)
    end
    w.n1.held = true
    w.n1:submit("x", { timeout_ms = 600000 })
    w:advance(350) -- This write is seen to be slow while it is pending, and is not the longest.
    w.n1.held = nil
    w:advance(10000)
    local function told(count, longest)
      return { count = count, longest_ms = longest, slow = false }
    end
    local events = w.n1:events_of "slow_disk"
    assert.same({ { count = 1, longest_ms = 300, slow = true }, told(4, 400) }, events)
    assert.equal(4, w.n1:counters().slow_writes)
    assert.equal(
      1,
      w.n1:logged "info the disk is fast again: it was slow 4 times, 400 ms at most"
    )
    write(w, 250000) -- A second slow period begins.
    w:advance(10000)
    events = w.n1:events_of "slow_disk"
    assert.same(
      { { count = 1, longest_ms = 250, slow = true }, told(1, 250) },
      { events[3], events[4] }
    )
    assert.equal(4, #events)
  end)

  it("is timed from its last completed write, not from the last request", function()
    local w <close> = quiet()
    w.n1.held = true
    for i = 1, 3 do
      w.n1:submit("x" .. i)
      w:settle()
      w:advance(100)
    end
    assert.same(
      { 3, true, 1 },
      { #w.n1.writes, w.n1.host:status().disk_slow, #w.n1:events_of "slow_disk" }
    )
    w.n1:flush(1)
    assert.equal(0, w.n1.host:status().disk_waits_us)
    w:advance(249)
    assert.equal(1, w.n1:counters().slow_writes)
    w:advance(1)
    assert.equal(2, w.n1:counters().slow_writes)
    w.n1.held = nil
    w:settle()
    w:advance(250)
    assert.same({ 0, 2 }, { w.n1.host:status().disk_waits_us, w.n1:counters().slow_writes })
  end)
end)

describe("a leader whose disk is stalled", function()
  it("keeps leadership if only a learner could take over", function()
    local w <close> = with_a_learner()
    stand(w)
    w:advance(3 * ELECTION_MS)
    assert.same({ 0, true }, { w.n1:counters().transfers, w.n1.host:is_leader() })
  end)

  it("passes over followers whose disks have stalled, for eight election timeouts", function()
    for _, both in ipairs { false, true } do
      local w <close> = world.cluster()
      w.n2.held, w.n3.held = true, both
      w.n1:submit "x"
      w:advance(3 * ELECTION_MS)
      w.n2.held, w.n3.held = nil, nil
      w:settle()
      stand(w)
      w:advance(7 * ELECTION_MS)
      assert.equal(both and "n1" or "n3", w.n2.leader)
      w:advance(2 * ELECTION_MS)
      assert.equal(both and "n2" or "n3", w.n2.leader)
    end
  end)

  it("waits longer for a follower whose writes have all been slow since its start", function()
    local w <close> = world.cluster { nodes = 2 }
    w.n2:restart()
    w:connect_all()
    w:advance(300)
    w.n2.held = true
    stand(w)
    w:advance(2 * ELECTION_MS)
    w.n2.held = nil
    w:advance(12 * ELECTION_MS)
    assert.equal("n1", w.n2.leader)
    w:advance(4 * ELECTION_MS)
    assert.equal(1, w.n1:counters().transfers)
  end)

  it("retries the transfer every election timeout while no follower takes over", function()
    local w <close> = world.cluster()
    local deliver = w.deliver
    w.deliver = function(self, p) return p.name ~= "timeout_now" and deliver(self, p) end
    local since = stand(w)
    w:advance(1100)
    assert.same({ 1, true }, { w.n1:counters().transfers, w.n1.host:is_leader() })
    w:advance(800)
    assert.same({ 1, true }, { w.n1:counters().transfers, w.n1.host:is_leader() })
    w:advance(300)
    assert.same({ 2, true }, { w.n1:counters().transfers, w.n1.host:is_leader() })
    assert.equal(2, #w.n1:events_of "transfer")
    assert.equal(2200000, w.now - since)
  end)

  it("starts no transfer because of the disk once the node is stopping", function()
    local w <close> = world.cluster()
    w.n2.held, w.n3.held = true, true
    stand(w)
    w:advance(500)
    w.n1.host:stop()
    w:advance(1100) -- The stop has given up on finding a successor.
    w.n2.held, w.n3.held = nil, nil
    w:advance(1000)
    assert.same({ 0, {} }, { w.n1:counters().transfers, w.n1:events_of "transfer" })
  end)
end)

describe("a follower whose disk is stalled", function()
  it("does not try to transfer leadership", function()
    local w <close> = world.cluster()
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w:advance(1050)
    assert.is_true(w.n2.host:status().disk_waits_us >= 1000000)
    local steps = w.n2:counters().steps
    for _ = 1, 3 do
      w.now = w.now + 200000
      w.n2:iterate()
    end
    assert.equal(steps, w.n2:counters().steps)
  end)
end)

describe("disks of different speeds", function()
  local function cluster() return world.cluster { settings = { slow_disk_ms = 250 } } end

  -- Completes the pending write after ms[i] milliseconds on node i, or never if ms[i] is false.
  local function timed_write(w, ms)
    for _, node in ipairs(w.nodes) do
      node.held = true
    end
    w:settle()
    for now = 1, math.max(ms[1], ms[2] or 0) do
      w:pass(1)
      for i, node in ipairs(w.nodes) do
        if ms[i] == now then
          node.held = false
          w:settle()
        end
      end
    end
  end

  it("move leadership to an up-to-date voter, if it is four times as fast", function()
    for i, row in ipairs {
      { 249, 10, 20, "n1" },
      { 250, 10, 20, "n2" },
      { 400, 200, 10, "n3" },
      { 400, 100, 100, "n2" },
      { 400, 101, 101, "n1" },
      { 400, false, 20, "n3" },
      { 400, 10, 20, "n3", learner = "n2" },
    } do
      local w <close> = cluster()
      if row.learner then admin(w, "demote", { id = row.learner }) end
      for _ = 1, 4 do
        w.n1:submit "x"
        timed_write(w, row)
      end
      w:advance(100)
      assert.equal(row[4], w.n3.leader, i)
    end
  end)

  it("keep a voter from being chosen as the leader for a while after a slow write", function()
    for ms, leader in pairs { [249] = "n2", [250] = "n1" } do
      local w <close> = cluster()
      local function transfer()
        w.n1:admin "transfer"
        w:advance(500)
        return w.n3.leader
      end
      admin(w, "drain", { id = "n3" })
      w.n1:submit "x"
      timed_write(w, { 1, ms, 1 })
      w:advance(5000)
      assert.equal(leader, transfer())
      if leader == "n1" then
        w:advance(16000)
        assert.equal("n2", transfer())
      end
    end
  end)
end)

describe("a follower's readiness", function()
  -- Sends a command every 100 ms.
  local function load(w, ms)
    for _ = 1, ms // 100 do
      w.n1:submit("x", { timeout_ms = 60000 })
      w:advance(100)
    end
  end
  local function is_ready(node) return node.host:status().ready end

  it("ends while its disk is stalled and the others go on", function()
    local w <close> = world.cluster()
    w.n2.held = true
    load(w, ELECTION_MS - 100)
    assert.is_true(is_ready(w.n2))
    load(w, 400)
    assert.is_false(is_ready(w.n2))
    w.n2.held = nil
    w:advance(200)
    assert.is_true(is_ready(w.n2))
  end)

  it("does not return with each slow write, and the leader answers its queries", function()
    local w <close> = world.cluster()
    w.n2.held = true
    load(w, 2 * ELECTION_MS)
    for _ = 1, 3 do
      local writing = #w.n2.writes
      load(w, 2 * ELECTION_MS)
      w.n2:flush(writing)
      local query = w.n2:query "q"
      load(w, 200)
      assert.is_false(is_ready(w.n2))
      assert.matches("^ok", w.n2:answer(query))
    end
  end)

  it("lasts if the disks of all nodes are stalled", function()
    local w <close> = world.cluster()
    w.n1.held, w.n2.held, w.n3.held = true, true, true
    load(w, 3 * ELECTION_MS)
    assert.is_true(is_ready(w.n2))
  end)
end)
