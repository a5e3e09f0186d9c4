-- Tests each field of the membership policy's view, and each of its actions: which are safe, and
-- why the others are rejected.
local base = require "native.base"
local crashes = require "unit.host.crash_support"
local members = require "unit.host.members_support"
local merged = require "support.merged"
local support = require "unit.host.policy_support"
local world = require "unit.host.world"

local newcomer, join, roles, done = members.newcomer, members.join, members.roles, members.done
local elect_at_once, status = support.elect_at_once, support.status

-- Returns a cluster and a table `says` that controls its policy. The policy answers reviews with
-- says.review, and admits every node as a learner. says.views collects the views of its reviews.
-- options.n2 has settings for that node alone.
local function cluster(options)
  options = options or {}
  local says = { review = {}, views = {}, admit = { { "admit", "learner" } } }
  options.nodes = options.nodes or 3
  options.policy = function(view)
    if view.candidate then
      says.case = view
      return says.admit
    end
    says.view = view
    says.views[#says.views + 1] = view
    return says.review
  end
  options.settings =
    merged({ policy_interval_ms = 100, policy_voters_min = 1 }, options.settings)
  local w = world.new(options)
  w.n2.options.settings = options.n2
  w:bootstrap()
  w:elect "n1"
  w:advance(150)
  return w, says
end

-- Advances time until the policy gets its next view, and returns that view.
local function next_view(w, says)
  local before = #says.views
  for _ = 1, 100 do
    w:advance(50)
    if #says.views > before then return says.views[before + 1] end
  end
  error("no view", 2)
end

describe("a policy's view", function()
  it("shows a halted member as unfit, and the policy cannot make it the leader", function()
    local w <close>, says = cluster()
    w.n1.strong, w.n3.strong = true, true
    w.n1:submit "exhaust it"
    crashes.die_twice(w)
    says.review = { { "leader", "n2" } }
    w:advance(10000)
    local own, halted = table.unpack(says.view.members)
    assert.same({ "fit", "halted", false }, { own.fitness, halted.fitness, halted.healthy })
    assert.matches("less fit than the leader", status(w.n1).rejection)
    assert.equal(1, w.n1.term)
  end)

  it("counts only voters for the quorum", function()
    local w <close>, says = cluster()
    join(w, "n4")
    local view = next_view(w, says)
    assert.same({ 4, 2, 1 }, { #view.members, view.quorum, view.tolerance })
    assert.same({ "learner", true }, { view.members[4].role, view.members[4].promotable })
    assert.same({ true, false }, { view.members[4].healthy, view.members[1].promotable })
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
    assert.same({ "n4", "learner", false, false, false, 0.0, 0.0 }, {
      server.id,
      server.role,
      server.leader,
      server.healthy,
      server.promotable,
      server.silent_ms,
      server.stable_ms,
    })
    -- The policy was asked before the entry that added n4.
    assert.equal(says.case.members[1].lag + w.n1.host:status().last_index - 1, server.lag)
    assert.equal(3, #says.case.members)
  end)

  it(
    "shows a joined learner as promotable, but not one that an operator added as such",
    function()
      local w <close>, says = cluster()
      join(w, "n4")
      newcomer(w, "n5")
      w:connect_all()
      local t = w.n1:admin("add", { id = "n5", address = "127.0.0.1:5005", learner = true })
      w:connect_all()
      assert.equal("ok", (done(w, w.n1, t)))
      local view = next_view(w, says)
      assert.same({ true, false }, { view.members[4].promotable, view.members[5].promotable })
    end
  )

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

  it("counts stable time from the current term, not from an earlier leadership", function()
    local w <close>, says = cluster()
    w:advance(5000)
    assert.is_true(next_view(w, says).members[2].stable_ms > 4000)
    w:elect "n2"
    w:advance(2000)
    w:elect "n1"
    w:advance(1000)
    local view = next_view(w, says)
    assert.equal("n1", view.leader)
    for _, server in ipairs(view.members) do
      assert.is_true(server.healthy)
      assert.is_true(server.stable_ms < 1500, server.stable_ms)
    end
  end)

  it("counts the silence of a server from the start of the current leadership", function()
    local w <close>, says = cluster()
    w:advance(20000)
    w:isolate "n3"
    w.n1:admin("transfer", { id = "n2" })
    w:advance(400)
    local view = next_view(w, says)
    assert.equal("n2", view.leader)
    assert.is_true(view.members[3].silent_ms < 700, view.members[3].silent_ms)
    assert.is_true(view.members[3].silent_ms > 0)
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

describe("an answer that would remove more than a minority of the votes", function()
  it("can still transfer leadership", function()
    local w <close>, says = cluster()
    w:advance(4500)
    says.review = { { "evict", "n2" }, { "demote", "n3" }, { "leader", "n2" } }
    next_view(w, says)
    assert.is_true(w.n2.host:is_leader())
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n2))
    assert.equal("leader n2", status(w.n1).done_last)
  end)

  it("can still evict a learner", function()
    local w <close>, says = cluster()
    join(w, "n4")
    says.review = { { "evict", "n2" }, { "evict", "n3" }, { "evict", "n4" } }
    next_view(w, says)
    says.review = {}
    w:settle()
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
    assert.same({ 2, "evict n4" }, { status(w.n1).rejected, status(w.n1).done_last })
  end)

  it("is logged with a specific reason for each action that has one", function()
    local w <close>, says = cluster()
    says.review = { { "evict", "n1" }, { "evict", "n2" }, { "admit", "learner" } }
    next_view(w, says)
    assert.equal(1, w.n1:logged "evict n1: it leads: transfer leadership first")
    assert.equal(
      1,
      w.n1:logged "evict n2: it would take more than a minority of the votes at once"
    )
    assert.equal(1, w.n1:logged "admit learner: it was not asked to admit a server")
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
  end)

  it("is not assumed from repeated voters, learners or unknown ids", function()
    local w <close>, says = cluster { nodes = 5 }
    join(w, "n6")
    says.review = {
      { "evict", "n4" },
      { "demote", "n4" },
      { "evict", "n5" },
      { "evict", "n5" },
      { "evict", "n6" },
      { "promote", "n2" },
      { "leader", "n3" },
      { "evict", "n9" },
    }
    next_view(w, says)
    says.review = {}
    w:settle()
    assert.equal("n1 voter, n2 voter, n3 voter, n5 voter, n6 learner", roles(w.n1))
    assert.equal("evict n4", status(w.n1).done_last)
  end)
end)

describe("a policy's action", function()
  it("matches a server only by its whole id, even if the text has a zero byte", function()
    local w <close>, says = cluster()
    for _, text in ipairs {
      "n3\0",
      "n3\0n2",
      "n3 ",
      "n",
      "",
      ("i"):rep(64),
      ("i"):rep(65),
      ("i"):rep(9000),
    } do
      for _, verb in ipairs { "evict", "demote", "leader" } do
        says.review = { { verb, text } }
        local before = status(w.n1).rejected
        next_view(w, says)
        says.review = {}
        w:settle()
        assert.equal(before + 1, status(w.n1).rejected)
        assert.matches("there is no such node", status(w.n1).rejection)
      end
    end
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
    assert.is_true(w.n1.host:is_leader())
  end)

  it("works for a server with an id of the maximum length", function()
    local w <close>, says = cluster()
    local id = ("i"):rep(64)
    local t = w.n1:admin(
      "add",
      { id = id, address = "127.0.0.1:6001", incarnation = 7, learner = true }
    )
    assert.equal("ok", (done(w, w.n1, t)))
    says.review = { { "evict", id } }
    next_view(w, says)
    says.review = {}
    w:settle()
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
  end)

  it("is ignored, not rejected, if it is already in effect or in progress", function()
    local w <close>, says = cluster()
    newcomer(w, "n4").held = true -- n4 does not catch up.
    w:connect_all()
    -- n4 is added to become a voter as soon as it has caught up.
    local t = w.n1:admin("add", { id = "n4", address = "127.0.0.1:5004", force = true })
    w:connect_all()
    assert.equal("ok", (done(w, w.n1, t)))
    says.review = { { "promote", "n4" }, { "leader", "n1" } }
    w:advance(5000)
    assert.same({ 0, 0 }, { status(w.n1).rejected, status(w.n1).done })
    assert.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
  end)

  it("that Raft declines is not counted, and succeeds at a later review", function()
    local w <close>, says = cluster()
    join(w, "n4")
    local before = status(w.n1).done -- This includes the admission of n4.
    says.review = false
    next_view(w, says)
    local request_id = status(w.n1).asked
    w:isolate "n4"
    w:advance(930)
    -- By now n4 has been silent for too long, and the Raft core checks the clock again.
    w.now = w.now + 80000
    w.n1.host:policy_decided(request_id, base.pack { { "promote", "n4" } })
    assert.same(
      { 0, before, "" },
      { status(w.n1).rejected, status(w.n1).done, status(w.n1).done_last }
    )
    w:heal "n4"
    w:advance(4500)
    says.review = { { "promote", "n4" } }
    next_view(w, says)
    w:settle()
    assert.same(
      { 0, before + 1, "promote n4" },
      { status(w.n1).rejected, status(w.n1).done, status(w.n1).done_last }
    )
    assert.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n1))
  end)

  it("may promote a learner if the responsive voters would be exactly a majority", function()
    local w <close>, says = cluster()
    join(w, "n4")
    w:isolate "n3"
    w:advance(1500)
    assert.equal(0, next_view(w, says).tolerance)
    says.review = { { "promote", "n4" } }
    next_view(w, says)
    w:settle()
    assert.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n1))
  end)

  -- The leader's process was suspended. Its information is outdated, and it does not know yet that
  -- it should step down.
  for word, reason in pairs {
    ["promote n4"] = "of the 4 voters that there would be 2 are heard: no majority",
    ["evict n3"] = "of the 2 voters that would be left 1 are heard: no majority",
    ["demote n3"] = "of the 2 voters that would be left 1 are heard: no majority",
    ["leader n2"] = "it does not keep up, or is not heard",
  } do
    it(
      "is rejected by a leader that was suspended and has heard no server since: " .. word,
      function()
        local w <close>, says = cluster()
        join(w, "n4")
        says.review = false
        next_view(w, says)
        local request_id = status(w.n1).asked
        w.now = w.now + 3000000
        w.n1.host:policy_decided(
          request_id,
          base.pack { { word:match "%a+", word:match "%w+$" } }
        )
        assert.same(
          { 1, word .. ": " .. reason },
          { status(w.n1).rejected, status(w.n1).rejection }
        )
        assert.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
      end
    )
  end

  it("may evict a learner even at a leader that was suspended", function()
    local w <close>, says = cluster()
    join(w, "n4")
    says.review = false
    next_view(w, says)
    local request_id = status(w.n1).asked
    w.now = w.now + 3000000
    w.n1.host:policy_decided(request_id, base.pack { { "evict", "n4" } })
    assert.same({ 0, "evict n4" }, { status(w.n1).rejected, status(w.n1).done_last })
    w:settle()
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n2))
  end)
end)

describe("leadership", function()
  it("moves at a policy's request exactly four election timeouts after the election", function()
    local w <close>, says = cluster()
    w:elect "n2"
    w:advance(200)
    w.now = w.now + 1500000
    elect_at_once(w, "n1")
    says.review = { { "leader", "n2" } }
    w:advance(3999)
    assert.is_true(w.n1.host:is_leader())
    w:advance(1)
    assert.is_true(w.n2.host:is_leader())
    assert.same({ 0, "leader n2" }, { status(w.n1).rejected, status(w.n1).done_last })
  end)

  it("does not move to a server that answers but lacks entries", function()
    local w <close>, says = cluster()
    w:advance(5000)
    w.n3.held = true
    w.n1:submit "x"
    w:advance(1500)
    says.review = { { "leader", "n3" } }
    w:advance(500)
    assert.is_true(w.n1.host:is_leader())
    assert.equal("leader n3: it does not keep up, or is not heard", status(w.n1).rejection)
    assert.equal(0, status(w.n1).done)
  end)
end)
