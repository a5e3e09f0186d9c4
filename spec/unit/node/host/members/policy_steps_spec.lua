-- Tests the steps that a leader takes towards the membership policy's plan, and what it reports.
local base = require "native.base"
local members = require "unit.node.host.members_support"
local support = require "unit.node.host.policy_support"

local join, roles = members.join, members.roles
local next_view, order, status = support.next_view, support.order, support.status

local function ids(text)
  local list = {}
  for number in text:gmatch "%d" do
    list[#list + 1] = "n" .. number
  end
  return list
end

-- Returns a plan. Nodes are given by their numbers, so "12" is n1 and n2.
local function plan(voters, leader, remove)
  return { voters = ids(voters), leader = ids(leader or "")[1], remove = ids(remove or "") }
end

-- Returns a cluster with these voters and learners, and what controls its policy. `zones` has a
-- letter for each node.
local function cluster(voters, learners, settings, zones)
  settings = settings or {}
  settings.policy_stable_ms = settings.policy_stable_ms or 2000
  local w, says = support.cluster { nodes = voters, settings = settings }
  for number = voters + 1, voters + learners do
    join(w, "n" .. number)
  end
  for at, zone in (zones or ""):gmatch "()(.)" do
    order(w, "labels", { id = "n" .. at, labels = { zone = zone } })
  end
  return w, says
end

-- Returns the voters of a view, with a star after the leader, such as "1*23".
local function voters_in(view)
  local text = ""
  for _, member in ipairs(view.members) do
    if member.role == "voter" then
      text = text .. member.id:sub(2) .. (member.leader and "*" or "")
    end
  end
  return text
end

-- Follows a plan for some time, and returns the sets of voters that the cluster went through.
local function follow(w, says, wanted, ms)
  says.plan, says.views = wanted, {}
  w:advance(ms or 1000)
  local path = {}
  for _, view in ipairs(says.views) do
    if voters_in(view) ~= path[#path] then path[#path + 1] = voters_in(view) end
  end
  return table.concat(path, " ")
end

local function silence(w, numbers, ms)
  for _, id in ipairs(ids(numbers)) do
    w:isolate(id)
  end
  w:advance(ms or 1500)
end

local function row_of(node, number) return node.host:members()[number] end

describe("a plan", function()
  it("that demotes three of six voters is followed one voter at a time", function()
    local w <close>, says = cluster(6, 0, { policy_voters_min = 3 })
    assert.equal("1*23456 1*2356 1*236 1*23", follow(w, says, plan "123"))
    assert.same({ 0, "" }, { status(w.n1).stuck_ms, status(w.n1).stuck_reason })
  end)

  it("that promotes two learners is followed one learner at a time", function()
    local w <close>, says = cluster(3, 2)
    assert.equal("1*23 1*234 1*2345", follow(w, says, plan "12345"))
  end)

  it("that replaces a voter exchanges the two in one change", function()
    local w <close>, says = cluster(3, 1, { policy_voters_min = 3 })
    assert.equal("1*23 1*24", follow(w, says, plan "124"))
    assert.equal(1, w.n1:logged "the policy makes n3 a learner")
    assert.equal(1, w.n1:logged "the policy makes n4 a voter")
  end)

  it("takes the vote of a silent voter first", function()
    local w <close>, says = cluster(3, 2)
    silence(w, "3")
    assert.equal("1*23 1*24 1*45", follow(w, says, plan "145"))
  end)

  it("takes no vote until the voter's replacement can have it", function()
    local w <close>, says = cluster(3, 1)
    silence(w, "4")
    assert.equal("1*23", follow(w, says, plan "124"))
    assert.equal("n4 cannot vote: it does not respond", status(w.n1).stuck_reason)
  end)

  it("gives no vote to a learner that answers but has not caught up", function()
    local w <close>, says = cluster(3, 1)
    w.n4.held = true
    w.n1:submit "x"
    w:advance(1500)
    assert.equal("1*23", follow(w, says, plan "1234"))
    assert.equal("n4 cannot vote: it has not caught up", status(w.n1).stuck_reason)
  end)

  it("takes no vote that is needed because another voter does not keep up", function()
    local w <close>, says = cluster(3, 0)
    w.n3.held = true
    w.n1:submit "x"
    w:advance(1500)
    assert.equal("1*23", follow(w, says, plan "13"))
    assert.matches("only 1 of 2 voters would respond and keep up", status(w.n1).stuck_reason)
  end)

  it("gives neither a vote nor the leadership to a member that is about to stop", function()
    local w <close>, says = cluster(3, 1)
    w:advance(16000)
    w.n3.host:leave()
    w.n4.host:leave()
    w:advance(200)
    assert.equal("1*23", follow(w, says, plan("1234", "3")))
    assert.equal("n4 cannot vote: it is about to stop", status(w.n1).stuck_reason)
  end)

  it("does not count on a voter that has been allowed to stop", function()
    local w <close>, says = cluster(3, 0)
    w.n2.host:leave()
    w:advance(500)
    assert.equal("1*23", follow(w, says, plan "12"))
    assert.matches("only 1 of 2 voters would respond", status(w.n1).stuck_reason)
  end)

  it("is stuck if too few of the remaining voters would respond", function()
    local w <close>, says = cluster(5, 0)
    silence(w, "45")
    assert.equal("1*2345", follow(w, says, plan "1245"))
    local reason = "n3 cannot lose its vote: only 2 of 4 voters would respond and keep up"
    assert.equal(reason, status(w.n1).stuck_reason)
  end)

  it("is not followed by a leader that was suspended and has heard nobody since", function()
    for _, wanted in ipairs { plan "1234", plan "12", plan("123", "2"), plan("123", "", "4") } do
      local w <close>, says = cluster(3, 1, { policy_dead_ms = 1000 })
      silence(w, "4", 16000)
      says.plan = false
      next_view(w, says)
      w:pass(3000)
      w.n1.host:policy_decided(status(w.n1).asked, base.pack(wanted))
      assert.equal("only 1 of 3 voters respond and keep up", status(w.n1).stuck_reason)
      assert.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
    end
  end)

  it("is stuck while its last step stays uncommitted", function()
    local w <close>, says = cluster(5, 0)
    w.n4.held, w.n5.held, w.n3.held = true, true, true
    follow(w, says, plan "1345", 5000)
    assert.equal("a change of membership is not committed yet", status(w.n1).stuck_reason)
    assert.is_true(status(w.n1).stuck_ms > 3000)
    w.n4.held, w.n5.held, w.n3.held = false, false, false
    w:advance(1000)
    assert.same({ 0, "" }, { status(w.n1).stuck_ms, status(w.n1).stuck_reason })
  end)

  it("that is stuck says for how long and why, and is logged once", function()
    local w <close>, says = cluster(4, 0, { policy_voters_min = 3 })
    assert.equal("1*234 1*24", follow(w, says, plan "12", 40000))
    local policy = status(w.n1)
    assert.equal("n4 cannot lose its vote: policy_voters_min is 3", policy.stuck_reason)
    assert.is_true(policy.stuck_ms > 39000 and policy.stuck_ms <= 40000, policy.stuck_ms)
    assert.equal(1, w.n1:logged "plan is stuck: n4 cannot lose its vote")
    follow(w, says, plan "124")
    assert.same({ 0, "" }, { status(w.n1).stuck_ms, status(w.n1).stuck_reason })
  end)

  it("is not shown between an operator's change and the next plan", function()
    local w <close>, says = cluster(3, 1)
    follow(w, says, { voters = ids "123", reasons = { n4 = "it is a spare" } })
    says.plan = false
    order(w, "promote", { id = "n4" })
    assert.same({}, { row_of(w.n1, 4).wanted, row_of(w.n1, 4).reason })
    follow(w, says, plan "1234", 5000)
    assert.equal("voter", row_of(w.n1, 4).wanted)
  end)

  it("is shown by the leader with each member's zone, wanted role and reason", function()
    local w <close>, says = cluster(3, 1, { policy_voters_min = 3 }, "ab")
    local wanted = plan("12", "2", "4")
    wanted.reasons = { n2 = "it is near", n3 = ("é"):rep(500) }
    follow(w, says, wanted)
    local shown = {}
    for i, row in ipairs(w.n1.host:members()) do
      shown[i] = { row.wanted, row.zone, row.reason, row.pin, row.drained }
    end
    assert.same({
      { "voter", "a" },
      { "leader", "b", "it is near" },
      { "learner", nil, ("é"):rep(100) },
      { "removed" },
    }, shown)
    assert.same({ "b" }, { row_of(w.n2, 2).zone, row_of(w.n2, 2).wanted })
  end)
end)

describe("on the way to a plan in three zones, no zone gets a majority", function()
  it("if voters are replaced", function()
    local w <close>, says = cluster(3, 2, nil, "abccb")
    assert.equal("1*23 1*24 1*45", follow(w, says, plan "145"))
  end)

  it("if voters are demoted", function()
    local w <close>, says = cluster(5, 0, nil, "abbca")
    assert.equal("1*2345 1*345 1*34", follow(w, says, plan "134"))
  end)

  it("if only the replacement of the leader is ready", function()
    local w <close>, says = cluster(3, 2, nil, "abcab")
    silence(w, "5", 16000)
    assert.equal("1*23 123* 23*4", follow(w, says, plan "345", 3000))
    assert.equal("n5 cannot vote: it does not respond", status(w.n3).stuck_reason)
  end)
end)

describe("the leadership", function()
  it("moves before the leader loses its vote", function()
    local w <close>, says = cluster(3, 1)
    assert.equal("1*23 12*3 2*34", follow(w, says, plan "234", 17000))
  end)

  it("moves to the leader's replacement if there is no other voter", function()
    local w <close>, says = cluster(1, 1)
    assert.equal("1* 1*2 12* 2*", follow(w, says, plan "2", 17000))
  end)

  it("moves only to a member that has been healthy for policy_stable_ms", function()
    local w <close>, says = cluster(3, 0, { policy_stable_ms = 5000 })
    w:advance(16000)
    silence(w, "2")
    assert.equal("1*23", follow(w, says, plan("123", "2")))
    assert.matches("n2 cannot lead: it does not respond", status(w.n1).stuck_reason)
    for _ = 1, 3 do -- n2 flaps.
      w:heal "n2"
      assert.equal("1*23", follow(w, says, says.plan, 4000))
      silence(w, "2")
    end
    w:heal "n2"
    assert.equal("1*23 12*3", follow(w, says, says.plan, 5500))
  end)

  it("is offered to a node that does not take over only after a pause", function()
    local w <close>, says = cluster(3, 0)
    local deliver = w.deliver
    function w:deliver(packet)
      if packet.name ~= "timeout_now" then deliver(self, packet) end
    end
    for _, step in ipairs { { 15500, 0 }, { 1000, 1 }, { 15000, 1 }, { 2000, 2 } } do
      assert.equal("1*23", follow(w, says, plan("123", "2"), step[1]))
      assert.equal(step[2], status(w.n1).done)
    end
  end)
end)

describe("a plan removes", function()
  it(
    "a voter only after it has been silent for policy_dead_ms, and demotes it first",
    function()
      local w <close>, says = cluster(4, 0, { policy_dead_ms = 5000 })
      assert.equal("1*234 1*23", follow(w, says, plan("123", "", "4"), 6000))
      silence(w, "4", 4500)
      assert.matches("n4 learner", roles(w.n1))
      assert.matches("until it has been silent for policy_dead_ms", status(w.n1).stuck_reason)
      w:advance(700)
      assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
      w:heal "n4"
      w:advance(12000)
      assert.is_true(w.n4:logged "was removed" > 0)
    end
  )

  it("no member that pauses for less than an election timeout", function()
    local w <close>, says = cluster(3, 1, { policy_dead_ms = 1 })
    says.plan = plan("123", "", "4")
    silence(w, "4", 650)
    assert.matches("n4 learner", roles(w.n1))
  end)

  it("a dead member although the leader changes more often than policy_dead_ms", function()
    local w <close>, says = cluster(3, 1, { policy_dead_ms = 50000 })
    says.plan = plan("123", "", "4")
    for _, id in ipairs { "n2", "n3" } do
      silence(w, "4", 20000)
      order(w, "transfer", { id = id })
    end
    w:advance(15000) -- n4 is dead, but the new leader has not seen enough of that itself.
    assert.matches("n4 learner", roles(w.n3))
    w:advance(1500)
    assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n3))
  end)

  it("a voter whose place an empty node has taken, even below policy_voters_min", function()
    local w <close>, says = cluster(3, 0, { policy_voters_min = 3 })
    w.n3:crash()
    w.n3:wipe()
    w.n3:start { join = { w.peers[1] } }
    w:connect_all()
    w:advance(1500)
    assert.is_true(says.view.members[3].wiped)
    assert.equal("1*23", follow(w, says, plan "12"))
    assert.equal("1*23 1*2", follow(w, says, plan("12", "", "3"), 200))
    assert.equal("remove n3", status(w.n1).done_last)
  end)
end)

describe("a pin", function()
  it("keeps a voter's vote, and a learner from getting one", function()
    local w <close>, says = cluster(3, 1)
    order(w, "promote", { id = "n4" })
    order(w, "demote", { id = "n3" })
    assert.equal("1*24", follow(w, says, plan("123", "3"), 20000))
    local learner, voter = row_of(w.n1, 3), row_of(w.n1, 4)
    assert.same({ "learner", "learner" }, { learner.pin, learner.wanted })
    assert.same(
      { "voter", "voter", "it is pinned as a voter" },
      { voter.pin, voter.wanted, voter.reason }
    )
    assert.same({ "leader", 0 }, { row_of(w.n1, 1).wanted, status(w.n1).stuck_ms })
  end)

  it("gives a vote to a replica, which is otherwise a learner", function()
    local w <close>, says = cluster(3, 1)
    local wanted = plan "123"
    wanted.replicas = { "n4" }
    assert.equal("1*23", follow(w, says, wanted))
    assert.same({ "replica", "" }, { row_of(w.n1, 4).wanted, status(w.n1).stuck_reason })
    order(w, "promote", { id = "n4" })
    assert.equal("1*234", follow(w, says, wanted))
    assert.equal("voter", row_of(w.n1, 4).wanted)
  end)

  it("lets a voter yield after policy_stable_ms of silence, until it returns", function()
    local w <close>, says = cluster(3, 1)
    order(w, "promote", { id = "n3" })
    silence(w, "3", 1200)
    assert.equal("1*23", follow(w, says, plan "12", 600))
    assert.equal("1*23 1*2", follow(w, says, plan "12"))
    w:heal "n3"
    assert.equal("1*2 1*23", follow(w, says, plan "12"))
  end)

  it("is carried out even while the policy fails", function()
    local w <close>, says = cluster(3, 1)
    silence(w, "4")
    order(w, "promote", { id = "n4" })
    w:heal "n4"
    assert.equal("1*23 1*234", follow(w, says, "policy.lua:1: no"))
  end)
end)

describe("a drained member", function()
  it("gains no vote, does not lead and is not removed, whatever the plan says", function()
    local w <close>, says = cluster(3, 1, { policy_dead_ms = 1000 })
    order(w, "drain", { id = "n3" })
    order(w, "drain", { id = "n4" })
    assert.equal("1*23", follow(w, says, plan("1234", "3"), 17000))
    assert.same({ "voter", "learner" }, { row_of(w.n1, 3).wanted, row_of(w.n1, 4).wanted })
    says.plan = plan("123", "", "4")
    silence(w, "4", 3000)
    local row = row_of(w.n1, 4)
    assert.same({ true, "learner", "it is drained" }, { row.drained, row.wanted, row.reason })
    assert.equal(0, status(w.n1).stuck_ms)
  end)

  it("is not replaced by a replica, so its drain is rejected", function()
    local w <close>, says = cluster(3, 1)
    order(w, "drain", { id = "n3" })
    follow(w, says, { voters = ids "123", replicas = { "n4" } })
    assert.error_matches(function() order(w, "drain", { id = "n2" }) end, "too few spares")
    follow(w, says, plan "123")
    order(w, "drain", { id = "n2" })
  end)

  it("can still be stopped after a plan that would make the majority depend on it", function()
    local w <close>, says = cluster(5, 0)
    order(w, "drain", { id = "n4" })
    order(w, "drain", { id = "n5" })
    assert.equal("1*2345", follow(w, says, plan "145"))
    local reason = "n2 cannot lose its vote: the majority would depend on a drained member"
    assert.equal(reason, status(w.n1).stuck_reason)
    assert.equal("1*2345 1*235 1*25", follow(w, says, plan "125"))
  end)

  it("loses a pinned vote to the plan", function()
    local w <close>, says = cluster(3, 1)
    order(w, "promote", { id = "n3" })
    order(w, "drain", { id = "n3" })
    assert.equal("1*23 1*24", follow(w, says, plan "124"))
  end)

  it("gives up the leadership at once, even while the policy is paused", function()
    local w <close> = cluster(3, 0)
    order(w, "pause")
    order(w, "drain", { id = "n1" })
    w:advance(300)
    assert.is_true(w.n2.host:is_leader())
  end)
end)

describe("oscillations", function()
  local function toggle(view) return plan(view.members[4].role == "voter" and "123" or "1234") end

  it("count the changes of a role that undo each other, and are forgotten later", function()
    local w <close>, says = cluster(3, 1, { policy_interval_ms = 1000 })
    follow(w, says, toggle, 25000)
    assert.equal(24, status(w.n1).oscillations)
    follow(w, says, support.keep, 301000)
    assert.equal(0, status(w.n1).oscillations)
  end)

  it("are forgotten when another app is deployed", function()
    local w <close>, says = cluster(3, 1)
    follow(w, says, toggle)
    follow(w, says, support.keep)
    assert.is_true(status(w.n1).oscillations > 2)
    order(w, "deploy", { bundle = "ANOTHER" })
    assert.equal(0, status(w.n1).oscillations)
  end)

  it("count a fight over the leadership, which moves once per 16 election timeouts", function()
    local w <close>, says = cluster(3, 0, { policy_interval_ms = 500 })
    local function next_one(view) return plan("123", tostring(view.leader:sub(2) % 3 + 1 | 0)) end
    assert.equal("1*23 12*3 123* 1*23 12*3", follow(w, says, next_one, 70000))
    assert.equal(2, status(w.n2).oscillations)
  end)

  it("do not count a vote that follows a member's health", function()
    local w <close>, says = cluster(4, 0)
    says.plan = function(view) return plan(view.members[4].healthy and "1234" or "123") end
    for _ = 1, 3 do
      silence(w, "4")
      w:heal "n4"
      w:advance(1000)
    end
    assert.same({ 6, 0 }, { status(w.n1).done, status(w.n1).oscillations })
  end)

  it("do not count a leadership that returns after an operator has moved it", function()
    local w <close>, says = cluster(3, 0)
    says.plan = plan("123", "1")
    for _ = 1, 3 do
      order(w, "transfer", { id = "n2" })
      w:advance(17000)
    end
    assert.same({ 3, 0 }, { status(w.n2).done, status(w.n1).oscillations })
  end)
end)
