-- Membership policies in the test kit: labels, nodes that join, and time that is skipped.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local HOUR, FSM = 3600, "return { commands = { ping = function() return true end } }"
local THREE = { n1 = "voter", n2 = "voter", n3 = "voter" }

local function cluster_with(policy, options)
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", FSM)
  if policy then shell.write(folder.path .. "/policy.lua", policy) end
  options = options or {}
  options.app = folder.path
  return sim.cluster(options)
end

-- Returns a policy that runs this code, and then returns the default policy's `plan`.
local function planning(code)
  local source = [[local default = require "moonclave.policy" {}
    return { plan = function(view) local plan = default.plan(view) %s return plan end }]]
  return source:format(code)
end

describe("a cluster of the test kit", function()
  it("replaces a dead voter by the default policy if the app has none", function()
    local cluster <close> = cluster_with()
    cluster:crash "n3"
    assert(cluster:join "n4")
    assert.equal("learner", cluster:roles().n4)
    assert.is_true(cluster:command("ping", {}, { node = "n4" }))
    cluster:run(24 * HOUR - 60)
    assert.same({ "learner", "voter" }, { cluster:roles().n3, cluster:roles().n4 })
    cluster:run(120)
    assert.is_nil(cluster:roles().n3)
    cluster:restart "n3"
    cluster:run(10)
    assert.is_false(cluster:up "n3")
    assert(cluster:join "n3")
    assert.equal("learner", cluster:roles().n3)
  end)

  it("keeps its majority if the replacement of a dead voter dies too", function()
    local cluster <close> = cluster_with()
    cluster:crash "n3"
    assert(cluster:join "n4")
    cluster:run(60)
    assert.equal("voter", cluster:roles().n4)
    cluster:crash "n4"
    cluster:run(60)
    assert.is_true(cluster:command("ping", {}))
    cluster:restart "n3"
    cluster:run(60)
    assert.same({ n1 = "voter", n2 = "voter", n3 = "voter", n4 = "learner" }, cluster:roles())
    cluster:restart "n4"
    cluster:run(60)
    assert.same({ n1 = "voter", n2 = "voter", n3 = "voter", n4 = "voter" }, cluster:roles())
  end)

  it("keeps its majority if a pod joins and dies while one of the base is down", function()
    local cluster <close> = cluster_with(nil, { policy = "statefulset" })
    cluster:crash "pod-2"
    assert(cluster:join "pod-3")
    cluster:run(60)
    cluster:crash "pod-3"
    cluster:run(60)
    assert.is_true(cluster:command("ping", {}))
    cluster:restart "pod-3"
    assert(cluster:join "pod-4")
    cluster:run(60)
    local roles = cluster:roles()
    assert.same(
      { "voter", "voter", "voter" },
      { roles["pod-2"], roles["pod-3"], roles["pod-4"] }
    )
  end)

  it("survives a further failure once a new node has joined in a dead voter's zone", function()
    local labels = { { zone = "a" }, { zone = "b" }, { zone = "c" } }
    local cluster <close> = cluster_with(nil, { labels = labels })
    cluster:crash "n3"
    assert(cluster:join("n4", { zone = "c" }))
    cluster:run(20)
    cluster:crash "n1"
    assert.is_true(cluster:command("ping", {}))
  end)

  it("counts skipped time as stable or silent only while the member is so", function()
    local cluster <close> = cluster_with(planning [[
      log(view.members[3].stable_ms // 3600000, view.members[3].silent_ms // 3600000)
      plan.leader = "n1"]])
    local function after(hours)
      cluster:run(hours * HOUR + 60)
      return table.remove(cluster:log())
    end
    assert.equal("n1 policy: 5 0", after(5))
    cluster:crash "n3"
    assert.equal("n1 policy: 0 2", after(2))
    cluster:restart "n3"
    assert.equal("n1 policy: 1 0", after(1))
  end)

  it("gives the policy the labels and settings from its first call on", function()
    local cluster <close> = cluster_with(
      planning "log(view.members[1].zone .. view.members[2].labels.rack, view.settings.dead_ms)",
      { labels = { { zone = "a" }, { rack = "7" } }, settings = { policy_dead_ms = 5000 } }
    )
    cluster:run(3)
    assert.matches("policy: a7 5000$", cluster:log()[1])
    assert(cluster:admin("labels", { id = "n1", labels = { zone = "b" } }))
    cluster:run(3)
    assert.matches("policy: b7 5000$", table.remove(cluster:log()))
  end)

  it("raises the policy's error, with its line", function()
    local cluster <close> =
      cluster_with "return { admit = function(server)\nreturn server.labls.zone end }"
    local _, why = pcall(cluster.join, cluster, "n4")
    assert.matches(
      "policy_runs does not hold.*policy.lua:2: a member has no field `labls`",
      why
    )
  end)

  it("runs the policy of the version that was deployed last", function()
    local cluster <close> = cluster_with()
    cluster:run(3)
    local closed = 'return { admit = function() return nil, "closed" end }'
    assert(cluster:deploy { ["fsm.lua"] = FSM, ["policy.lua"] = closed })
    local _, err = cluster:join "n4"
    assert.matches("the membership policy rejects n4: closed", err.message)
    assert.same(THREE, cluster:roles())
    assert(cluster:deploy { ["fsm.lua"] = FSM })
    assert(cluster:join "n4")
  end)

  it("lets a node that has lost its data in once an operator has removed it", function()
    local cluster <close> = cluster_with()
    cluster:crash "n2"
    assert.equal("timeout", select(2, cluster:join "n2").code)
    cluster:settle()
    assert(cluster:admin("remove", { id = "n2" }))
    cluster:run(60)
    assert.same(THREE, cluster:roles())
    assert.is_table(cluster:state "n2")
  end)

  it("runs the StatefulSet policy on pods", function()
    local cluster <close> = cluster_with(nil, { nodes = 4, policy = "statefulset" })
    cluster:stop("pod-3", 5)
    assert.equal("learner", cluster:roles()["pod-3"])
    cluster:crash "pod-1"
    assert(cluster:join "pod-1")
  end)

  it("gives one of the first three pods its vote back, whatever its zone", function()
    local labels = { { zone = "a" }, { zone = "b" }, { zone = "c" }, { zone = "a" } }
    local cluster <close> = cluster_with(nil, { labels = labels, policy = "statefulset" })
    cluster:crash "pod-0"
    assert(cluster:join("pod-0", labels[1]))
    cluster:run(60)
    assert.equal("voter", cluster:roles()["pod-0"])
  end)

  it("explains invalid options and arguments for members", function()
    for text, options in pairs {
      ["labels is a list for 1 to 7 nodes"] = { labels = { zone = "a" } },
      ["labels map names to strings"] = { labels = { { rack = 7 } } },
      ["one table for each of the nodes"] = { labels = { {} }, nodes = 3 },
      ["did you mean policy_dead_ms"] = { settings = { policy_ded_ms = 1 } },
      ["settings: .*policy_voters_min"] = { settings = { policy_voters_min = 0 } },
      ['policy is "default" or "statefulset"'] = { policy = "zones" },
    } do
      assert.error_matches(function() cluster_with(nil, options) end, text)
    end
    local cluster <close> = cluster_with()
    assert.error_matches(function() cluster:join "n9" end, "join takes n4")
    assert.error_matches(function() cluster:join "n1" end, "n1 is up")
    assert.error_matches(function() cluster:admin "remov" end, "did you mean remove")
    assert.error_matches(function() cluster:admin("demote", "n2") end, "a table of arguments")
  end)
end)

describe("a preferred leader", function()
  it("does not get the leadership back while it is leaving", function()
    local cluster <close> = cluster_with(planning 'plan.leader = "n1"')
    cluster:run(60)
    assert.equal("n1", cluster:leader())
    local term = cluster:status("n2").term
    cluster:stop("n1", 60)
    assert.equal(term + 1, cluster:status("n2").term)
  end)
end)

local ZONES = { { zone = "a" }, { zone = "b" }, { zone = "c" } }
local LED_FROM_A = 'return require "moonclave.policy" { voters = 3, leader_zone = "a" }'

describe("a voter that responds but is unhealthy", function()
  local function with_spare()
    local cluster = cluster_with(LED_FROM_A, { labels = ZONES })
    assert(cluster:join("n4", { zone = "c" }))
    cluster:run(40)
    return cluster
  end

  -- Sends a command every second, and returns the voters and the configuration's index.
  local function work(cluster, seconds)
    for _ = 1, seconds do
      cluster:start_command("ping", {})
      cluster:run(1)
    end
    local roles, status = cluster:roles(), cluster:status(cluster:leader())
    return roles.n3 .. " " .. roles.n4, assert(status.configuration_index)
  end

  for _, fault in ipairs { "disk_full", "disk_stall" } do
    it("gives its vote to a spare after policy_stable_ms of " .. fault, function()
      local cluster <close> = with_spare()
      cluster[fault](cluster, "n3", 6)
      assert.equal("voter learner", (work(cluster, 20)))
      cluster[fault](cluster, "n3", HOUR)
      assert.equal("learner voter", (work(cluster, 20)))
      cluster:crash "n2"
      assert.is_true(cluster:command("ping", {}))
    end)
  end

  it("gives its vote to a spare if it stays behind", function()
    local cluster <close> = with_spare()
    cluster:disk_latency("n3", 3)
    assert.equal("learner voter", (work(cluster, 30)))
  end)

  it("yields despite its pin, and regains the vote when it has recovered", function()
    local cluster <close> = with_spare()
    assert(cluster:admin("promote", { id = "n3" }))
    cluster:disk_full("n3", 40)
    assert.equal("learner voter", (work(cluster, 20)))
    assert.equal("voter learner", (work(cluster, 40)))
  end)

  it("does not count towards the majority that a drain must leave", function()
    local cluster <close> = cluster_with(LED_FROM_A, { labels = ZONES })
    cluster:run(40)
    cluster:disk_full("n3", HOUR)
    assert(cluster:command("ping", {}))
    cluster:run(20)
    local _, problem = cluster:admin("drain", { id = "n2" })
    assert.matches("only 1 of 3 voters would remain", problem and problem.message or "")
  end)

  it("keeps its vote if most disks are full", function()
    for first = 1, 2 do
      local cluster <close> = with_spare()
      local _, index = work(cluster, 1)
      for number = first, first == 1 and 4 or 3 do
        cluster:disk_full("n" .. number, 30 + number)
      end
      assert.same({ "voter learner", index }, { work(cluster, 60) })
    end
  end)
end)

describe("a leader that stops or becomes unfit", function()
  it("hands over to a voter that is not drained", function()
    for _, fault in ipairs { "stop", "disk_full" } do
      for drained, other in pairs { n2 = "n3", n3 = "n2" } do
        local cluster <close> = cluster_with(LED_FROM_A, { labels = ZONES })
        cluster:run(40)
        assert(cluster:admin("drain", { id = drained }))
        cluster:run(3)
        local term = cluster:status("n1").term
        cluster[fault](cluster, "n1", fault == "disk_full" and HOUR or nil)
        cluster:start_command("ping", {})
        cluster:run(5)
        assert.same({ other, term + 1 }, { cluster:leader(), cluster:status(other).term })
      end
    end
  end)
end)

describe("the default policy", function()
  it(
    "matches a label in its options although that has spaces, which the host removes",
    function()
      local cluster <close> = cluster_with(
        'return require "moonclave.policy" { replicas = "role = replica" }',
        { labels = { {}, {}, {}, {}, { ["role "] = " replica" } } }
      )
      cluster:run(60)
      assert.equal("learner", cluster:roles().n5)
    end
  )
end)
