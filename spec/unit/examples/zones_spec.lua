-- The example of a membership policy, in the VM in which a leader runs it. The last spec covers the
-- example's few commands.
local base = require "native.base"
local fsm = require "moonclave.fsm"
local merged = require "support.merged"
local policyvm = require "native.policyvm"

local NOON, NIGHT = 12 * 3600000, 3 * 3600000

local function server(id, zone, more)
  local one = merged({
    id = id,
    role = "voter",
    address = "127.0.0.1:5001",
    healthy = true,
    lag = 0,
    leader = false,
    priority = 0,
    promotable = false,
    silent_ms = 0,
    stable_ms = 100000,
    labels = { zone = zone },
  }, more)
  one.labels = base.object(one.labels)
  return one
end

local function decided(servers, more)
  local view = merged({
    leader = servers[1].id,
    quorum = 2,
    members = servers,
    term = 1,
    time = NOON,
    tolerance = 1,
    settings = { dead_ms = 1000000, stable_ms = 10000, lag_max = 1000, voters_min = 3 },
  }, more)
  local vm = policyvm.new()
  assert(vm:load(assert(fsm.bundle "examples/zones")))
  local words = {}
  for _, action in ipairs((base.unpack(assert(vm:decide(base.pack(view)))))) do
    words[#words + 1] = table.concat(action, " ")
  end
  return table.concat(words, ", ")
end

local function three(leader, more)
  local servers = { server("n1", "a"), server("n2", "b"), server("n3", "c") }
  servers[leader].leader = true
  for _, one in ipairs(more or {}) do
    servers[#servers + 1] = one
  end
  return servers
end

describe("the zones example", function()
  it(
    "is a valid policy",
    function() assert(policyvm.check(assert(fsm.bundle "examples/zones"))) end
  )

  it("admits only servers with a zone label, up to nine", function()
    assert.are.equal(
      "reject it has no zone: start it with --label zone=NAME",
      decided(three(1), { candidate = server("n4", nil) })
    )
    assert.are.equal("admit learner", decided(three(1), { candidate = server("n4", "b") }))
    local more = {}
    for i = 4, 9 do
      more[#more + 1] = server("n" .. i, "d")
    end
    assert.are.equal(
      "reject the cluster has nine members, which is enough",
      decided(three(1, more), { candidate = server("n10", "b") })
    )
  end)

  it("promotes learners by the default rules, but never replicas", function()
    local learner = { role = "learner", promotable = true }
    assert.are.equal("promote n4", decided(three(1, { server("n4", "d", learner) })))
    -- Zone a would hold a quorum by itself.
    assert.are.equal("", decided(three(1, { server("n4", "a", learner) })))
    learner.labels = { zone = "d", role = "replica" }
    local replica = server("n4", "d", learner)
    assert.are.equal("", decided(three(1, { replica })))
    local other = server("n5", "e", { role = "learner", promotable = true })
    assert.are.equal("promote n5", decided(three(1, { replica, other })))
  end)

  it("evicts dead servers only during the day", function()
    local dead = server("n4", "d", { healthy = false, silent_ms = 2000000, stable_ms = 0 })
    assert.are.equal("evict n4", decided(three(1, { dead })))
    assert.are.equal("", decided(three(1, { dead }), { time = NIGHT }))
  end)

  it("prefers a leader in zone a", function()
    assert.are.equal("", decided(three(1)))
    assert.are.equal("leader n1", decided(three(2)))
    local servers = three(2)
    servers[1].stable_ms = 5000
    assert.are.equal("", decided(servers))
  end)

  it("stores settings with its commands", function()
    local machine = fsm.new()
    assert.equal(
      "ok",
      (machine:load(assert(fsm.bundle "examples/zones"), {}, { index = 1, term = 1 }))
    )
    assert.equal(
      "ok",
      (machine:apply({ index = 2, term = 1 }, "set", { name = "color", value = "red" }))
    )
    assert.same(
      { value = "red", index = 2 },
      select(2, machine:query("get", { name = "color" }))
    )
    assert.equal(
      "bad_request",
      (machine:apply({ index = 3, term = 1 }, "set", { value = "red" }))
    )
  end)
end)
