-- `moonclave sim` finds planted mistakes in an app's policy.lua, and none in the shipped policies.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = "return { commands = { ping = function() return true end } }"

local function app_with(files)
  local folder = shell.folder()
  files["fsm.lua"] = FSM
  for name, text in pairs(files) do
    shell.write(folder.path .. "/" .. name, text)
  end
  return folder
end

local SPREAD = [[
return { membership = { invariants = { spread = function(view)
  for _, voter in ipairs(view.voters) do
    if voter.zone ~= view.voters[1].zone then return true end
  end
  return false, "all voters are in zone " .. view.voters[1].zone
end } }, settings = { duration = 0.1 } }]]

-- Returns a policy that lets this code change the default policy's `plan`.
local function changing(code)
  local source = [[local default = require "moonclave.policy" {}
    return { plan = function(view) local plan = default.plan(view) %s return plan end }]]
  return source:format(code)
end

-- Each row has the mistake, the policy, the violated invariant, and a pattern for the report.
local MISTAKES = {
  {
    "mistakes milliseconds for seconds",
    changing [[
      for _, learner in ipairs(view.learners) do
        if learner.silent_ms > 600 and learner.silent_ms < 9000 then
          plan.remove = { learner.id }
        end
      end]],
    "policy_removes_only_dead",
    "the plan removes n%d, which is not dead: it has been silent for %d+ ms",
  },
  {
    "promotes and demotes in turn",
    changing [[
      local last = view.members[#view.members]
      if last.role == "learner" and last.healthy then table.insert(plan.voters, last.id) end]],
    "policy_settles",
    "asks to join.*(n%d) becomes a learner\n[^\n]*%1 becomes a voter\n[^\n]*%1 becomes a learner",
  },
  {
    "puts all voters into one zone",
    [[return require "moonclave.policy" { fixed_role = function(member)
      if member.zone ~= "a" then return "learner" end
    end }]],
    "policy_invariant spread",
    "all voters are in zone a\n  members:.*%(zone=a%): leader",
  },
  {
    "misspells a field",
    "return { admit = function(server) return server.labls.zone ~= nil end }",
    "policy_runs",
    "policy.lua:1: a member has no field `labls`.* events? to 1\n",
  },
  {
    "passes the leadership back and forth",
    changing 'plan.leader = view.leader == "n1" and "n2" or "n1"',
    "policy_settles",
    "becomes the leader 5 times.*events=none",
  },
}

describe("moonclave sim", function()
  for i, row in ipairs(MISTAKES) do
    local mistake, policy, invariant, pattern = table.unpack(row)
    it(
      ("finds a policy that %s, and prints a command that replays it%s"):format(
        mistake,
        i > 1 and " #extra" or ""
      ),
      function()
        local app <close> = app_with { ["policy.lua"] = policy, ["sim.lua"] = SPREAD }
        local code, report =
          shell.moonclave { "sim", app.path, "--jobs=1", "--shrink-seconds=600" }
        assert.equal(1, code, report)
        assert.matches("^seed %d+: " .. invariant .. " does not hold", report)
        assert.matches(pattern, report)
        local _, again = shell.run("%s", report:match "\nreplay: ([^\n]*)")
        local schedule = "schedule:.- does not hold"
        assert.equal(assert(report:match(schedule)), again:match(schedule))
      end
    )
  end

  it("tests the policy of the next version, and writes a page of that run #extra", function()
    local old <close> = app_with {}
    local new <close> =
      app_with { ["policy.lua"] = "return { plan = function() return 1 end }" }
    local page = old.path .. "/run.html"
    local code, report =
      shell.moonclave { "sim", old.path, "--deploy", new.path, "--trace", page }
    assert.equal(1, code, report)
    assert.matches("plan must return a table.*the next version is deployed", report)
    assert.matches("plan must return a table", shell.read(page))
  end)

  it("explains mistakes in the table `membership` of sim.lua", function()
    for fields, text in pairs {
      ["lables = {}"] = "membership has no field lables: did you mean labels?",
      ["join = function() return 'a' end"] = "membership.join: labels map names to strings",
      ["invariants = { x = function(view) return view.votrs end }"] = "sim.lua:1: the view has no",
    } do
      local app <close> =
        app_with { ["sim.lua"] = ("return { membership = { %s } }"):format(fields) }
      local code, report, complaint =
        shell.moonclave { "sim", app.path, "--jobs=1", "--shrink-seconds=0" }
      assert.equal(1, code)
      assert.matches(text, report .. complaint, 1, true)
    end
  end)
end)

describe("the simulator finds no mistake in", function()
  local function passes(path)
    for seed = 1, depth(1, 80) do
      local result = sim.run { app = path, seed = seed, replay = "events=1-10" }
      assert(result.ok, sim.report(result))
    end
  end

  it("the policy of examples/zones", function() passes "examples/zones" end)

  it("the default policy, which spreads the votes over the zones", function()
    local app <close> = app_with {
      ["sim.lua"] = [[
        local invariants = dofile("examples/zones/sim.lua").membership.invariants
        return { membership = { invariants = invariants } }]],
    }
    passes(app.path)
  end)

  it(
    "the StatefulSet policy, which gives votes to healthy pods and takes spare ones",
    function()
      local app <close> = app_with {
        ["sim.lua"] = [[
        local function votes(view)
          for _, pod in ipairs(view.members) do
            if pod.pin or pod.drained then return true end
          end
          -- A single pod waits if its vote would enlarge the majority while a voter is down.
          local ready = 0
          for _, pod in ipairs(view.learners) do ready = ready + (pod.healthy and 1 or 0) end
          local is_down = view.quorum + view.tolerance < #view.voters
          local waits = ready == 1 and is_down and #view.voters % 2 == 1
          for _, pod in ipairs(view.members) do
            local is_spare = not pod.healthy and pod.id >= "pod-3" and #view.voters > 3
            if pod.role == "voter" and is_spare then return false, pod.id .. " votes" end
            local is_due = pod.healthy and not (waits and pod.id >= "pod-3")
            if pod.role == "learner" and is_due then return false, pod.id .. " has no vote" end
          end
          return true
        end
        return { membership = {
          policy = "statefulset", labels = { {}, {}, {} }, invariants = { votes = votes },
        } }]],
      }
      passes(app.path)
    end
  )
end)
