-- What a node reports and measures: silent servers, roles, members, snapshots, commit latency and
-- the time without a leader.
local world = require "unit.node.host.world"

local ELECTION_US = 1000000

-- Runs a query, so that n1 has just heard from every node. Returns the current time.
local function all_heard(w)
  local request_id = w.n1:query "q"
  w:settle()
  assert(w.n1:answer(request_id):match "^ok")
  return w.now
end

local function turn_at(w, us)
  w.now = us
  w.n1:iterate()
  return #w.n1:events_of "peer_lost"
end

describe("a silent server", function()
  it("is reported once, after exactly two election timeouts", function()
    local w <close> = world.cluster()
    local heard = all_heard(w)
    w:isolate "n1" -- n1's timer does not fire here, or it would step down.
    assert.equal(0, turn_at(w, heard + ELECTION_US))
    assert.equal(2, turn_at(w, heard + 2 * ELECTION_US))
    assert.same(
      { { id = "n2", silent_ms = 2000 }, { id = "n3", silent_ms = 2000 } },
      w.n1:events_of "peer_lost"
    )
    assert.equal(2, turn_at(w, heard + 3 * ELECTION_US))
    assert.equal(1, w.n1:logged "warn has lost n2 after 2000 ms of silence")
  end)

  it("is checked for four times per election timeout", function()
    local w <close> = world.cluster()
    local heard = all_heard(w)
    w:isolate "n1"
    assert.equal(0, turn_at(w, heard + ELECTION_US))
    local looked = heard + 2 * ELECTION_US - 1
    assert.equal(0, turn_at(w, looked))
    assert.equal(0, turn_at(w, looked + 249999))
    assert.equal(2, turn_at(w, looked + 250000))
  end)

  it("is reported once each time that it is lost and each time that it returns", function()
    local w <close> = world.cluster()
    w.n1.events, w.n1.log = {}, {}
    for round = 1, 2 do
      w:isolate "n3"
      w:advance(2500)
      assert.same(
        { round, round - 1 },
        { #w.n1:events_of "peer_lost", #w.n1:events_of "peer_regained" }
      )
      w:heal "n3"
      w:advance(1000)
      assert.same(
        { round, round },
        { #w.n1:events_of "peer_lost", #w.n1:events_of "peer_regained" }
      )
      local again = w.n1:events_of "peer_regained"[round]
      assert.equal("n3", again.id)
      assert.is_true(again.silent_ms >= 2500 and again.silent_ms <= 2700, again.silent_ms)
      w:advance(1000)
    end
    assert.is_true(w.n1.host:is_leader())
    assert.equal(2, w.n1:logged "info hears again from n3 after 2%d%d%d ms of silence")
    assert.equal(2, w.n1:logged "warn has lost n3 after 2%d%d%d ms of silence")
  end)

  it("is not reported after it has been removed from the cluster", function()
    local w <close> = world.cluster()
    w.n1.events = {}
    w:isolate "n3"
    assert.equal("ok", (w.n1:run_admin("remove", { id = "n3" })))
    w:advance(5000)
    assert.same({}, w.n1:events_of "peer_lost")
  end)

  it("is not reported by a stopping leader that has shut down its Raft core", function()
    local w <close> = world.cluster { settings = { stop_timeout_ms = 10000 } }
    for _, id in ipairs { "n2", "n3" } do -- Now no other node can become the leader.
      w.n1:admin("demote", { id = id, force = true })
      w:advance(500)
    end
    w.n1.events = {}
    w.n1.held = true
    w.n1:submit("x", { timeout_ms = 60000 })
    w:settle()
    w.n1.host:stop()
    w:advance(5100)
    assert.same({ true, 0 }, { w.n1.host:status().stopping, w.n1.stopped })
    local steps = w.n1.host:status().counters.steps
    w:isolate "n1"
    assert.equal(0, turn_at(w, w.now + ELECTION_US))
    assert.equal(0, turn_at(w, w.now + 3 * ELECTION_US))
    assert.same({ steps, 0 }, { w.n1.host:status().counters.steps, w.n1.stopped })
  end)
end)

describe("the time without a leader", function()
  it("counts from the loss of the last leader, across failed elections", function()
    local w <close> = world.cluster()
    assert.equal(0, w.n2.host:status().leaderless_us)
    w.n1:crash()
    w:lose("n1", "n2")
    w:isolate "n3"
    while w.n2.leader ~= "" do
      w:advance(1)
    end
    local since = w.now - w.n2.host:status().leaderless_us
    assert.is_true(w.now - since <= 1000)
    w:advance(7000)
    assert.equal(w.now - since, w.n2.host:status().leaderless_us)
    local now = w.now
    w.now = since - 5 -- The clock goes backwards.
    assert.equal(0, w.n2.host:status().leaderless_us)
    w.now = now
    local term, deliver = w.n2.term, w.deliver
    w.deliver = function(self, p)
      return not (p.name == "vote" and self[p.to].role == "candidate") and deliver(self, p)
    end
    w:heal "n3"
    w:advance(7000) -- n2 now becomes a candidate again and again.
    assert.is_true(w.n2.term > term)
    assert.equal(w.now - since, w.n2.host:status().leaderless_us)
    w.deliver = deliver
    w:elect "n2"
    assert.equal(0, w.n2.host:status().leaderless_us)
    w:advance(300)
    assert.same(
      { 0, 0 },
      { w.n2.host:status().leaderless_us, w.n3.host:status().leaderless_us }
    )
  end)
end)

describe("the time that a write has waited for the disk", function()
  it("is zero if the clock goes backwards", function()
    local w <close> = world.lone()
    w.n1.held = true
    w.n1:submit "x"
    w:settle()
    local now = w.now
    w.now = now - 5
    assert.equal(0, w.n1.host:status().disk_waits_us)
    w.now = now + 5
    assert.equal(5, w.n1.host:status().disk_waits_us)
  end)
end)

describe("the commit latency", function()
  local function commits(node) return node.host:timings().commit end

  it("is measured for each batch, from its proposal to its commit on this node", function()
    local w <close> = world.lone()
    local before = commits(w.n1)
    local function took()
      local now = commits(w.n1)
      return { now.count - before.count, now.sum_us - before.sum_us }
    end
    w.n1:submit "x"
    w.n1:submit "y"
    w.n1:iterate()
    w.now = w.now + 1000
    w.n1:submit "z"
    w.n1:iterate()
    assert.same({ 0, 0 }, took())
    w.now = w.now + 4000
    w.n1:flush(1)
    w.n1:iterate()
    assert.same({ 1, 5000 }, took())
    w.now = w.now + 2000
    w.n1:flush()
    w.n1:iterate()
    assert.same({ 2, 5000 + 6000 }, took())
    w.now = w.now + 2000
    w.n1:iterate()
    assert.same({ 2, 11000 }, took())
  end)

  it("is correct even if more batches are in flight than can be tracked", function()
    local w <close> = world.lone()
    w.n1:warm_up(70)
    local before = commits(w.n1)
    for i = 1, 70 do
      w.n1:submit("c" .. i)
      w.n1:iterate()
    end
    w.now = w.now + 3000
    w.n1:flush(1)
    w.n1:iterate()
    assert.same(
      { 1, 3000 },
      { commits(w.n1).count - before.count, commits(w.n1).sum_us - before.sum_us }
    )
    w.n1:flush()
    w.n1:iterate()
    local count = commits(w.n1).count - before.count
    assert.is_true(count > 1 and count <= 70, count)
    assert.equal(count * 3000, commits(w.n1).sum_us - before.sum_us)
  end)

  it("does not count a deposed leader's proposals when another leader commits", function()
    local w <close> = world.cluster()
    local before = commits(w.n1)
    w:isolate "n1"
    w.n1:submit("lost", { timeout_ms = 60000 })
    w.n1:iterate()
    w:elect "n2"
    for i = 1, 3 do
      w.n2:submit("c" .. i)
    end
    w:settle()
    w:heal "n1"
    while w.n1.host:applied() < w.n2.host:applied() do
      -- n1's own timer does not fire, so it learns everything at once.
      w.now = w.n2.timer
      w.n2.timer = 0
      w.n2.host:timer()
      w:settle()
    end
    assert.is_false(w.n1.host:is_leader())
    assert.same(before, commits(w.n1))
    w:elect "n1"
    w.n1:submit "x"
    w.n1:iterate()
    w.now = w.now + 7000
    w:settle()
    assert.same(
      { 1, 7000 },
      { commits(w.n1).count - before.count, commits(w.n1).sum_us - before.sum_us }
    )
  end)
end)

describe("events", function()
  it("are not emitted by a node that has had a fatal error", function()
    local w <close> = world.lone()
    w.n1.events = {}
    w.n1:submit "exhaust"
    w:settle()
    assert.is_not_nil(w.n1.fatal)
    assert.same({}, w.n1.events)
  end)

  it("about the configuration list voters and learners separately", function()
    local w <close> = world.cluster()
    w.n1.events = {}
    w.n1:admin("demote", { id = "n2", force = true })
    w:advance(500)
    for _, node in ipairs(w.nodes) do
      local told = node:events_of "configuration"
      assert.same({ { "n2" }, { "n1", "n3" } }, { told[#told].learners, told[#told].voters })
      assert.equal(node.host:status().configuration_index, told[#told].index)
    end
  end)

  it("about snapshots include the size only when it is known", function()
    local w <close> = world.cluster { settings = { trailing_entries = 0 } }
    w:isolate "n3"
    for i = 1, 20 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    assert.is_false(w.n1.host:status().snapshot.taking)
    w.n1:admin "snapshot"
    w.n1:iterate()
    assert.is_true(w.n1.host:status().snapshot.taking)
    w:settle()
    assert.is_false(w.n1.host:status().snapshot.taking)
    w.n3.events = {}
    w:heal "n3"
    w:advance(3000)
    local status = w.n1.host:status().snapshot
    local whole = { index = status.index, size = status.size }
    assert.is_true(status.size > 0)
    assert.same({ { whole }, { whole }, { { index = status.index } } }, {
      w.n1:events_of "snapshot_taken",
      w.n3:events_of "snapshot_installing",
      w.n3:events_of "snapshot_installed",
    })
  end)

  it("about the role, the term and the leader are emitted only when these change", function()
    local w <close> = world.cluster()
    for _, node in ipairs(w.nodes) do
      node.events = {}
    end
    w:advance(2000)
    for _, node in ipairs(w.nodes) do
      assert.same({}, node.events)
    end
    w:kill "n1"
    w:elect "n2"
    w:advance(150)
    assert.equal("n2", w.n3.leader)
    assert.same(
      { { leader = "n2", role = "follower", term = w.n2.term } },
      { table.unpack(w.n3:events_of "leader", #w.n3:events_of "leader") }
    )
    assert.equal(1, #w.n3:events_of "term")
    assert.same({}, w.n3:events_of "role")
  end)
end)
