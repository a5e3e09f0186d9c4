-- Tests how the membership policy admits nodes, when it is asked, and what happens if it fails or
-- is paused.
local base = require "native.base"
local members = require "unit.node.host.members_support"
local merged = require "support.merged"
local support = require "unit.node.host.policy_support"
local world = require "unit.node.host.world"

local newcomer, join, roles, done = members.newcomer, members.join, members.roles, members.done
local cluster, keep, order, status =
  support.cluster, support.keep, support.order, support.status

local function lenient_cluster(policy)
  local settings = { policy_interval_ms = 500, policy_voters_min = 1 }
  return world.cluster { nodes = 3, policy = policy, settings = settings }
end

local function add(w, id, more)
  local arguments = merged({ id = id, address = "127.0.0.1:6001", incarnation = 7 }, more)
  return w.n1:admin("add", arguments)
end

describe("labels", function()
  it("are given at a join, set and removed by operators, and shown to the policy", function()
    local w <close>, says = cluster()
    join(w, "n4", { labels = base.pack { zone = "b" } })
    assert.are.same({ zone = "b" }, says.case.candidate.labels)
    w:advance(600)
    assert.are.same({ zone = "b" }, says.view.members[4].labels)
    local labels = base.object { zone = "c", rack = "7" }
    assert.are.equal(
      "ok",
      (done(w, w.n1, w.n1:admin("labels", { id = "n1", labels = labels })))
    )
    assert.are.equal(
      "ok",
      (done(w, w.n1, w.n1:admin("labels", { id = "n4", labels = { zone = base.null } })))
    )
    w:advance(600)
    assert.are.same({ zone = "c", rack = "7" }, says.view.members[1].labels)
    assert.are.same({}, says.view.members[4].labels)
  end)

  it("are rejected if they are malformed or reserved, or the server is unknown", function()
    local w <close> = cluster()
    for _, row in ipairs {
      { { id = "n1" }, "bad_request", "`labels` is a map of names to texts, or to null" },
      { { id = "n1", labels = 5 }, "bad_request", "`labels` is a map of names to texts" },
      {
        { id = "n1", labels = { zone = 5 } },
        "bad_request",
        "`labels` is a map of names to texts",
      },
      { { id = "n1", labels = { ["moonclave.pin"] = "voter" } }, "bad_request", "reserved" },
      {
        { id = "n1", labels = { ["moonclave.pin"] = base.null } },
        "bad_request",
        "reserved",
      },
      { { id = "n9", labels = { zone = "a" } }, "not_found", "there is no node n9" },
    } do
      local code, body = done(w, w.n1, w.n1:admin("labels", row[1]))
      assert.are.equal(row[2], code)
      assert.is_truthy(body.message:find(row[3], 1, true), body.message)
    end
  end)
end)

describe("a server that joins", function()
  it("becomes a voter only when the policy promotes it", function()
    local w <close>, says = cluster()
    join(w, "n4")
    w:advance(5000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
    assert.is_true(says.view.members[4].stable_ms > 3000)
    says.plan = { voters = { "n1", "n2", "n3", "n4" } }
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n4))
    assert.are.equal(1, w.n1:logged "the policy makes n4 a voter")
    assert.are.equal("promote n4", status(w.n1).done_last)
  end)

  it("gets the policy's reason for a rejection, as does an operator without `force`", function()
    local w <close>, says = cluster()
    says.admit = support.rejects "not on a Friday"
    local node = join(w, "n4")
    assert.are.equal("membership_denied", node.fatal.code)
    assert.is_truthy(
      node.fatal.text:find(
        "the cluster does not accept n4: the membership policy rejects n4: "
          .. "not on a Friday",
        1,
        true
      ),
      node.fatal.text
    )
    node:restart()
    w:connect_all()
    local code, body = done(
      w,
      w.n1,
      w.n1:admin("add", { id = "n4", address = "127.0.0.1:5004", incarnation = 7 })
    )
    assert.are.same(
      { "membership_denied", "the membership policy rejects n4: not on a Friday" },
      { code, body.message }
    )
    code = done(
      w,
      w.n1,
      w.n1:admin(
        "add",
        { id = "n5", address = "127.0.0.1:5005", incarnation = 7, force = true }
      )
    )
    assert.are.equal("ok", code)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n5 learner", roles(w.n1))
  end)

  it("keeps asking while the policy fails, and is admitted once it works again", function()
    local w <close>, says = cluster()
    says.admit = "policy.lua:3: it is broken"
    local node = join(w, "n4")
    assert.is_nil(node.fatal)
    assert.is_true(node:logged "policy.lua:3: it is broken; asking again" > 0)
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
    assert.are.equal(
      1,
      w.n1:logged "the membership policy has failed, and nothing is changed: policy.lua:3"
    )
    local code, body = done(
      w,
      w.n1,
      w.n1:admin("add", { id = "n5", address = "127.0.0.1:5005", incarnation = 7 })
    )
    assert.are.equal("unavailable", code)
    assert.is_truthy(body.message:find("policy.lua:3: it is broken", 1, true))
    says.admit = true
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
  end)

  it("waits if the policy does not respond, and the policy is called again", function()
    local asked, answers = 0, false
    local w <close> = lenient_cluster(function(view)
      if not view.candidate then return keep(view) end
      asked = asked + 1
      return answers
    end)
    local node = join(w, "n4")
    w:advance(8000)
    assert.is_nil(node.fatal)
    assert.is_true(asked > 1 and asked < 6, asked)
    answers = true
    w:advance(6000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
  end)
end)

describe("a request to add a node", function()
  it("is answered when its entry is committed, however long that takes", function()
    local w <close> = cluster()
    newcomer(w, "n4")
    -- The request waits for n4's hello, and for the policy.
    local request_id = w.n1:admin("add", { id = "n4", address = "127.0.0.1:5004" })
    w:settle()
    w.n2.held, w.n3.held = true, true -- Their disks stall for several heartbeats.
    w:connect_all()
    w:advance(700)
    assert.is_nil(w.n1:reply_to(request_id))
    w.n2.held, w.n3.held = false, false
    local code, body = done(w, w.n1, request_id)
    assert.are.equal("ok", code, body.message)
  end)
end)

describe("a policy that", function()
  local VOTERS = "the plan's `voters` must list one or more members, each once"
  local REMOVE =
    "the plan's `remove` must list members that are not among its voters, each once"
  local REPLICAS =
    "the plan's `replicas` must list members that are in no other list, each once"
  local LEADER = "the plan's `leader` must be one of its voters"
  local REASONS = "the plan's `reasons` must map ids of members to texts"
  local TWO, PLAN = { "n1", "n2" }, "its answer is not a plan"
  local function bytes(text)
    return function() return text end
  end
  for _, row in ipairs {
    { "raises", "policy.lua:7: it broke", "policy.lua:7: it broke" },
    { "returns a number", bytes(base.pack(7)), PLAN },
    { "returns a truncated plan", bytes(base.pack({ voters = TWO }):sub(1, -2)), PLAN },
    { "returns trailing bytes", bytes(base.pack { voters = TWO } .. "\xC0"), PLAN },
    { "returns no voters", { leader = "n1" }, PLAN },
    { "returns an empty list of voters", { voters = {} }, VOTERS },
    { "returns a number as an id", { voters = { "n1", 2 } }, VOTERS },
    { "names an unknown voter", { voters = { "n1", "n9" } }, VOTERS },
    { "names a voter with a zero byte after its id", { voters = { "n1", "n2\0" } }, VOTERS },
    { "names a voter twice", { voters = { "n1", "n1" } }, VOTERS },
    { "removes one of its voters", { voters = TWO, remove = { "n2" } }, REMOVE },
    { "removes an unknown node", { voters = TWO, remove = { "n9" } }, REMOVE },
    { "calls one of its voters a replica", { voters = TWO, replicas = { "n2" } }, REPLICAS },
    { "wants a leader without a vote", { voters = TWO, leader = "n3" }, LEADER },
    { "gives a number as a reason", { voters = TWO, reasons = { n3 = 5 } }, REASONS },
    { "gives a reason for an unknown node", { voters = TWO, reasons = { n9 = "x" } }, REASONS },
  } do
    it(row[1] .. " changes nothing, and its failure is logged once", function()
      local w <close>, says = cluster()
      says.plan = row[2]
      w:advance(1000)
      assert.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
      assert.equal("voter", w.n1.host:members()[3].wanted)
      assert.equal(1, w.n1:logged "the membership policy has failed, and nothing is changed")
      local policy = status(w.n1)
      assert.same(
        { true, row[3], 0, 10 },
        { policy.active, policy.problem, policy.done, policy.failed }
      )
    end)
  end

  it("works again no longer has a problem in the status", function()
    local w <close>, says = cluster()
    says.plan = "policy.lua:1: no"
    w:advance(1000)
    assert.are.equal("policy.lua:1: no", status(w.n1).problem)
    says.plan = keep
    w:advance(1000)
    assert.are.equal("", status(w.n1).problem)
  end)

  it("does not answer is called again after four election timeouts", function()
    local asked = 0
    local w <close> = lenient_cluster(function()
      asked = asked + 1
      return false
    end)
    w:advance(3500)
    assert.are.equal(1, asked)
    w:advance(2500)
    assert.are.equal(2, asked)
  end)
end)

describe("a policy's reviews", function()
  it("are requested exactly once per policy_interval_ms", function()
    local reviews = 0
    local w <close> = lenient_cluster(function(view)
      reviews = reviews + 1
      return keep(view)
    end)
    w:advance(500)
    local before = reviews
    w:advance(5000)
    assert.are.equal(before + 10, reviews)
  end)

  it("resume four election timeouts after one that was not answered", function()
    local times = {}
    local w <close> = lenient_cluster(function(_, node)
      times[#times + 1] = node.world.now
      return false
    end)
    w:advance(9000)
    -- Reviews are due every half second, so one is due after exactly four seconds.
    assert.are.equal(4000000, times[2] - times[1])
  end)

  it("are not requested while a membership change is in progress", function()
    local reviews = 0
    local w <close> = lenient_cluster(function(view)
      if view.candidate then return true end
      reviews = reviews + 1
      return keep(view)
    end)
    w.n2.held, w.n3.held = true, true
    add(w, "n4", { force = true })
    w:settle()
    local before = reviews
    w:advance(700)
    assert.are.equal(before, reviews)
    w.n2.held, w.n3.held = false, false
    w:advance(1000)
    assert.is_true(reviews > before)
  end)

  it("are requested only by the leader, and not while it is stopping", function()
    local by = {}
    local w <close> = lenient_cluster(function(view, node)
      by[node.id] = (by[node.id] or 0) + 1
      return keep(view)
    end)
    w:advance(3000)
    assert.is_nil(by.n2 or by.n3)
    w:elect "n2"
    local before = by.n1
    w:advance(3000)
    assert.are.equal(before, by.n1)
    assert.is_true(by.n2 >= 5)
    assert.are.same({ false, true }, { status(w.n1).active, status(w.n2).active })
    w.n2.host:stop()
    before = by.n2
    w:advance(2000)
    assert.are.equal(before, by.n2)
  end)
end)

describe("a request to join", function()
  it("is put to the policy once, and again only if one of its fields differs", function()
    local asked = {}
    local w <close> = lenient_cluster(function(view)
      if not view.candidate then return keep(view) end
      asked[#asked + 1] = view.candidate
      return false
    end)
    add(w, "n4")
    w:advance(1000)
    assert.are.equal(1, #asked)
    add(w, "n4")
    w:advance(1000)
    assert.are.equal(1, #asked)
    add(w, "n4", { incarnation = 8 })
    add(w, "n4", { address = "127.0.0.1:6002" })
    add(w, "n4", { labels = { zone = "a" } })
    add(w, "n4", { labels = { zone = "b" } })
    add(w, "n5")
    w:advance(100)
    assert.are.equal(6, #asked)
  end)

  it("waits for a free slot if the policy is already deciding 16 requests", function()
    local asked = {}
    local w <close> = lenient_cluster(function(view)
      if view.candidate then asked[view.candidate.id] = (asked[view.candidate.id] or 0) + 1 end
      return not view.candidate and keep(view)
    end)
    local function sum()
      local count = 0
      for _, times in pairs(asked) do
        count = count + times
      end
      return count
    end
    for i = 1, 17 do
      add(w, "s" .. i)
    end
    w:advance(3800)
    assert.are.same({ 16, 1 }, { sum(), asked.s16 })
    w:advance(400)
    assert.are.equal(32, sum())
    assert.are.equal(w.n1.host:status().waiting, 17)
  end)

  it("does not use a decision for another request, or one that has expired", function()
    local answer, views = nil, {}
    local w <close> = lenient_cluster(function(view)
      if view.candidate then views[#views + 1] = view end
      return not view.candidate and keep(view) or answer or false
    end)
    local first = w.n1:admin(
      "add",
      { id = "n4", address = "127.0.0.1:6001", incarnation = 7 },
      { timeout_ms = 500 }
    )
    w:settle()
    local before = #views
    w:advance(600)
    assert.are.equal("unavailable", (w.n1:reply_to(first)))
    w.n1.host:policy_decided(status(w.n1).asked + 100, base.pack(true))
    w:advance(4000)
    answer = base.pack "it is late"
    local second = add(w, "n4")
    w:advance(500)
    assert.is_true(#views > before)
    assert.are.equal("membership_denied", (w.n1:reply_to(second)))
  end)

  it("is rejected with the policy's reason, truncated to 400 bytes", function()
    local w <close> = lenient_cluster(
      function(view) return view.candidate and base.pack(("r"):rep(2000)) or keep(view) end
    )
    local request_id = add(w, "n4")
    w:advance(500)
    local code, body = w.n1:reply_to(request_id)
    assert.are.equal("membership_denied", code)
    assert.are.equal("the membership policy rejects n4: " .. ("r"):rep(400), body.message)
  end)

  it("is admitted only by the answer true", function()
    for _, answer in ipairs {
      "",
      base.pack(false),
      base.pack(1),
      base.pack(true) .. "\xC0",
      { voters = { "n1" } },
    } do
      local w <close> = lenient_cluster(
        function(view) return view.candidate and answer or keep(view) end
      )
      local request_id = add(w, "n4")
      w:advance(500)
      local code, body = w.n1:reply_to(request_id)
      assert.are.equal("unavailable", code)
      local text =
        "the membership policy has failed, so no node can join: it is to admit or to reject"
      assert.is_truthy(body.message:find(text, 1, true), body.message)
      assert.are.equal(3, #w.n1.host:members())
    end
  end)
end)

describe("a paused policy", function()
  it("changes no role and no leader under any leader, until it is resumed", function()
    local w <close>, says = cluster { settings = { policy_stable_ms = 0 } }
    order(w, "pause")
    says.plan = { voters = { "n1", "n2" }, leader = "n1" }
    order(w, "transfer", { id = "n2" })
    w:advance(20000)
    assert.same({ "n2", "n1 voter, n2 voter, n3 voter" }, { w.n1.leader, roles(w.n2) })
    assert.same(
      { true, true, 0 },
      { status(w.n2).paused, status(w.n3).paused, status(w.n2).stuck_ms }
    )
    order(w, "resume")
    w:advance(1000)
    assert.same({ "n1", "n1 voter, n2 voter, n3 learner" }, { w.n1.leader, roles(w.n2) })
  end)

  it("still admits nodes as learners, and a pinned voter gets its vote", function()
    local w <close>, says = cluster()
    order(w, "pause")
    join(w, "n4")
    assert.equal("n4", says.case.candidate.id)
    w:isolate "n4"
    w:advance(2000)
    order(w, "promote", { id = "n4" })
    assert.matches("n4 learner", roles(w.n1))
    w:heal "n4"
    w:advance(2000)
    assert.matches("n4 voter", roles(w.n1))
  end)
end)

describe("a shorter policy_interval_ms", function()
  it("applies without waiting for the end of the longer one", function()
    local w <close>, says = cluster { settings = { policy_interval_ms = 600000 } }
    order(w, "config", { policy_interval_ms = 100 })
    w:advance(1000)
    assert.is_true(#says.views >= 9)
  end)
end)
