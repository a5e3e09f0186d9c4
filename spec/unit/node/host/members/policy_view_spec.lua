-- Tests each field of the membership policy's view.
local crashes = require "unit.node.host.crash_support"
local members = require "unit.node.host.members_support"
local support = require "unit.node.host.policy_support"

local newcomer, join, done = members.newcomer, members.join, members.done
local cluster, next_view, status = support.cluster, support.next_view, support.status

describe("a policy's view", function()
  it("has every server as the leader sees it, and the policy's settings", function()
    local w <close>, says =
      cluster { settings = { policy_stable_ms = 7000, policy_dead_ms = 60000 } }
    w:advance(3000)
    local view = says.view
    assert.same(
      { "n1", 2, 1, w.n1.term },
      { view.leader, view.quorum, view.tolerance, view.term }
    )
    assert.same({ dead_ms = 60000, stable_ms = 7000, voters_min = 1 }, view.settings)
    assert.is_true(math.abs(w:time() - view.time) < 300) -- the replicated time
    assert.is_nil(view.candidate)
    assert.equal(3, #view.members)
    local own, other = view.members[1], view.members[2]
    assert.same(
      { "n1", true, true, 0, 0 },
      { own.id, own.leader, own.healthy, own.silent_ms, own.rtt_ms }
    )
    assert.is_true(other.stable_ms >= 1000 and other.silent_ms < 300)
    other.stable_ms, other.silent_ms = nil, nil
    assert.same({
      id = "n2",
      address = w.peers[2],
      role = "voter",
      leader = false,
      healthy = true,
      unhealthy_ms = 0,
      fitness = "fit",
      labels = {},
      lag = 0,
      drained = false,
      load = 0,
      rtt_ms = 0,
    }, other)
  end)

  it("shows a halted member as unfit, and the policy cannot make it the leader", function()
    local w <close>, says = cluster()
    w.n1.strong, w.n3.strong = true, true
    w.n1:submit "exhaust it"
    crashes.die_twice(w)
    says.plan = { voters = { "n1", "n2", "n3" }, leader = "n2" }
    w:advance(10000)
    local own, halted = table.unpack(says.view.members)
    assert.same({ "fit", "halted", false }, { own.fitness, halted.fitness, halted.healthy })
    assert.matches("n2 cannot lead", status(w.n1).stuck_reason)
    assert.equal(1, w.n1.term)
  end)

  it("counts only voters for the quorum", function()
    local w <close>, says = cluster()
    join(w, "n4")
    local view = next_view(w, says)
    assert.same({ 4, 2, 1 }, { #view.members, view.quorum, view.tolerance })
    assert.same({ "learner", true }, { view.members[4].role, view.members[4].healthy })
  end)

  it("has the exact number of entries that each server lacks", function()
    local w <close>, says = cluster()
    w.n3.held = true
    for i = 1, 7 do
      w.n1:submit("x" .. i)
    end
    local view = next_view(w, says)
    local last = w.n1.host:status().last_index
    local match
    for _, member in ipairs(w.n1.host:members()) do
      if member.id == "n3" then match = member.match end
    end
    assert.is_true(match < last)
    assert.same(
      { 0, 0, last - match },
      { view.members[1].lag, view.members[2].lag, view.members[3].lag }
    )
  end)

  it("shows a joining node as having no entries, and as neither healthy nor silent", function()
    local w <close>, says = cluster()
    w:advance(3000)
    newcomer(w, "n4")
    w:connect_all()
    w:advance(100)
    w:connect_all()
    w:settle()
    local server = says.case.candidate
    assert.same({ "n4", "learner", false, false, 0, 0, 0 }, {
      server.id,
      server.role,
      server.leader,
      server.healthy,
      server.load,
      server.silent_ms,
      server.stable_ms,
    })
    -- The policy was asked before the entry that added n4.
    assert.equal(says.case.members[1].lag + w.n1.host:status().last_index - 1, server.lag)
    assert.equal(3, #says.case.members)
  end)

  it("shows the pin of a node that an operator added as a learner", function()
    local w <close>, says = cluster()
    join(w, "n4")
    newcomer(w, "n5")
    w:connect_all()
    local t = w.n1:admin("add", { id = "n5", address = "127.0.0.1:5005", learner = true })
    w:connect_all()
    assert.equal("ok", (done(w, w.n1, t)))
    local view = next_view(w, says)
    assert.same({ nil, "learner" }, { view.members[4].pin, view.members[5].pin })
    assert.same({}, view.members[5].labels)
  end)

  it("shows a server as unhealthy after exactly an election timeout of silence", function()
    -- No heartbeat coincides with the timeout, so only the review looks at the clock then.
    local w <close>, says =
      cluster { settings = { policy_interval_ms = 30, heartbeat_ms = 70 } }
    w:advance(2000)
    w:isolate "n3"
    says.views = {}
    w:advance(1500)
    local well, silent = 0, 0
    for _, view in ipairs(says.views) do
      local server = view.members[3]
      assert.equal(server.silent_ms < 1000, server.healthy, server.silent_ms)
      assert.equal(server.silent_ms < 1000 and 1 or 0, view.tolerance)
      if server.healthy then
        well = well + 1
      else
        silent = silent + 1
      end
    end
    assert.is_true(well > 20 and silent > 10)
  end)

  it("does not count a server as responsive after exactly an election timeout", function()
    local w <close>, says = cluster()
    w:advance(1000)
    w:isolate "n3"
    says.views = {}
    w:advance(2000)
    local exactly = 0
    for _, view in ipairs(says.views) do
      if view.members[3].silent_ms == 1000 then
        exactly = exactly + 1
        assert.same({ 0, false }, { view.tolerance, view.members[3].healthy })
      end
    end
    assert.equal(1, exactly)
  end)

  it("shows a server as unhealthy if it answers but makes no progress", function()
    local w <close>, says = cluster()
    w:advance(1000)
    assert.is_true(next_view(w, says).members[3].healthy)
    w.n3.held = true
    w.n1:submit "x"
    w:advance(1500)
    local server = next_view(w, says).members[3]
    assert.is_false(server.healthy)
    assert.is_true(server.silent_ms < 200)
    assert.equal(1, next_view(w, says).tolerance) -- It still counts as responsive.
  end)

  it("continues the stable time under a new leader, except for the former leader", function()
    local w <close>, says = cluster()
    w:advance(5000)
    for _, step in ipairs { { "n2", 1, 5000 }, { "n1", 2, 7000 } } do
      w:elect(step[1])
      w:advance(1000)
      local view = next_view(w, says)
      assert.equal(step[1], view.leader)
      assert.is_true(view.members[step[2]].stable_ms < 1500)
      assert.is_true(view.members[3].stable_ms > step[3] - 1000, view.members[3].stable_ms)
      w:advance(2000)
    end
  end)

  it("does not continue the stable time of a member that fails during an election", function()
    local w <close>, says = cluster()
    w:advance(5000)
    w:isolate "n3"
    support.order(w, "transfer", { id = "n2" })
    w:advance(1500)
    w:heal "n3"
    w:advance(1000)
    local member = next_view(w, says).members[3]
    assert.is_true(member.healthy and member.stable_ms < 1500, member.stable_ms)
  end)

  it(
    "does not count a server as responsive before it answers, even right after boot",
    function()
      local w <close>, says = cluster { n2 = { election_timeout_ms = 30000 } }
      w:isolate "n3"
      w.n1:admin("transfer", { id = "n2" })
      w:advance(500)
      assert.is_true(w.n2.host:is_leader())
      assert.is_true(w.now < 30000000)
      local view = next_view(w, says)
      assert.same({ "n2", 0, false }, { view.leader, view.tolerance, view.members[3].healthy })
    end
  )

  it("does not count a server as responsive if it has lost acknowledged entries", function()
    local w <close>, says = cluster()
    for i = 1, 5 do
      w.n1:submit("x" .. i)
    end
    w:advance(500)
    assert.equal(1, next_view(w, says).tolerance)
    w.n3:crash()
    for _ = 1, 3 do
      table.remove(w.n3.disk.entries)
    end
    w.n3:start()
    w:connect_all()
    w:advance(800)
    local view = next_view(w, says)
    assert.same({ "n1", 0, false }, { view.leader, view.tolerance, view.members[3].healthy })
  end)
end)

-- Delays every packet to and from a node by `ms`, and returns a function that advances time.
local function move_away(w, id, ms)
  local deliver, on_the_way = w.deliver, {}
  function w:deliver(packet)
    if packet.to ~= id and packet.from ~= id then return deliver(self, packet) end
    on_the_way[#on_the_way + 1] = { at = self.now + ms * 1000, packet = packet }
  end
  return function(total_ms, each_step)
    for _ = 1, total_ms // 25 do
      w:advance(25)
      while on_the_way[1] and on_the_way[1].at <= w.now do
        deliver(w, table.remove(on_the_way, 1).packet)
      end
      if each_step then each_step() end
    end
  end
end

describe("a distant learner", function()
  it("of a busy cluster is healthy although it always lags, and gets its vote", function()
    local w <close>, says = cluster()
    join(w, "n4")
    local advance = move_away(w, "n4", 150)
    local function write() w.n1:submit "x" end
    advance(2000, write)
    local far = says.view.members[4]
    assert.is_true(far.lag >= 10 and far.stable_ms >= 2000, far.lag)
    says.plan = { voters = { "n1", "n2", "n3", "n4" } }
    advance(500, write)
    assert.matches("n4 voter", members.roles(w.n1))
  end)

  it("has its round trip in the view, until another node leads", function()
    local w <close>, says = cluster()
    local advance = move_away(w, "n4", 75)
    newcomer(w, "n4")
    for _ = 1, 2 do
      w:connect_all()
      advance(2000)
    end
    local near, far = says.view.members[2], says.view.members[4]
    assert.is_true(near.rtt_ms == 0 and far.rtt_ms >= 150 and far.rtt_ms <= 200, far.rtt_ms)
    w:isolate "n4"
    for _, id in ipairs { "n2", "n1" } do
      support.order(w, "transfer", { id = id })
      w:advance(1500)
      assert.same({ id }, { says.view.leader, says.view.members[4].rtt_ms })
    end
  end)
end)

describe("a member's load", function()
  local function loads(view)
    local percents = {}
    for i, member in ipairs(view.members) do
      percents[i] = math.floor(member.load * 10 + 0.5) * 10
    end
    return percents
  end

  it(
    "is its share of the clients' commands and queries, wherever they are carried out",
    function()
      local w <close>, says = cluster()
      for _ = 1, 40 do
        w.n2:submit "x"
        for _ = 1, 4 do
          w.n3:query("x", { consistency = "stale" })
        end
        w.n1:admin("labels", { id = "n1", labels = { rack = "1" } })
        w.n1:submit("of a task", { term = w.n1.term })
        w:advance(250)
      end
      assert.same({ 0, 20, 80 }, loads(says.view))
      support.order(w, "transfer", { id = "n2" })
      w:advance(300)
      assert.same({ "n2", { 0, 20, 80 } }, { says.view.leader, loads(says.view) })
      w:isolate "n3"
      w:advance(1500)
      assert.same({ 0, 100, 0 }, loads(says.view))
    end
  )

  it("is 0 again once the cluster has been idle for a while", function()
    local w <close>, says = cluster { settings = { policy_interval_ms = 1000 } }
    w.n2:submit "x"
    w:advance(3000)
    assert.same({ 0, 100, 0 }, loads(says.view))
    w:advance(40000)
    assert.same({ 0, 0, 0 }, loads(says.view))
  end)
end)

describe("a member's silence", function()
  -- Returns a cluster of five, in which n5 has been silent for ten seconds.
  local function with_silent_n5()
    local w, says = cluster { nodes = 5, settings = { policy_interval_ms = 500 } }
    w:isolate "n5"
    w:advance(10000)
    return w, says
  end

  local function assert_silence(w, says, min_ms, max_ms)
    local ms = next_view(w, says).members[5].silent_ms
    assert.is_true(ms >= min_ms and ms <= max_ms, ms)
  end

  it("is counted from when the member was added", function()
    local w <close>, says = cluster()
    w:advance(20000)
    newcomer(w, "n4").held = true -- Its disk is stalled, so it does not respond.
    w:connect_all()
    w:advance(100)
    w:connect_all()
    w:advance(1500)
    local silent = says.view.members[4]
    assert.is_true(silent.silent_ms > 500 and silent.silent_ms < 3000, silent.silent_ms)
  end)

  it("is continued by each new leader, after a transfer or a crash", function()
    local w <close>, says = with_silent_n5()
    support.order(w, "transfer", { id = "n2" })
    w:advance(10000)
    assert_silence(w, says, 19000, 21000)
    w.n2:crash()
    w:advance(10000)
    assert.not_equal("n2", says.view.leader)
    assert_silence(w, says, 25000, 30000)
  end)

  it("ends for the next leader too when the member answers", function()
    local w <close>, says = with_silent_n5()
    w:heal "n5"
    w:advance(2000)
    w:isolate "n5"
    support.order(w, "transfer", { id = "n2" })
    assert_silence(w, says, 0, 1000)
  end)

  it("is not continued by a node that the member has greeted since the last survey", function()
    local w <close>, says = with_silent_n5()
    w:heal "n5"
    w:hello("n5", "n2")
    w:isolate "n5"
    support.order(w, "transfer", { id = "n2" })
    assert_silence(w, says, 0, 1000)
  end)

  it("does not include time in which the whole cluster was suspended", function()
    local w <close>, says = with_silent_n5()
    w.n5:crash()
    w:pass(3600000)
    w:advance(5000)
    assert_silence(w, says, 0, 16000)
  end)

  it("does not include time in which the only voter was suspended", function()
    local w <close>, says = cluster { nodes = 1 }
    join(w, "n2"):crash()
    w:pass(3600000)
    assert.is_true(next_view(w, says).members[2].silent_ms < 2000)
  end)

  it("is counted from zero by a leader whose last survey is old", function()
    local w <close>, says = with_silent_n5()
    w.n5:crash()
    for _, id in ipairs { "n1", "n2", "n3" } do
      w:isolate(id)
    end
    w:advance(30000)
    for _, id in ipairs { "n1", "n2", "n3" } do
      w:heal(id)
    end
    w:advance(4000)
    assert_silence(w, says, 0, 5000)
  end)
end)
