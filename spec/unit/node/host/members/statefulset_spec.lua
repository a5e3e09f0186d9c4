-- Tests nodes as the pods of a StatefulSet: one command line for all, a policy that follows the
-- number of replicas, and stops that wait until the majority is safe.
local base = require "native.base"
local formats = require "native.formats"
local members = require "unit.node.host.members_support"
local policyvm = require "native.policyvm"
local world = require "unit.node.host.world"

local vm = policyvm.new()
assert(vm:load(base.pack {
  version = 1,
  hash = 0,
  files = base.object {
    ["fsm.lua"] = "",
    ["policy.lua"] = 'return require "moonclave.policy.statefulset" {}',
  },
}))

local SETTINGS = {
  policy_interval_ms = 250,
  policy_stable_ms = 3000,
  policy_dead_ms = 30000,
  stop_delay_ms = 5000,
}

local function pod(i) return "db-" .. i end

local function start(w, ...)
  for _, i in ipairs { ... } do
    local node = w[pod(i)]
      or w:add(pod(i), { address = "127.0.0.1:" .. 5001 + i, auto_join = true })
    node:start()
  end
end

local function wipe(w, ...)
  for _, i in ipairs { ... } do
    w:kill(pod(i))
    w[pod(i)]:wipe()
  end
end

-- Advances time. Rejected nodes reconnect, and a node that may stop is ended. `check` is called
-- every 100 ms.
local function run(w, seconds, check)
  for _ = 1, seconds * 10 do
    for _, node in ipairs(w.nodes) do
      if node.host and node.host:may_stop() then w:kill(node.id) end
    end
    for _, a in ipairs(w.nodes) do
      for _, b in ipairs(w.nodes) do
        local linked = w.links[a.id .. "-" .. b.id] or w.links[b.id .. "-" .. a.id]
        if a ~= b and a.host and b.host and not (linked or w.cut[a.id] or w.cut[b.id]) then
          w:connect(a.id, b.id)
        end
      end
    end
    w:advance(100)
    if check then check() end
  end
end

local function empty(policy)
  local decider = policy or vm
  local w = world.new {
    nodes = 0,
    settings = SETTINGS,
    policy = function(_, _, view) return decider:decide(view) end,
  }
  w.peers = { "127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003" }
  return w
end

local function leader(w)
  for _, node in ipairs(w.nodes) do
    if node.host and node.host:is_leader() then return node end
  end
end

local function roles(w)
  return (members.roles(leader(w)):gsub("db%-", ""):gsub(" voter", ""):gsub(" learner", "?"))
end

local function running(w)
  local list = {}
  for _, node in ipairs(w.nodes) do
    list[#list + 1] = node.host and node.id:match "%d+" or nil
  end
  return table.concat(list, " ")
end

local function replicas(count, leading, policy)
  local w = empty(policy)
  for i = 0, count - 1 do
    start(w, i)
  end
  run(w, count > 3 and 15 or 5)
  assert.equal(
    "ok",
    (members.done(w, leader(w), leader(w):admin("transfer", { id = pod(leading) })))
  )
  run(w, 1)
  return w
end

local function leave(w, ...)
  for _, i in ipairs { ... } do
    w[pod(i)].host:leave()
  end
end

-- Returns a check that fails unless a majority of the voters that pod 0 knows is running.
local function has_majority(w)
  return function()
    local voters, up = 0, 0
    for _, member in ipairs(w[pod(0)].host:members()) do
      if member.role == "voter" then
        voters, up = voters + 1, up + (w[member.id].host and 1 or 0)
      end
    end
    assert(2 * up > voters, members.roles(w[pod(0)]) .. "; running: " .. running(w))
  end
end

-- Wipes a node, lets the policy remove it, and stops the empty node before it can join.
local function abandon(w, i)
  local count, is_gone = #leader(w).host:members(), false
  wipe(w, i)
  start(w, i)
  run(w, 10, function()
    if is_gone or #leader(w).host:members() == count then return end
    is_gone = true
    wipe(w, i)
  end)
end

local function kept_pins(w) return leader(w).host:status().kept_pins end

describe("nodes with --auto-join", function()
  it("form one cluster from --peers, which the other nodes join", function()
    local w <close> = replicas(5, 0)
    assert.equal("0, 1, 2, 3, 4", roles(w))
    for _, node in ipairs(w.nodes) do
      assert.same({ node.id, 0 }, { node.id, node:logged "differ" })
    end
  end)

  it("replace their previous incarnations, as learners first, and lose no command", function()
    local w <close> = replicas(3, 0)
    assert.equal("ok done 1 x", leader(w):request "x")
    wipe(w, 2)
    start(w, 2)
    local seen = { roles(w) }
    run(w, 10, function()
      if roles(w) ~= seen[#seen] then seen[#seen + 1] = roles(w) end
    end)
    assert.same({ "0, 1, 2", "0, 1, 2?", "0, 1", "0, 1, 2?", "0, 1, 2" }, seen)
    assert.equal("x", w[pod(2)].machine.commands[1].body)
  end)

  it("keep their pin when they are replaced, but not after an operator's removal", function()
    local w <close> = replicas(4, 0)
    local function order(action)
      local request = leader(w):admin(action, { id = pod(3) })
      assert.equal("ok", (members.done(w, leader(w), request)))
    end
    local function pin_after_wipe()
      wipe(w, 3)
      start(w, 3)
      run(w, 10)
      assert.not_equal(0, w[pod(3)].disk.cluster)
      return leader(w).host:members()[4].pin
    end
    order "demote"
    assert.equal("learner", pin_after_wipe())
    order "remove"
    assert.is_nil(pin_after_wipe())
  end)

  it("leave a pin that is listed and can be released, if they never join again", function()
    local w <close> = replicas(4, 0)
    local function order(action)
      return (members.done(w, leader(w), leader(w):admin(action, { id = pod(3) })))
    end
    assert.equal("ok", order "demote")
    abandon(w, 3)
    assert.same({ [pod(3)] = "learner" }, kept_pins(w))
    assert.same({ "ok", {}, "not_found" }, { order "unpin", kept_pins(w), order "unpin" })
  end)

  it("lose a kept pin as a voter, but not as a learner, when the voters are set", function()
    local w <close> = replicas(5, 0)
    local function order(action, arguments)
      assert.equal("ok", (members.done(w, leader(w), leader(w):admin(action, arguments))))
    end
    order("promote", { id = pod(3) })
    order("demote", { id = pod(4) })
    abandon(w, 3)
    abandon(w, 4)
    assert.same({ [pod(3)] = "voter", [pod(4)] = "learner" }, kept_pins(w))
    order("set", { voters = { pod(0), pod(1), pod(2) } })
    assert.same({ [pod(4)] = "learner" }, kept_pins(w))
  end)

  it("are not replaced by the default policy", function()
    local w <close> = replicas(3, 0, policyvm.new())
    wipe(w, 2)
    start(w, 2)
    run(w, 10)
    assert.same({ "0, 1, 2", 0 }, { roles(w), w[pod(2)].disk.cluster })
  end)

  it("do not replace a member that answers, or one at another address", function()
    local w <close> = replicas(3, 0)
    local blank = { incarnation = 7, cluster = 0, joining = true, configuration = "" }
    run(w, 3, function() assert.is_nil(w:hello(pod(2), pod(0), blank)) end)
    w:kill(pod(1))
    w[pod(1)]:wipe()
    w[pod(1)]:start { address = "127.0.0.1:6000" }
    w:lose(pod(2), pod(0))
    run(w, 10)
    assert.equal("0, 1, 2", roles(w))
  end)

  it("are not replaced at a policy's request unless a blank node is waiting", function()
    local plan = base.pack { voters = { pod(0), pod(1) }, remove = { pod(2) } }
    local w <close> = replicas(3, 0, { decide = function() return plan end })
    w:kill(pod(2))
    run(w, 5)
    assert.equal("0, 1, 2", roles(w))
    assert.matches("policy_voters_min", leader(w).host:status().policy.stuck_reason)
  end)

  it("neither form a cluster nor vote if two of three are blank", function()
    local w <close> = replicas(3, 0)
    wipe(w, 1, 2)
    w:isolate(pod(0))
    start(w, 1, 2)
    run(w, 10)
    w:heal(pod(0))
    run(w, 10)
    assert.same({ 0, 0 }, { w[pod(1)].disk.cluster, w[pod(2)].disk.cluster })
    assert.is_nil(leader(w))
  end)

  it("join a cluster that was recovered from the one they were waiting for", function()
    local w <close> = replicas(3, 0)
    wipe(w, 1, 2)
    start(w, 1, 2)
    run(w, 2)
    local node = w[pod(0)]
    local first, old = formats.configuration_decode(node.disk.configuration), node.disk.cluster
    wipe(w, 0)
    first.servers = { first.servers[1] }
    first.servers[1].incarnation = node.disk.incarnation
    first.servers[1].labels = { { "moonclave.recovered_from", ("%016x"):format(old) } }
    node.disk.configuration = formats.configuration_encode(first)
    node.disk.cluster = base.hash(node.disk.configuration)
    start(w, 0)
    run(w, 15)
    assert.equal("0, 1, 2", roles(w))
  end)

  it("form no new cluster once one of --peers has met a member", function()
    local w <close> = replicas(5, 0)
    wipe(w, 0, 1, 2)
    start(w, 0)
    run(w, 2)
    w:kill(pod(3))
    w:kill(pod(4))
    start(w, 1, 2)
    run(w, 10)
    for i = 0, 2 do
      assert.equal(0, w[pod(i)].disk.cluster)
    end
  end)

  -- Restarts the pods of --peers without data. They meet each other at once, and the other pods a
  -- second later.
  local function start_blank(w, options)
    wipe(w, 0, 1, 2)
    for i = 3, #w.nodes - 1 do
      w:isolate(pod(i))
    end
    for i = 0, 2 do
      w[pod(i)]:start(options)
    end
    run(w, 1)
    for i = 3, #w.nodes - 1 do
      w:heal(pod(i))
    end
    run(w, 20)
  end

  it("ask the nodes of --join before they form a cluster", function()
    local w <close> = replicas(7, 6)
    start_blank(w, { join = { "127.0.0.1:5004" } })
    for i = 0, 2 do
      assert.equal(w[pod(6)].disk.cluster, w[pod(i)].disk.cluster)
    end
    assert.equal("0, 1, 2, 3, 4, 5, 6", roles(w))
  end)

  it("form a cluster from --peers alone if no node of --join answers", function()
    local w <close> = replicas(3, 0)
    wipe(w, 0, 1, 2)
    for i = 0, 2 do
      w[pod(i)]:start { join = { "127.0.0.1:5004" } }
    end
    assert.equal("127.0.0.1:5004", w[pod(0)].peers[3].address)
    run(w, 8)
    assert.equal("0, 1, 2", roles(w))
  end)

  it("do not join an unknown cluster that connects, unless --join names a member", function()
    local w <close> = replicas(3, 0)
    w.peers = { "127.0.0.1:6001", "127.0.0.1:6002", "127.0.0.1:6003" }
    start(w, 3)
    run(w, 5)
    assert.same({ "0, 1, 2", 0 }, { roles(w), w[pod(3)].disk.cluster })
    assert.matches("is not the cluster of %-%-peers", (select(3, w:hello(pod(0), pod(3)))))
    w:kill(pod(3))
    w[pod(3)]:start { join = { "127.0.0.1:5002" } }
    run(w, 8)
    assert.equal("0, 1, 2, 3", roles(w))
  end)

  it("form no new cluster after they were removed", function()
    local w <close> = replicas(3, 0)
    start_blank(w, { was_removed = true })
    for i = 0, 2 do
      assert.equal(0, w[pod(i)].disk.cluster)
    end
  end)
end)

describe("the policy for a StatefulSet", function()
  it("scales from seven pods to three, with a majority at every moment", function()
    local w <close> = replicas(7, 6)
    assert.equal("0, 1, 2, 3, 4, 5, 6", roles(w))
    leave(w, 3, 4, 5, 6)
    run(w, 6, has_majority(w))
    assert.same({ "0 1 2", "0, 1, 2, 3?, 4?, 5?, 6?" }, { running(w), roles(w) })
    run(w, 32)
    assert.equal("0, 1, 2", roles(w))
  end)

  it("gives a pod that was only restarted its vote back", function()
    local w <close> = replicas(5, 0)
    leave(w, 4)
    run(w, 6)
    assert.equal("0, 1, 2, 3, 4?", roles(w))
    start(w, 4)
    run(w, 5)
    assert.equal("0, 1, 2, 3, 4", roles(w))
  end)

  it("keeps dead pods among the first three, and those below a pod that answers", function()
    local w <close> = replicas(5, 0)
    w:kill(pod(1))
    w:kill(pod(3))
    run(w, 35)
    assert.equal("0, 1, 2, 3?, 4", roles(w))
  end)
end)

describe("a node with a stop delay", function()
  it("hands over its leadership, serves during the delay, and then stops", function()
    local w <close> = replicas(3, 2)
    leave(w, 2)
    run(w, 4)
    assert.is_false(w[pod(2)].host:is_leader())
    assert.equal("ok done 1 x", w[pod(2)]:request "x")
    run(w, 2)
    assert.equal("0 1", running(w))
  end)

  for leading, role in ipairs { "follower", "leader" } do
    it("waits as a " .. role .. " while another voter is down", function()
      local w <close> = replicas(3, 1)
      w:kill(pod(0))
      run(w, 10)
      members.done(w, leader(w), leader(w):admin("transfer", { id = pod(leading) }))
      local deliver = w.deliver -- The leader's attempt to hand over fails.
      function w.deliver(_, p) return p.name ~= "timeout_now" and deliver(w, p) end
      leave(w, 2)
      run(w, 20)
      assert.same({ "1 2", pod(leading) }, { running(w), leader(w).id })
      assert.equal(1, w[pod(2)]:logged "would lose its majority")
      start(w, 0)
      run(w, 2)
      assert.equal("0 1", running(w))
    end)
  end

  it("goes on waiting when the other voter is out of reach for some seconds", function()
    local w <close> = replicas(3, 1)
    w:kill(pod(0))
    leave(w, 2)
    run(w, 10)
    w:lose(pod(1), pod(2))
    w:isolate(pod(1))
    run(w, 10)
    w:heal(pod(1))
    run(w, 30)
    assert.equal("1 2", running(w))
  end)

  it("stops as the only voter", function()
    local w <close> = replicas(3, 0)
    for i = 2, 1, -1 do
      members.done(w, leader(w), leader(w):admin("remove", { id = pod(i) }))
    end
    for i = 2, 1, -1 do
      w:kill(pod(i))
    end
    leave(w, 0)
    run(w, 6)
    assert.equal("", running(w))
  end)

  it("is not announced by a note with an unknown step", function()
    local view
    local w <close> = replicas(3, 0, {
      decide = function(_, seen)
        view = seen
        return vm:decide(seen)
      end,
    })
    local function is_leaving_after(step)
      w[pod(0)].host:receive_state_note(w[pod(1)]:identity(), base.pack { leaving = step })
      view = nil
      w:advance(SETTINGS.policy_interval_ms)
      return view:find("\xa7leaving\xc3", 1, true) ~= nil
    end
    assert.is_false(is_leaving_after "future")
    assert.is_true(is_leaving_after "soon")
  end)

  it("waits if another voter is leaving and the majority needs one of them", function()
    local w <close> = replicas(3, 1)
    leave(w, 1, 2)
    run(w, 20, has_majority(w))
    assert.equal("0 1", running(w))
  end)

  for leading = 0, 2 do
    it(
      "does not count on a node that may stop but still answers, if the leader is pod "
        .. leading,
      function()
        local w <close> = replicas(3, 0)
        leave(w, 1)
        w:advance(6000)
        leave(w, 2)
        w:advance(4950)
        members.done(w, leader(w), leader(w):admin("transfer", { id = pod(leading) }))
        w:advance(6000)
        assert.same({ true, false }, { w[pod(1)].host:may_stop(), w[pod(2)].host:may_stop() })
      end
    )
  end

  it("keeps serving when scaled to two and to one, and loses nothing at zero", function()
    local w <close> = replicas(5, 4)
    leave(w, 2, 3, 4)
    run(w, 8, has_majority(w))
    assert.same({ "0 1", "ok done 1 x" }, { running(w), leader(w):request "x" })
    leave(w, 1)
    run(w, 40)
    assert.same(
      { "0 1", "0, 1, 2", "ok done 2 y" },
      { running(w), roles(w), leader(w):request "y" }
    )
    leave(w, 0)
    run(w, 30)
    assert.equal("", running(w))
    start(w, 0, 1, 2)
    run(w, 10)
    assert.equal("ok done 3 z", leader(w):request "z")
  end)

  it("stops if all nodes are stopping", function()
    local w <close> = replicas(3, 0)
    leave(w, 0, 1, 2)
    run(w, 6)
    assert.equal("", running(w))
  end)

  it("stops if the majority is lost anyway", function()
    local w <close> = replicas(5, 0)
    for i = 2, 4 do
      w:kill(pod(i))
    end
    leave(w, 1)
    run(w, 30)
    assert.equal("0", running(w))
  end)
end)
