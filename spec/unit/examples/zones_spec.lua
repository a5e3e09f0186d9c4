-- The example of a membership policy, in the VM in which a leader runs it. The last spec covers the
-- example's few commands.
local fsm = require "moonclave.fsmcore"
local shell = require "support.shell"
local views = require "support.units.policy_views"

local NIGHT = 3 * 3600000

local function new_policy() return views.policy(shell.read "examples/zones/policy.lua") end

-- Runs the policy once per second for three voters that are `rtt_ms` apart. `shares(second)`
-- returns the load of each. Returns the changes of leader, as in "60 b1, 200 a1".
local function moves(seconds, rtt_ms, shares)
  local policies = { a1 = new_policy(), b1 = new_policy(), c1 = new_policy() }
  local leader, changes = "a1", {}
  for second = 0, seconds do
    local view = views.view((("a1 b1 c1"):gsub(leader, "%0*")))
    view.time, view.term = view.time + second * 1000, #changes + 1
    for i, member in ipairs(view.members) do
      member.load, member.rtt_ms = shares(second)[i], member.leader and 0 or rtt_ms
    end
    local wanted = policies[leader](view).leader
    if wanted and wanted ~= leader then
      leader, changes[#changes + 1] = wanted, second .. " " .. wanted
    end
  end
  return table.concat(changes, ", ")
end

describe("the zones example", function()
  it("admits only servers with a zone label, up to nine", function()
    local function answer(members, candidate)
      local view = views.view(members)
      view.candidate = views.view(candidate).members[1]
      return new_policy()(view)
    end
    assert.is_true(answer("a1* b1 c1", "b2?"))
    assert.matches("it has no zone", answer("a1* b1 c1", "4?"))
    assert.matches("has nine members", answer("a1* a2 a3 b1 b2 b3 c1 c2 c3", "d1?"))
  end)

  it(
    "gives votes by the default rules, but never to replicas",
    function()
      assert.equal("a1 b1 c1 e1", views.words(new_policy()(views.view "a1* b1 c1 d1?r e1?")))
    end
  )

  it("removes dead servers only during the day", function()
    local view = views.view "a1* b1 c1 d1!"
    assert.equal("a1 b1 c1, remove d1", views.words(new_policy()(view)))
    view.time = NIGHT
    assert.equal("a1 b1 c1", views.words(new_policy()(view)))
  end)

  it("lets the leader follow the load after a minute, and stay when the load ends", function()
    local day = { { 0.1, 0.8, 0.1 }, { 0, 0.3, 0.7 }, { 0, 0, 0 } }
    assert.equal("60 b1, 360 c1", moves(899, 70, function(s) return day[s // 300 + 1] end))
  end)

  it("does not move the leader for bursts, for nearly even load, or to a near zone", function()
    local bursts, even = { { 0, 1, 0 }, { 0, 0, 1 } }, { { 0.4, 0.6, 0 }, { 0.6, 0.4, 0 } }
    assert.equal("", moves(600, 70, function(s) return bursts[s // 50 % 2 + 1] end))
    assert.equal("", moves(600, 70, function(s) return even[s // 100 % 2 + 1] end))
    assert.equal("", moves(200, 2, function() return bursts[1] end))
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
