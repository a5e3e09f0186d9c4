-- The lines in which `member` commands say what the membership policy will do.
local forecasts = require "moonclave.cli.forecast"
local fsm = require "moonclave.fsmcore"

local SETTINGS = { dead_ms = 60000, stable_ms = 1000, voters_min = 3 }
local VOTER, LEARNER = { role = "voter" }, { role = "learner" }

-- Returns the lines for a policy that always returns `plan`. n1 is the leader.
local function lines_of(plan, members)
  local view = { leader = "n1", members = {}, settings = SETTINGS }
  for i, given in ipairs(members) do
    view.members[i] = {
      id = "n" .. i,
      role = given.role,
      leader = i == 1,
      wiped = given.wiped,
      healthy = not given.silent_ms,
      silent_ms = given.silent_ms or 0,
      unhealthy_ms = given.silent_ms or 0,
      stable_ms = 0,
      labels = { zone = "a" },
    }
  end
  local policy = ("return { plan = function() return %s end }"):format(plan)
  local responses = {
    status = { policy = {} },
    ["app/bundles"] = { running = fsm.bundle { ["fsm.lua"] = "", ["policy.lua"] = policy } },
    ["policy/view"] = { view = view },
  }
  local forecast =
    forecasts.new { ask_leader = function(_, method) return responses[method] end }
  assert(forecast:update() and not forecast.idle, forecast.idle)
  return forecast:changes {}
end

describe("the forecast of a member command", function()
  it(
    "says that policy_voters_min keeps a vote that the plan takes away",
    function()
      assert.same(
        { "the policy wants to make n3 a learner, but policy_voters_min keeps 3 voters" },
        lines_of("{ voters = { 'n1', 'n2' } }", { VOTER, VOTER, VOTER })
      )
    end
  )

  it("does not apply policy_voters_min to an exchange, or to a wiped member", function()
    assert.same(
      { "the policy then makes n2 a learner", "the policy then makes n3 a voter" },
      lines_of("{ voters = { 'n1', 'n3' } }", { VOTER, VOTER, LEARNER })
    )
    local wiped = { role = "voter", wiped = true, silent_ms = 5000 }
    assert.same(
      { "the policy then removes n3" },
      lines_of("{ voters = { 'n1', 'n2' }, remove = { 'n3' } }", { VOTER, VOTER, wiped })
    )
  end)

  it("announces a removal only after a silence of policy_dead_ms", function()
    local dead = { role = "learner", silent_ms = SETTINGS.dead_ms }
    assert.same({
      "the policy wants to remove n2, but it has not been silent for policy_dead_ms",
      "the policy then removes n3",
    }, lines_of("{ voters = { 'n1' }, remove = { 'n2', 'n3' } }", { VOTER, LEARNER, dead }))
  end)
end)
