-- Tests hellos, and what happens when they are rejected.
local base = require "native.base"
local formats = require "native.formats"
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local cluster = world.cluster
local done = members.done

local function started_to_join(w, id, join)
  return w:add(id, { address = "127.0.0.1:500" .. id:sub(2), join = join or { w.peers[1] } })
    :start()
end

local function calls(node)
  local list = {}
  for i, peer in ipairs(node.peers) do
    list[i] = peer.id .. " " .. peer.address:match "%d*$"
  end
  table.sort(list)
  return table.concat(list, ", ")
end

-- Returns the hello of a member that joined the cluster of `node` later. No such node exists in the
-- world.
local function later_member(node, id)
  local hello = node.host:hello()
  hello.id, hello.incarnation, hello.address, hello.member_until = id, 7, "127.0.0.1:6001", 1000
  return hello
end

local function admin(w, action, arguments) return done(w, w.n1, w.n1:admin(action, arguments)) end

describe("a node's hello", function()
  it("asks to join only while the node is uninitialized and has --join", function()
    local w <close> = world.new { nodes = 1 }
    local other = w:add(
      "n2",
      { address = "127.0.0.1:5002", peers = { "127.0.0.1:5001", "127.0.0.1:5002" } }
    )
    other:start() -- It stays uninitialized, because the other node in its list is not running.
    assert.is_false(other.host:hello().joining)
    w.n1:start()
    w:elect "n1"
    started_to_join(w, "n3")
    assert.is_true(w.n3.host:hello().joining)
    assert(w:connect("n1", "n3"))
    w:advance(1000)
    assert.not_equal(0, w.n3.disk.cluster)
    assert.is_false(w.n3.host:hello().joining)
  end)
end)

describe("an uninitialized node", function()
  it("connects to members that said hello while it stored its first configuration", function()
    local w <close> = cluster()
    started_to_join(w, "n4").held = true
    assert(w:connect("n4", "n1"))
    w:settle()
    assert.equal(1, #w.n4.writes)
    assert.is_true(w.n4.host:receive_hello(later_member(w.n1, "n9")))
    w.n4.held = false
    w.n4:flush()
    assert.matches("n9 6001", calls(w.n4))
  end)

  it("that is a founding member also connects to a later member that says hello", function()
    local w <close> = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do
      node:start()
    end
    w.n3.held = true -- n3 has said hello, but stores nothing.
    w:connect_all()
    w:settle()
    w.n3:crash()
    w.n3.held = false
    w.n3:start()
    assert.is_true(w.n3.host:receive_hello(later_member(w.n1, "n9")))
    w.n3:flush()
    assert.equal("n1 5001, n2 5002, n9 6001", calls(w.n3))
  end)

  it("does not remember another uninitialized node", function()
    local w <close> = cluster()
    started_to_join(w, "n4").held = true
    started_to_join(w, "n5")
    assert(w:hello("n5", "n4"))
    assert(w:connect("n4", "n1"))
    w:settle()
    w.n4:flush()
    assert.equal("n1 5001, n2 5002, n3 5003", calls(w.n4))
  end)

  it("ignores a claim that it was removed", function()
    local w <close> = cluster()
    started_to_join(w, "n4")
    w.n4.host:rejected("n2", "removed", "it was removed")
    w.n4:iterate()
    assert.same({ false, 0 }, { w.n4.host:status().stopping, w.n4.stopped })
    assert(w:connect("n4", "n1"))
    w:advance(1000)
    assert.not_equal(0, w.n4.disk.cluster)
  end)

  it("keeps connecting to its listed peers, and updates its transport only once", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start()
    w:advance(60000)
    assert.equal(1, w.n1.peers_updates)
    started_to_join(w, "n4")
    w:advance(60000)
    assert.equal(1, w.n4.peers_updates)
  end)
end)

describe("a follower", function()
  it("repeats its hello only if it hears no leader, and a leader never does", function()
    local w <close> = cluster()
    local told = { w.n1.peers_updates, w.n2.peers_updates, w.n3.peers_updates }
    w:advance(40000)
    assert.same(told, { w.n1.peers_updates, w.n2.peers_updates, w.n3.peers_updates })
    w:isolate "n3" -- n3 asks for votes, and gets no answer.
    w:advance(20000)
    assert.same({ told[1], told[2] }, { w.n1.peers_updates, w.n2.peers_updates })
    assert.is_true(w.n3.peers_updates > told[3])
  end)
end)

describe("a learner", function()
  it("that hears no leader sets its own timer to repeat its hello", function()
    local w <close> = cluster()
    started_to_join(w, "n4")
    assert(w:connect("n1", "n4"))
    local t = w.n1:admin("add", { id = "n4", address = "127.0.0.1:5004", learner = true })
    w:advance(1000)
    assert.equal("ok", (w.n1:reply_to(t)))
    w:isolate "n4"
    local told, now = w.n4.peers_updates, w.now
    while w.n4.peers_updates == told do
      assert.is_true(w.n4.timer > 0 and w.n4.timer <= now + 16000000)
      w.now = math.max(w.now, w.n4.timer)
      w.n4.timer = 0
      w.n4.host:timer()
      w.n4:iterate()
    end
    assert.is_true(w.now - now >= 7000000) -- eight election timeouts after the last message
  end)
end)

describe("a deposed leader", function()
  it("forwards a waiting admin request to the new leader at once", function()
    local w <close> = cluster()
    -- The request waits for n5.
    local t = w.n1:admin("add", { id = "n5", address = "127.0.0.1:5005" })
    w.n1:iterate()
    w:isolate "n1"
    w:elect "n2"
    w:heal "n1"
    repeat -- Repeat until a message from n2 reaches n1.
      w.now = w.n2.timer
      w.n2.host:timer()
      w.n2:iterate()
      w.n1:iterate() -- n1 still believes that it is the leader, and has just looked for n5.
    until w:deliver_all(function(p) return p.to == "n1" and p.kind == "message" end)
    assert.equal("n2", w.n1.leader)
    assert.is_false(w.n1.host:iterate())
    local passed = w:take(function(p) return p.kind == "forward" end)
    assert.same({ 1, "n2" }, { #passed, passed[1].to })
    assert.is_nil(w.n1:reply_to(t))
  end)
end)

describe("a node with the id of an earlier server", function()
  it("does not acknowledge entries for that server", function()
    local w <close> = world.cluster()
    w:isolate "n2"
    assert(w:hello("n3", "n1", { incarnation = 7, member_until = 1000 }))
    local request_id = w.n1:submit "x"
    w:advance(200)
    assert.same({ 3, 2 }, { #w.n3.disk.entries, w.n1.host:status().commit_index })
    assert.is_nil(w.n1:answer(request_id))
  end)

  it("inherits nothing from that server, even if both changes arrive together", function()
    local w <close> = world.cluster { nodes = 5 }
    assert(w:hello("n5", "n2", { committed = 900 }))
    w.n5:crash()
    w:isolate "n2"
    assert.equal("ok", (admin(w, "remove", { id = "n5" })))
    assert.equal(
      "ok",
      (admin(w, "add", { id = "n5", address = w.peers[5], incarnation = 7, learner = true }))
    )
    w:heal "n2"
    w:advance(300)
    assert.equal(0, w:elect("n2").host:status().lost_index)
  end)
end)

describe("a rejected hello", function()
  it("does not cause a report of lost entries", function()
    local w <close> = world.cluster()
    assert.equal(
      "bad_request",
      (select(2, w:hello("n2", "n1", { address = "127.0.0.1:0", committed = 900 })))
    )
    assert.equal(0, w.n1.host:status().lost_index)
  end)

  local function restart(node, recovered_from)
    local first = formats.configuration_decode(node.disk.configuration)
    first.servers[1].labels =
      { { "moonclave.recovered_from", ("%016x"):format(recovered_from) } }
    node:crash()
    node:wipe()
    node.disk.configuration = formats.configuration_encode(first)
    node.disk.cluster = base.hash(node.disk.configuration)
    node:start()
  end

  it("names the node that a recovery left out, on both sides, only after a recovery", function()
    local w <close> = world.cluster()
    restart(w.n2, w.n1.disk.cluster)
    restart(w.n3, 5)
    for _, row in ipairs {
      { "recovered without n1", "n2", "n1" },
      { "^n3 belongs to", "n3", "n1" },
      { "^n2 belongs to", "n2", "n1", { cluster = 5 } },
      { "^n1 belongs to", "n1", "n3" },
      { "recovered without n1", "n1", "n2" },
    } do
      assert.is_nil(w.n1.fatal)
      assert.matches(row[1], (select(3, w:hello(table.unpack(row, 2)))))
    end
    assert.same({}, { w.n2.fatal, w.n3.fatal })
  end)

  it("stops a node that a recovery left out, even a leader or one of another level", function()
    local w <close> = world.cluster()
    restart(w.n2, w.n1.disk.cluster)
    w:hello("n1", "n2")
    w:hello("n3", "n2", { level_min = 99, level_max = 99 })
    for _, node in ipairs { w.n1, w.n3 } do
      assert.equal("usage", node.fatal.code)
      assert.matches("`moonclave repair recover` has replaced", node.fatal.text)
    end
  end)
end)
