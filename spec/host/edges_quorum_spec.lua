-- Which servers count: for a commit, for a change of members, and as the next leader. Single guards (scripts/verify/mutants).
local base = require "native.base"
local formats = require "native.formats"
local members = require "host.members_support"
local world = require "host.world"

local function order(w, action, arguments) return members.done(w, w.n1, w.n1:admin(action, arguments)) end

local function forwards(w) return w:take(function(p) return p.kind == "forward" end) end

describe("a node with the id of a former server", function()
  it("does not acknowledge entries for that server", function()
    local w <close> = world.cluster()
    w:isolate "n2"
    assert(w:hello("n3", "n1", { incarnation = 7, member_until = 1000 }))
    local request_id = w.n1:submit "x"
    w:advance(200)
    assert.same({ 3, 2 }, { #w.n3.disk.entries, w.n1.host:status().commit_index })
    assert.is_nil(w.n1:answer(request_id))
  end)

  it("inherits nothing from it, even if a follower learns of both changes at once", function()
    local w <close> = world.cluster { nodes = 5 }
    assert(w:hello("n5", "n2", { committed = 900 }))
    w.n5:crash()
    w:isolate "n2"
    assert.equal("ok", (order(w, "remove", { id = "n5" })))
    assert.equal("ok", (order(w, "add", { id = "n5", address = w.peers[5], incarnation = 7, learner = true })))
    w:heal "n2"
    w:advance(300)
    assert.equal(0, w:elect("n2").host:status().lost_index)
  end)
end)

describe("a refused hello", function()
  it("reports no lost entries", function()
    local w <close> = world.cluster()
    assert.equal("bad_request", (select(2, w:hello("n2", "n1", { address = "127.0.0.1:0", committed = 900 }))))
    assert.equal(0, w.n1.host:status().lost_index)
  end)

  it("names the node that a recovery has left out, on both sides, and only after a recovery", function()
    local w <close> = world.cluster()
    local function restart(node, recovered_from)
      local first = formats.configuration_decode(node.disk.configuration)
      first.servers[1].labels = { { "moonclave.recovered_from", ("%016x"):format(recovered_from) } }
      node:crash()
      node:wipe()
      node.disk.configuration = formats.configuration_encode(first)
      node.disk.cluster = base.hash(node.disk.configuration)
      node:start()
    end
    restart(w.n2, w.n1.disk.cluster)
    restart(w.n3, 5)
    for _, row in ipairs {
      { "recovered without n1", "n1", "n2" }, { "recovered without n1", "n2", "n1" },
      { "^n3 belongs to", "n3", "n1" }, { "^n2 belongs to", "n2", "n1", { cluster = 5 } },
    } do
      assert.matches(row[1], (select(3, w:hello(table.unpack(row, 2)))))
    end
  end)
end)

describe("a change that leaves no majority that answers", function()
  it("is refused after exactly an election timeout", function()
    local w <close> = world.cluster()
    w:lose("n1", "n3")
    local request_id = w.n1:admin("remove", { id = "n2" })
    w:advance(999)
    assert.is_nil(w.n1:answer(request_id))
    w:pass(1)
    w.n1:turn()
    assert.equal("membership_denied", w.n1:answer(request_id))
  end)

  it("is proposed if it takes no vote away", function()
    local w <close> = world.cluster()
    assert.equal("ok", (order(w, "demote", { id = "n3" })))
    local index = w.n1.host:status().last_index
    w:lose("n1", "n2")
    w.n1:admin("address", { id = "n2", address = "127.0.0.1:6002" })
    w:settle()
    assert.equal(index + 1, w.n1.host:status().configuration_index)
  end)

  it("is a bad request if it leaves no voter", function()
    local w <close> = world.lone()
    assert.equal("bad_request", (order(w, "demote", { id = "n1" })))
  end)
end)

describe("the leader's list of members", function()
  local function heard(w)
    local list = w.n1.host:members()
    return { list[1].heard, list[2].heard, list[3].heard }
  end

  it("counts a server as heard for less than an election timeout, and not after it has lost entries", function()
    local w <close> = world.cluster()
    w.n3:crash()
    table.remove(w.n3.disk.entries)
    w.n3:start()
    w:connect_all()
    w:advance(500)
    w.n1:submit "x"
    w:settle()
    w:pass(999)
    assert.same({ true, true, false }, heard(w))
    w:pass(1)
    assert.same({ true, false, false }, heard(w))
  end)

  it("shows the operator's labels, but not those of the program", function()
    local w <close> = world.cluster()
    order(w, "add", { id = "n4", address = "127.0.0.1:5004", incarnation = 7 })
    assert.is_nil(w.n1.host:members()[4].labels)
    order(w, "labels", { id = "n4", labels = { area = "west" } })
    assert.same({ area = "west" }, w.n1.host:members()[4].labels)
  end)
end)

describe("a restarted node that reads of its removal", function()
  it("says hello once, and stops only when another node confirms it", function()
    local w <close> = world.cluster()
    w.n3:crash()
    w.n3:start()
    w:connect_all()
    w.hello = function() end -- hellos are lost
    local told = w.n3.peers_told
    order(w, "remove", { id = "n3" })
    w:advance(400)
    assert.same({ told + 2, 0 }, { w.n3.peers_told, w.n3.stopped }) -- once for the new configuration
    w.hello = nil
    w:hello("n3", "n1")
    w:settle()
    assert.equal(1, w.n3.stopped)
  end)
end)

describe("a learner", function()
  it("becomes a voter as soon as it has caught up", function()
    local w <close> = world.cluster()
    w.n3.held = true
    order(w, "demote", { id = "n3" })
    w:advance(1100)
    order(w, "promote", { id = "n3" })
    w:advance(200)
    w.n3.held = false
    w:settle()
    assert.matches("n3 voter", members.roles(w.n1))
  end)

  it("cannot join against the policy with `force`", function()
    local w <close> = world.cluster { policy = function() return false end }
    w.n1:admin("join", { id = "n4", address = "127.0.0.1:5004", incarnation = 7, force = true })
    w:settle()
    assert.equal(3, #w.n1.host:members())
  end)
end)

describe("a member that hears no leader", function()
  it("asks the members it has met, and connects once to a valid address that they name", function()
    local w <close> = world.cluster()
    w.n2:crash()
    w.n2:start():turn()
    assert(w:hello("n3", "n2"))
    w:pass(8000)
    w.n2:turn()
    local asked, told = forwards(w), w.n2.peers_told
    assert.same({ 1, "n3" }, { #asked, asked[1].to })
    for _, address in ipairs { "nonsense", "127.0.0.1:6001", "127.0.0.1:6001" } do
      w.n2.host:forward_reply(w.n3:identity(), asked[1].request_id, "not_leader",
        base.pack { leader_address = address })
    end
    assert.same({ told + 1, "127.0.0.1:6001" }, { w.n2.peers_told, w.n2.peers[3].address })
  end)
end)

describe("disks of different speeds", function()
  local function cluster() return world.cluster { settings = { slow_disk_ms = 250 } } end

  -- The pending request takes ms[i] on the disk of node i; false: that disk does not answer.
  local function write(w, ms)
    for _, node in ipairs(w.nodes) do node.held = true end
    w:settle()
    for now = 1, math.max(ms[1], ms[2] or 0) do
      w:pass(1)
      for i, node in ipairs(w.nodes) do
        if ms[i] == now then
          node.held = false
          w:settle()
        end
      end
    end
  end

  it("move leadership to the quickest voter that has caught up, if it is four times as quick", function()
    for i, row in ipairs {
      { 249, 10, 20, "n1" }, { 250, 10, 20, "n2" }, { 400, 20, 10, "n3" }, { 400, 100, 100, "n2" },
      { 400, 101, 101, "n1" }, { 400, false, 20, "n3" }, { 400, 10, 20, "n3", learner = "n2" },
    } do
      local w <close> = cluster()
      if row.learner then order(w, "demote", { id = row.learner }) end
      for _ = 1, 4 do
        w.n1:submit "x"
        write(w, row)
      end
      assert.equal(row[4], w.n3.leader, i)
    end
  end)

  it("keep leadership from a preferred voter for a while after a slow write", function()
    for ms, leader in pairs { [249] = "n2", [250] = "n1" } do
      local w <close> = cluster()
      w.n1:admin("priority", { id = "n2", priority = 1 })
      write(w, { 1, ms, 1 })
      w:advance(5000)
      assert.equal(leader, w.n3.leader)
      if leader == "n1" then w:advance(16000) end
      assert.equal("n2", w.n3.leader)
    end
  end)
end)
