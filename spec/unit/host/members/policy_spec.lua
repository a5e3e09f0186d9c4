-- Tests the membership policy: the view that it is given, which of its actions are carried out, and
-- the limits of both.
local base = require "native.base"
local members = require "unit.host.members_support"
local merged = require "support.merged"
local world = require "unit.host.world"

local newcomer, join, roles, done = members.newcomer, members.join, members.roles, members.done
local SETTINGS = { policy_interval_ms = 500, policy_voters_min = 2 }

local function cluster(policy, options)
  options = options or {}
  options.nodes = options.nodes or 3
  options.policy = policy
  options.settings = merged(SETTINGS, options.settings)
  return world.cluster(options)
end

-- Returns a table `says` and a policy that answers with says.admit or says.review. A string is
-- returned as an error.
local function fake_policy()
  local says = { admit = { { "admit", "learner" } }, review = {} }
  return says,
    function(view)
      if view.candidate then
        says.server = view.candidate
        if type(says.admit) == "string" then return nil, says.admit end
        return says.admit
      end
      says.view = view
      local review = says.review
      if says.once then says.review = {} end
      if type(review) == "string" then return nil, review end
      return review
    end
end

local function policy_status(node) return node.host:status().policy end

local function lenient_cluster(policy, options)
  options = options or {}
  options.nodes, options.policy = options.nodes or 3, policy
  options.settings = options.settings or { policy_interval_ms = 500, policy_voters_min = 1 }
  return world.cluster(options)
end

local function add(w, id, more)
  local arguments = merged({ id = id, address = "127.0.0.1:6001", incarnation = 7 }, more)
  return w.n1:admin("add", arguments)
end

local function status(node) return node.host:status().policy end

describe("a policy's view", function()
  it("has every server as the leader sees it, and the default policy's settings", function()
    local says, policy = fake_policy()
    local w <close> =
      cluster(policy, { settings = { policy_stable_ms = 7000, policy_dead_ms = 60000 } })
    w:advance(3000)
    local view = says.view
    assert.are.same(
      { "n1", 2, 1, w.n1.term },
      { view.leader, view.quorum, view.tolerance, view.term }
    )
    assert.are.same(
      { dead_ms = 60000, stable_ms = 7000, lag_max = 1000, voters_min = 2 },
      view.settings
    )
    assert.is_true(math.abs(w:time() - view.time) < 300) -- the replicated time
    assert.is_nil(view.candidate)
    assert.are.equal(3, #view.members)
    local own, other = view.members[1], view.members[2]
    assert.are.same(
      { "n1", "voter", true, true, 0.0 },
      { own.id, own.role, own.leader, own.healthy, own.silent_ms }
    )
    assert.are.same({ "n2", w.peers[2], "voter", false, true, 0, false, 0 }, {
      other.id,
      other.address,
      other.role,
      other.leader,
      other.healthy,
      other.lag,
      other.promotable,
      other.priority,
    })
    assert.is_true(other.stable_ms >= 1000 and other.silent_ms < 300)
  end)

  it("counts silence and stable time from this node's election", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    w:isolate "n3"
    w:advance(6000)
    local silent = says.view.members[3]
    assert.is_true(silent.silent_ms > 5000 and silent.silent_ms < 7000)
    assert.are.same({ false, 0.0 }, { silent.healthy, silent.stable_ms })
    assert.are.equal(0, says.view.tolerance)
    w.n1:crash()
    w:heal "n3"
    w:elect "n2"
    w:isolate "n3"
    w:advance(1100)
    assert.are.equal("n2", says.view.leader)
    assert.is_true(says.view.members[3].silent_ms < 2000)
  end)

  it("counts the silence of a new server from when it was added", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    w:advance(20000)
    newcomer(w, "n4").held = true -- Its disk is stalled, so it does not respond.
    w:connect_all()
    w:advance(100)
    w:connect_all()
    w:advance(1500)
    local silent = says.view.members[4]
    assert.are.equal("n4", silent.id)
    assert.is_true(silent.silent_ms > 500 and silent.silent_ms < 3000, silent.silent_ms)
  end)

  it("of a joining node has its id, address and labels, except internal labels", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    newcomer(w, "n4")
    w:connect_all()
    local request_id = w.n1:admin(
      "add",
      { id = "n4", address = "127.0.0.1:5004", labels = { zone = "b", rack = "7" } }
    )
    w:connect_all()
    assert.are.equal("ok", (done(w, w.n1, request_id)))
    assert.are.same({ zone = "b", rack = "7" }, says.server.labels)
    assert.are.same(
      { "n4", "127.0.0.1:5004", "learner", false },
      { says.server.id, says.server.address, says.server.role, says.server.promotable }
    )
    w:advance(1000)
    assert.are.same({ zone = "b", rack = "7" }, says.view.members[4].labels)
  end)
end)

describe("labels", function()
  it("are given at a join, set and removed by operators, and shown to the policy", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    join(w, "n4", { labels = base.pack { zone = "b" } })
    assert.are.same({ zone = "b" }, says.server.labels)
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
    assert.is_true(says.view.members[4].promotable) -- Internal labels are not affected.
  end)

  it("are rejected if they are malformed or reserved, or the server is unknown", function()
    local _, policy = fake_policy()
    local w <close> = cluster(policy)
    for _, row in ipairs {
      { { id = "n1" }, "bad_request", "`labels` is a map of names to texts, or to null" },
      { { id = "n1", labels = 5 }, "bad_request", "`labels` is a map of names to texts" },
      {
        { id = "n1", labels = { zone = 5 } },
        "bad_request",
        "`labels` is a map of names to texts",
      },
      { { id = "n1", labels = { ["moonclave.wants"] = "voter" } }, "bad_request", "reserved" },
      {
        { id = "n1", labels = { ["moonclave.wants"] = base.null } },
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
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    join(w, "n4")
    w:advance(5000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
    assert.is_true(says.view.members[4].promotable)
    assert.is_true(says.view.members[4].stable_ms > 3000)
    says.review = { { "promote", "n4" } }
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n4))
    assert.are.equal(1, w.n1:logged "the policy makes n4 a voter")
    assert.are.equal("promote n4", policy_status(w.n1).done_last)
  end)

  it("becomes a voter as soon as it has caught up if the policy admits it as one", function()
    local says, policy = fake_policy()
    says.admit = { { "admit", "voter" } }
    local w <close> = cluster(policy)
    join(w, "n4")
    w:advance(2000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n1))
  end)

  it("gets the policy's reason for a rejection, as does an operator without `force`", function()
    local says, policy = fake_policy()
    says.admit = { { "reject", "not on a Friday" } }
    local w <close> = cluster(policy)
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
    local says, policy = fake_policy()
    says.admit = "policy.lua:3: it is broken"
    local w <close> = cluster(policy)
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
    says.admit = { { "admit", "learner" } }
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
  end)

  it("waits if the policy does not respond, and the policy is called again", function()
    local asked, answers = 0, false
    local w <close> = cluster(function(view)
      if not view.candidate then return {} end
      asked = asked + 1
      return answers and { { "admit", "learner" } }
    end)
    local node = join(w, "n4")
    w:advance(8000)
    assert.is_nil(node.fatal)
    assert.is_true(asked > 1 and asked < 6, asked)
    answers = true
    w:advance(6000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
  end)

  it("becomes a voter without a policy's decision once the policy is turned off", function()
    local _, policy = fake_policy()
    local w <close> = cluster(policy)
    join(w, "n4")
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
    w.n1:restart {
      settings = { policy_interval_ms = 0, election_timeout_ms = 1000, heartbeat_ms = 100 },
    }
    w:connect_all()
    w:advance(200)
    w:elect "n1"
    w:advance(1500)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n1))
    assert.is_false(policy_status(w.n1).active)
  end)
end)

describe("an operator's choice of role", function()
  it("overrides the policy: added servers vote, learners and demoted servers do not", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    newcomer(w, "n4")
    newcomer(w, "n5")
    w:connect_all()
    local learner = w.n1:admin("add", { id = "n4", address = "127.0.0.1:5004", learner = true })
    w:connect_all()
    assert.are.equal("ok", (done(w, w.n1, learner)))
    local voter = w.n1:admin("add", { id = "n5", address = "127.0.0.1:5005" })
    w:connect_all()
    assert.are.equal("ok", (done(w, w.n1, voter)))
    says.review = { { "promote", "n4" } }
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner, n5 voter", roles(w.n1))
    assert.are.equal(1, w.n1:logged "policy: promote n4: an operator wants it to be a learner")
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("demote", { id = "n5" }))))
    says.review = { { "promote", "n5" } }
    w:advance(2000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner, n5 learner", roles(w.n1))
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("promote", { id = "n5" }))))
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner, n5 voter", roles(w.n1))
  end)
end)

describe("a request to add a node", function()
  it("is answered when its entry is committed, however long that takes", function()
    local _, policy = fake_policy()
    local w <close> = cluster(policy)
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

describe("a server", function()
  it("that the policy evicts is removed, and learns of it", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    w:isolate "n3"
    w:advance(2000)
    says.review = { { "evict", "n3" } }
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter", roles(w.n1))
    w:heal "n3"
    w:advance(12000)
    assert.is_true(w.n3:logged "was removed" > 0)
  end)

  it("that the policy demotes becomes a learner, and can be promoted again", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    says.review = { { "demote", "n3" } }
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 learner", roles(w.n1))
    says.review = { { "promote", "n3" } }
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
  end)

  it("that is silent gives its vote to a promoted learner in one change", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy, { settings = { policy_voters_min = 3 } })
    join(w, "n4")
    w:isolate "n3"
    w:advance(2000)
    says.review, says.once = { { "promote", "n4" }, { "demote", "n3" } }, true
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 learner, n4 voter", roles(w.n2))
    assert.are.equal(1, w.n1:logged "makes n3 a learner, because n4 takes its vote")
    assert.is_true(says.view.members[3].promotable)
  end)

  it("that responds keeps its vote when a learner is promoted", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    join(w, "n4")
    says.review, says.once = { { "promote", "n4" }, { "demote", "n3" } }, true
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n2))
  end)

  it("that the policy prefers becomes the leader after a minimum delay", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    says.review = { { "leader", "n2" } }
    w:advance(1500)
    assert.is_true(w.n1.host:is_leader())
    w:advance(5000)
    assert.is_true(w.n2.host:is_leader())
    says.review = { { "leader", "n1" } }
    w:advance(6000)
    assert.is_true(w.n1.host:is_leader())
    local term = w.n1.term
    says.review = { { "leader", "n1" } }
    w:advance(3000)
    assert.are.equal(term, w.n1.term)
  end)
end)

describe("the host rejects a policy's request, and logs the reason,", function()
  -- Each row has the title, the number of nodes, the isolated nodes, the policy's actions, the
  -- expected reason, and optional settings.
  local rows = {
    { "to remove the leader", 3, {}, { { "evict", "n1" } }, "evict n1: it leads" },
    { "to demote the leader", 3, {}, { { "demote", "n1" } }, "demote n1: it leads" },
    {
      "to remove an unknown server",
      3,
      {},
      { { "evict", "n9" } },
      "evict n9: there is no such node",
    },
    {
      "to remove a server with an empty id",
      3,
      {},
      { { "evict", "" } },
      "there is no such node",
    },
    {
      "to evict a voter below policy_voters_min",
      3,
      {},
      { { "evict", "n3" } },
      "evict n3: 2 voters would be left, and policy_voters_min is 3",
      { policy_voters_min = 3 },
    },
    {
      "to demote a voter below policy_voters_min",
      3,
      {},
      { { "demote", "n3" } },
      "demote n3: 2 voters would be left, and policy_voters_min is 3",
      { policy_voters_min = 3 },
    },
    {
      "to leave no responsive majority",
      5,
      { "n4", "n5" },
      { { "evict", "n3" } },
      "evict n3: of the 4 voters that would be left 2 are heard: no majority",
    },
    {
      "to evict more than a minority at once",
      3,
      {},
      { { "evict", "n2" }, { "evict", "n3" } },
      "evict n3: it would take more than a minority of the votes at once",
    },
    {
      "to evict and demote more than a minority at once",
      3,
      {},
      { { "evict", "n2" }, { "demote", "n3" } },
      "demote n3: it would take more than a minority of the votes at once",
    },
    { "to promote a voter", 3, {}, { { "promote", "n2" } }, "promote n2: it is a voter" },
    {
      "to admit a server during a review",
      3,
      {},
      { { "admit", "learner" } },
      "it was not asked to admit a server",
    },
    {
      "to make a silent server the leader",
      3,
      { "n3" },
      { { "leader", "n3" } },
      "leader n3: it does not keep up",
    },
  }
  for _, row in ipairs(rows) do
    it(row[1], function()
      local says, policy = fake_policy()
      local w <close> = cluster(policy, { nodes = row[2], settings = row[6] })
      for _, id in ipairs(row[3]) do
        w:isolate(id)
      end
      w:advance(3000)
      local before, term = roles(w.n1), w.n1.term
      says.review = row[4]
      w:advance(3000)
      assert.are.equal(before, roles(w.n1))
      assert.are.equal(term, w.n1.term)
      assert.are.equal(
        1,
        w.n1:logged(
          "rejected an action of the membership policy: .*" .. row[5]:gsub("%p", "%%%0")
        )
      )
      assert.is_truthy(policy_status(w.n1).rejection:find(row[5], 1, true))
      assert.is_true(policy_status(w.n1).rejected >= #row[4])
      assert.are.equal(0, policy_status(w.n1).done)
    end)
  end

  it("to make a learner the leader, or to promote one that has not caught up", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    join(w, "n4")
    says.review = { { "leader", "n4" } }
    w:advance(1000)
    assert.are.equal(1, w.n1:logged "leader n4: only a voter can lead")
    w:isolate "n4"
    w:advance(2000)
    says.review = { { "promote", "n4" } }
    w:advance(1000)
    assert.are.equal(1, w.n1:logged "promote n4: it has not caught up")
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
  end)

  it("to evict an unknown server, and carries out only the next safe action", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy, { nodes = 5 })
    says.review, says.once = { { "evict", "n9" }, { "evict", "n5" }, { "demote", "n4" } }, true
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n1))
  end)
end)

describe("a policy that", function()
  local answers = {
    {
      "raises",
      "policy.lua:7: attempt to index a nil value",
      "policy.lua:7: attempt to index a nil value",
    },
    { "returns malformed bytes", "\x81", "its answer is not a list of actions" },
    {
      "returns a number",
      require("native.base").pack(7),
      "its answer is not a list of actions",
    },
    {
      "returns an unknown action",
      { { "promote", "n2" }, { "explode", "n3" } },
      "its answer is not a list of actions",
    },
    {
      "returns an action with too many arguments",
      { { "evict", "n3", "n2" } },
      "its answer is not a list of actions",
    },
    { "returns a number as an id", { { "evict", 3 } }, "its answer is not a list of actions" },
  }
  for _, row in ipairs(answers) do
    it(row[1] .. " changes nothing, and its failure is logged once", function()
      local answer = row[2]
      local w <close> = cluster(function(_, _, _)
        if row[1] == "raises" then return nil, answer end
        return answer
      end)
      w:advance(5000)
      assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
      assert.are.equal(
        1,
        w.n1:logged "the membership policy has failed, and nothing is changed"
      )
      local policy = policy_status(w.n1)
      assert.are.same({ true, row[3], 0 }, { policy.active, policy.problem, policy.done })
      assert.is_true(policy.failed > 3 and policy.failed == policy.asked)
    end)
  end

  it("works again no longer has a problem in the status", function()
    local says, policy = fake_policy()
    local w <close> = cluster(policy)
    says.review = "policy.lua:1: no"
    w:advance(1000)
    assert.are.equal("policy.lua:1: no", policy_status(w.n1).problem)
    says.review = {}
    w:advance(1000)
    assert.are.equal("", policy_status(w.n1).problem)
  end)

  it("answers after another node has become the leader is ignored", function()
    local kept
    local w <close> = cluster(function(_, node)
      kept = kept or node
      return false
    end)
    w:advance(1000)
    assert.are.equal(w.n1, kept)
    w.n1.host:policy_decided(999, require("native.base").pack { { "evict", "n3" } })
    w:advance(500)
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
    local request_id = policy_status(w.n1).asked
    w:elect "n2"
    w.n1.host:policy_decided(request_id, require("native.base").pack { { "evict", "n3" } })
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n2))
  end)

  it("does not answer is called again after four election timeouts", function()
    local asked = 0
    local w <close> = cluster(function()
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
    local w <close> = lenient_cluster(function()
      reviews = reviews + 1
      return {}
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
      if view.candidate then return { { "admit", "learner" } } end
      reviews = reviews + 1
      return {}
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
    local w <close> = lenient_cluster(function(_, node)
      by[node.id] = (by[node.id] or 0) + 1
      return {}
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
      if not view.candidate then return {} end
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
      return not view.candidate and {}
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
      return not view.candidate and {} or answer or false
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
    w.n1.host:policy_decided(status(w.n1).asked + 100, base.pack { { "admit", "voter" } })
    w:advance(4000)
    answer = { { "reject", "it is late" } }
    local second = add(w, "n4")
    w:advance(500)
    assert.is_true(#views > before)
    assert.are.equal("membership_denied", (w.n1:reply_to(second)))
  end)

  it("is rejected with the policy's reason, truncated to 400 bytes", function()
    local w <close> = lenient_cluster(
      function(view) return view.candidate and { { "reject", ("r"):rep(2000) } } or {} end
    )
    local request_id = add(w, "n4")
    w:advance(500)
    local code, body = w.n1:reply_to(request_id)
    assert.are.equal("membership_denied", code)
    assert.are.equal("the membership policy rejects n4: " .. ("r"):rep(400), body.message)
  end)

  it("is admitted only by an answer with exactly one valid admit action", function()
    for _, answer in ipairs {
      {},
      { { "admit", "learner" }, { "admit", "learner" } },
      { { "admit", "leader" } },
      { { "promote", "n2" } },
    } do
      local w <close> = lenient_cluster(
        function(view) return view.candidate and answer or {} end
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

describe("leadership", function()
  it("is moved by a policy only after the leader has led for four election timeouts", function()
    local wants, asked = "n2", false
    local w <close> = lenient_cluster(
      function(view) return not view.candidate and asked and { { "leader", wants } } or {} end,
      { settings = { policy_interval_ms = 100, policy_voters_min = 1 } }
    )
    w:elect "n3"
    w:elect "n1"
    local began = w.now
    asked = true
    w:advance(3800)
    assert.is_true(w.n1.host:is_leader())
    w:isolate "n2"
    wants = "n3"
    w:advance(1200)
    assert.is_true(w.n3.host:is_leader(), (w.now - began) // 1000)
  end)

  it("is offered to a node that does not take over once per 16 election timeouts", function()
    local w <close> = lenient_cluster(
      function(view) return not view.candidate and { { "leader", "n2" } } or {} end
    )
    local deliver = w.deliver
    function w:deliver(packet)
      if packet.name ~= "timeout_now" then deliver(self, packet) end
    end
    -- The first transfer begins four election timeouts after the election.
    for _, step in ipairs { { 5000, 1 }, { 14500, 1 }, { 1500, 2 } } do
      w:advance(step[1])
      assert.same({ true, step[2] }, { w.n1.host:is_leader(), status(w.n1).done })
    end
  end)
end)

describe("a rejected action of a policy", function()
  it("is logged only once, as long as there are at most eight different ones", function()
    local round = 0
    local w <close> = lenient_cluster(function(view)
      if view.candidate then return false end
      round = round + 1
      return { { "evict", "s" .. round % 8 } }
    end)
    w:advance(12000)
    assert.are.equal(8, w.n1:logged "rejected an action of the membership policy")
    assert.is_true(status(w.n1).rejected > 20)
  end)

  it("is reported with its argument truncated to 80 bytes", function()
    local long = ("x"):rep(300)
    local w <close> = lenient_cluster(
      function(view) return not view.candidate and { { "evict", long } } or {} end
    )
    w:advance(1000)
    assert.are.equal(
      "evict " .. ("x"):rep(80) .. ": there is no such node",
      status(w.n1).rejection
    )
  end)
end)
