-- Tests when the leader calls the membership policy, and which answers it accepts. A review asks
-- about all servers, and an admission asks about one node that wants to join.
local base = require "native.base"
local merged = require "support.merged"
local support = require "unit.node.host.policy_support"
local world = require "unit.node.host.world"

local elect_at_once, status = support.elect_at_once, support.status
local keep = support.keep
-- An answer that counts as a failure of the policy, if it is not ignored.
local NO_PLAN = base.pack "no plan"

local function cluster(policy, options)
  options = options or {}
  options.nodes, options.policy = options.nodes or 3, policy
  options.settings =
    merged({ policy_interval_ms = 500, policy_voters_min = 1 }, options.settings)
  return world.cluster(options)
end

local function add(w, id, options)
  return w.n1:admin("add", { id = id, address = "127.0.0.1:6001", incarnation = 7 }, options)
end

local function ids(node)
  local list = {}
  for _, member in ipairs(node.host:members()) do
    list[#list + 1] = member.id
  end
  return table.concat(list, " ")
end

-- Returns a table `asked` and a policy that never answers by itself. asked.review and asked.case
-- are the request ids of the latest review and the latest admission, which the spec can answer.
local function silent()
  local asked = { reviews = 0, cases = 0 }
  return asked,
    function(view, node)
      local kind = view.candidate and "case" or "review"
      asked[kind] = status(node).asked -- Request ids count from 1, as the number of calls does.
      asked[kind .. "s"] = asked[kind .. "s"] + 1
      return false
    end
end

-- Advances time until the leader requests its next review, and returns the request id.
local function next_review(w, asked)
  local before = asked.reviews
  while asked.reviews == before do
    w:advance(100)
  end
  return asked.review
end

describe("a policy", function()
  it("is not called for reviews or admissions before its app is loaded", function()
    local asked, policy = silent()
    local w <close> = cluster(policy)
    for _, id in ipairs { "n1", "n2", "n3" } do
      w[id]:crash()
    end
    for _, id in ipairs { "n1", "n2", "n3" } do
      w[id]:start()
    end
    w:connect_all()
    asked.reviews, asked.cases = 0, 0
    elect_at_once(w, "n1")
    w.n2.held, w.n3.held = true, true -- Nothing is committed, and so nothing is applied.
    local t = add(w, "n4")
    w:advance(900)
    assert.is_true(w.n1.host:is_leader())
    assert.is_false(w.n1.host:status().app.loaded)
    assert.same({ 0, 0 }, { asked.reviews, asked.cases })
    w.n2.held, w.n3.held = false, false
    w:advance(1000)
    assert.is_true(w.n1.host:status().app.loaded)
    assert.is_true(asked.reviews >= 1)
    assert.equal(1, asked.cases)
    assert.is_nil((w.n1:reply_to(t)))
  end)

  it("is still called if the app does not load, so the default policy can decide", function()
    local asked, policy = silent()
    local w <close> =
      world.new { nodes = 3, policy = policy, settings = { policy_interval_ms = 500 } }
    for _, id in ipairs { "n1", "n2", "n3" } do
      w[id]:start { bundle = "BROKEN" }
    end
    w:bootstrap()
    w:elect "n1"
    add(w, "n4")
    w:advance(2000)
    assert.is_false(w.n1.host:status().app.loaded)
    assert.same({ 1, 1 }, { asked.reviews, asked.cases })
  end)

  it("gets no reviews during a leadership transfer", function()
    local reviews = 0
    local w <close> = cluster(function(view)
      reviews = reviews + 1
      return keep(view)
    end, { settings = { policy_interval_ms = 100 } })
    w.n2.held = true -- n2 lacks the next entry, so the transfer waits for it.
    w.n1:submit "x"
    w:settle()
    w.n1:admin("transfer", { id = "n2" })
    w:settle()
    local before = reviews
    w:advance(600)
    assert.is_true(w.n1.host:is_leader())
    assert.equal(before, reviews)
    w.n2.held = false
    w:advance(1000)
    assert.is_true(w.n2.host:is_leader())
    assert.is_true(reviews > before)
  end)

  it(
    "is neither called nor active at a stopping leader, however long the stop takes",
    function()
      local asked, policy = silent()
      local w <close> = cluster(policy, { nodes = 1 })
      local request_id = next_review(w, asked)
      assert.is_true(status(w.n1).active)
      w.n1.held = true
      w.n1:submit "x"
      w.n1:iterate()
      w.n1.host:stop()
      w.n1.host:policy_decided(request_id, NO_PLAN)
      assert.equal(0, status(w.n1).failed)
      w.n1:iterate()
      assert.is_false(status(w.n1).active)
      w:advance(9000)
      assert.equal(0, w.n1.stopped)
      assert.same({ 1, 0, false }, { asked.reviews, status(w.n1).failed, status(w.n1).active })
    end
  )

  it(
    "is called only once for a request that was waiting when the leader was elected",
    function()
      local asked, policy = silent()
      local w <close> = cluster(policy)
      w:elect "n3"
      w:advance(200)
      w:isolate "n3"
      w.now = w.now + 1500000
      local t
      elect_at_once(w, "n1", function()
        -- There is no leader, so the request waits at n1.
        if not t and w.n1.leader ~= "n3" then t = add(w, "n4") end
      end)
      assert.is_truthy(t)
      w:advance(900)
      assert.is_true(w.n1.host:is_leader())
      assert.equal(1, asked.cases)
    end
  )
end)

describe("a policy's answer to a review", function()
  it("is accepted only once, and only for the pending request", function()
    local asked, policy = silent()
    local w <close> = cluster(policy)
    local request_id = next_review(w, asked)
    w.n1.host:policy_decided(request_id, NO_PLAN)
    assert.equal(1, status(w.n1).failed)
    w.n1.host:policy_decided(request_id, NO_PLAN)
    w.n1.host:policy_decided(0, NO_PLAN) -- The id 0 does not match, although no request is pending.
    assert.equal(1, status(w.n1).failed)
  end)

  it("is ignored by a deposed leader, even before its next event loop iteration", function()
    local asked, policy = silent()
    local w <close> = cluster(policy)
    local request_id = next_review(w, asked)
    w.now = w.now + 1500000 -- No node has heard n1 for this long.
    elect_at_once(w, "n2")
    w.n2:iterate()
    w:deliver_all(function(p) return p.to == "n1" end)
    assert.is_false(w.n1.host:is_leader())
    w.n1.host:policy_decided(request_id, NO_PLAN)
    assert.equal(0, status(w.n1).failed)
  end)

  it("is ignored if it is from an earlier term of the same leader", function()
    local asked, policy = silent()
    local w <close> = cluster(policy)
    local request_id = next_review(w, asked)
    w:elect "n2"
    w:advance(200)
    w.now = w.now + 1500000
    elect_at_once(w, "n1")
    w.n1.host:policy_decided(request_id, NO_PLAN)
    assert.equal(0, status(w.n1).failed)
    w:settle()
    w.n1.host:policy_decided(request_id, NO_PLAN)
    assert.equal(0, status(w.n1).failed)
  end)

  it("is ignored if a membership change or a transfer has begun since the review", function()
    local asked, policy = silent()
    local w <close> = cluster(policy)
    local request_id = next_review(w, asked)
    w.n2.held, w.n3.held = true, true
    add(w, "n4", { timeout_ms = 500 })
    w.n1:admin("labels", { id = "n1", labels = { rack = "3" } })
    w.n1:iterate()
    w.n1.host:policy_decided(request_id, NO_PLAN)
    assert.equal(0, status(w.n1).failed)
    w.n2.held, w.n3.held = false, false
    w:advance(1000)
    request_id = next_review(w, asked)
    w.n2.held = true
    w.n1:submit "x"
    w:settle()
    w.n1:admin("transfer", { id = "n2" })
    w.n1:iterate()
    w.n1.host:policy_decided(request_id, NO_PLAN)
    assert.is_true(w.n1.host:is_leader())
    assert.equal(0, status(w.n1).failed)
  end)

  it("is ignored if a membership change has been completed since the review", function()
    local asked, policy = silent()
    local w <close> = cluster(policy)
    local request_id = next_review(w, asked)
    support.order(w, "labels", { id = "n1", labels = { zone = "a" } })
    w.n1.host:policy_decided(request_id, NO_PLAN)
    assert.equal(0, status(w.n1).failed)
  end)

  it("is ignored, as is an admission, if the policy also reports an error", function()
    for _, case in ipairs { true, base.pack "never" } do
      local w <close> = cluster(
        function(view)
          return view.candidate and case or { voters = { "n1", "n2" } },
            "policy.lua:9: it broke then"
        end
      )
      local t = add(w, "n4")
      w:advance(1500)
      assert.equal("n1 n2 n3", ids(w.n1))
      local code, body = w.n1:reply_to(t)
      assert.equal("unavailable", code)
      assert.is_truthy(body.message:find("policy.lua:9: it broke then", 1, true), body.message)
      assert.same(
        { 0, "policy.lua:9: it broke then" },
        { status(w.n1).done, status(w.n1).problem }
      )
    end
  end)
end)

describe("a policy's answer to an admission", function()
  it("counts only if it is the first answer with the matching request id", function()
    local asked, policy = silent()
    local w <close> = cluster(policy)
    local t = add(w, "n4")
    w:settle()
    w.n1.host:policy_decided(asked.case + 7, base.pack "another's")
    w:advance(300)
    assert.is_nil((w.n1:reply_to(t)))
    w.n1.host:policy_decided(asked.case, base.pack(true))
    w.n1.host:policy_decided(asked.case, base.pack "on second thoughts")
    assert.equal(1, status(w.n1).done)
    w:advance(300)
    assert.equal("ok", (w.n1:reply_to(t)))
    assert.equal("n1 n2 n3 n4", ids(w.n1))
  end)

  it("is valid for one request, so the policy is called again for the next", function()
    local cases = 0
    local w <close> = cluster(function(view)
      if not view.candidate then return keep(view) end
      cases = cases + 1
      return base.pack("no " .. cases)
    end)
    for i = 1, 3 do
      local t = add(w, "n4")
      w:advance(300)
      local code, body = w.n1:reply_to(t)
      assert.same(
        { "membership_denied", "the membership policy rejects n4: no " .. i },
        { code, body.message }
      )
    end
  end)

  it("is awaited for exactly four election timeouts", function()
    local times = {}
    local w <close> = cluster(function(view, node)
      if view.candidate then times[#times + 1] = node.world.now end
      return not view.candidate and keep(view)
    end)
    add(w, "n4", { timeout_ms = 300 })
    w:settle()
    w:advance(3999)
    add(w, "n4", { timeout_ms = 1 })
    w:settle()
    assert.equal(1, #times)
    w:advance(1)
    add(w, "n4")
    w:settle()
    assert.equal(4000000, times[2] - times[1])
  end)

  it("is ignored if it arrives too late", function()
    local request_ids = {}
    local w <close> = cluster(function(view, node)
      if view.candidate then request_ids[view.candidate.id] = status(node).asked end
      return not view.candidate and keep(view)
    end)
    add(w, "n4", { timeout_ms = 300 })
    w:settle()
    add(w, "n5", { timeout_ms = 300 })
    w:settle()
    local late = { request_ids.n4, request_ids.n5 }
    w:advance(4500)
    add(w, "n6")
    w:settle()
    for _, request_id in ipairs(late) do
      w.n1.host:policy_decided(request_id, base.pack(true))
    end
    assert.equal(0, status(w.n1).done)
    w:advance(500)
    assert.equal("n1 n2 n3", ids(w.n1))
  end)
end)
