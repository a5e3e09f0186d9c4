-- Tests the addresses of members: the address in a hello, how the configuration follows a member
-- that moves, and two processes with the same id.
local members = require "unit.node.host.members_support"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local ELECTION_MS = 1000

local function address_of(node) return node.host:hello().address end

-- Connects each node to the running nodes at the addresses that it wants to reach, as the transport
-- would. Repeats this, since a connection may reveal further addresses.
local function dial(w)
  for _ = 1, 5 do
    for _, node in ipairs(w.nodes) do
      for _, peer in ipairs(node.host and node.peers or {}) do
        for _, other in ipairs(w.nodes) do
          if other.host and other ~= node and address_of(other) == peer.address then
            w:connect(node.id, other.id)
          end
        end
      end
    end
    w:settle()
  end
end

-- Returns the peers that a node connects to, with their ports, such as "n2 5002, n3 5003".
local function calls(node)
  local list = {}
  for _, peer in ipairs(node.peers) do
    list[#list + 1] = peer.id .. " " .. peer.address:match "%d*$"
  end
  return table.concat(list, ", ")
end

-- Returns the members and their ports in the node's configuration.
local function configured(node)
  local list = {}
  for _, member in ipairs(node.host:members()) do
    list[#list + 1] = member.id .. " " .. member.address:match "%d*$"
  end
  return table.concat(list, ", ")
end

local function address(port) return "127.0.0.1:" .. port end

local function crash(w, ...)
  for _, id in ipairs { ... } do
    w[id]:crash()
    for _, other in ipairs(w.nodes) do
      if other.host then w:lose(id, other.id) end
    end
  end
end

-- Gives `node` the hello `sent` with these changes. Returns "ok", or the code and text of the
-- rejection.
local function hears(node, sent, changes)
  local hello = merged(sent, changes)
  local ok, code, text = node.host:receive_hello(hello)
  return ok and "ok" or code, text
end

local function at(port) return "127.0.0.1:" .. port end

local COPY = { boot_id = 77, address = at(6002) }

-- Returns the ports that a node connects to.
local function called_ports(node)
  local list = {}
  for i, peer in ipairs(node.peers) do
    list[i] = peer.address:match "%d*$"
  end
  return table.concat(list, " ")
end

-- Gives n1 the hello of node `id` with these changes. Returns the result code followed by the
-- number of updates that n1 sent to its transport, and the text of a rejection.
local function n1_hears(w, id, changes)
  local sent, told = w[id].host:hello(), w.n1.peers_updates
  for k, v in pairs(changes or {}) do
    sent[k] = v
  end
  local _, code, text = w.n1.host:receive_hello(sent)
  return (code or "ok") .. " " .. w.n1.peers_updates - told, text
end

local function restarted(options)
  local w = world.cluster()
  w.n1:restart(options)
  return w
end

local function foretell(w, id)
  w.n1:admin("address", { id = id, address = at(6000) })
  w:settle()
end

describe("members that move", function()
  it("find each other through --peers if all move, and the configuration follows", function()
    local w <close> = world.cluster()
    crash(w, "n1", "n2", "n3")
    local peers = { address(6001), address(6002), address(6003) }
    for i, node in ipairs(w.nodes) do
      node:start { address = peers[i], peers = peers }
    end
    -- n1 also tries its own previous address.
    assert.equal("n2 5002, n3 5003,  6002,  6003,  5001", calls(w.n1))
    dial(w)
    assert.equal("n2 6002, n3 6003,  5001", calls(w.n1))
    assert.equal("n1 6001, n2 6002,  5003", calls(w.n3))
    local before = w.n1.host:status().configuration_index
    w:elect "n1"
    w:advance(ELECTION_MS)
    for _, node in ipairs(w.nodes) do
      assert.equal("n1 6001, n2 6002, n3 6003", configured(node))
    end
    assert.equal(3, w.n1:logged "has moved: in the configuration it is at")
    assert.is_true(w.n1.host:status().configuration_index >= before + 3)
    w:advance(10000)
    assert.equal("n2 6002, n3 6003", calls(w.n1))
  end)

  it("need no --peers if they move one at a time, including the leader", function()
    local w <close> = world.cluster()
    for _, id in ipairs { "n2", "n1" } do
      crash(w, id)
      w[id]:start { address = address("600" .. id:sub(2)), peers = {} }
      dial(w)
      w:elect(id == "n2" and "n1" or "n3")
      w:advance(ELECTION_MS)
    end
    for _, node in ipairs(w.nodes) do
      assert.equal("n1 6001, n2 6002, n3 5003", configured(node))
    end
  end)

  it("find the leader through a third node if only that node has the new --peers", function()
    local w <close> = world.cluster()
    crash(w, "n1", "n2", "n3")
    w.n2:start { address = address(6002) }
    w.n3:start { address = address(6003) }
    w.n1:start {
      address = address(6001),
      peers = { address(6001), address(6002), address(6003) },
    }
    dial(w)
    w:elect "n2"
    w:advance(ELECTION_MS)
    assert.equal("n1 6001, n2 6002, n3 5003", configured(w.n1))
    w:advance(10 * ELECTION_MS)
    dial(w)
    w:advance(ELECTION_MS)
    for _, node in ipairs(w.nodes) do
      assert.equal("n1 6001, n2 6002, n3 6003", configured(node))
    end
  end)

  it("are reported at their real address until they move to the one an operator set", function()
    local w <close> = world.cluster()
    w.n1:admin("address", { id = "n1", address = address(6001) })
    w:advance(ELECTION_MS)
    assert.equal("n1 6001, n2 5002, n3 5003", configured(w.n1))
    for _, node in ipairs(w.nodes) do
      assert.equal(address(5001), node.host:status().leader_address)
    end
  end)

  it("can swap their addresses without being confused with each other", function()
    local w <close> = world.cluster()
    crash(w, "n2", "n3")
    w.n2:start { address = w.peers[3] }
    w:connect("n2", "n1")
    -- n3 has no known address until it connects.
    assert.equal("n2 5003", calls(w.n1):match "^[^,]*")
    assert.is_nil(calls(w.n1):match "n3")
    w.n3:start { address = w.peers[2] }
    dial(w)
    assert.equal("n2 5003, n3 5002", calls(w.n1))
    w:elect "n1"
    w:advance(ELECTION_MS)
    for _, node in ipairs(w.nodes) do
      assert.equal("n1 5001, n2 5003, n3 5002", configured(node))
    end
  end)

  it(
    "are reached at their old address until they leave it, even if a new one is set",
    function()
      local w <close> = world.cluster()
      local t = w.n1:admin("address", { id = "n2", address = address(6002) })
      w:advance(ELECTION_MS)
      assert.equal("ok", (w.n1:reply_to(t)))
      assert.equal("n1 5001, n2 6002, n3 5003", configured(w.n1))
      assert.equal("n2 5002, n3 5003", calls(w.n1))
      crash(w, "n2")
      assert.equal("n2 6002, n3 5003", calls(w.n1))
      w.n2:start { address = address(6002) }
      dial(w)
      w:advance(ELECTION_MS)
      assert.equal("n2 6002, n3 5003", calls(w.n1))
      assert.equal(0, w.n1:logged "has moved")
    end
  )

  it("get their old address back in the configuration if they do not move in time", function()
    local w <close> = world.cluster()
    for _, id in ipairs { "n2", "n1" } do
      local t = w.n1:admin("address", { id = id, address = address(6001) })
      w:advance(ELECTION_MS)
      assert.equal("ok", (w.n1:reply_to(t)))
      assert.truthy(configured(w.n1):find(id .. " 6001", 1, true))
      w:advance(28 * ELECTION_MS)
      assert.truthy(configured(w.n1):find(id .. " 6001", 1, true))
      w:advance(2 * ELECTION_MS)
      assert.equal("n1 5001, n2 5002, n3 5003", configured(w.n1))
      assert.equal(1, w.n1:logged(id .. " did not move to its new address"))
    end
  end)

  it("are reachable for a new node that knows only the original addresses", function()
    local w <close> = world.cluster()
    crash(w, "n2")
    w.n2:start { address = address(6002) }
    dial(w)
    w:advance(ELECTION_MS)
    w.n1:admin("transfer", { id = "n2" })
    w:advance(ELECTION_MS)
    assert.is_true(w.n2.host:is_leader())
    w:add("n4", { address = address(5004), join = { address(6002) } }):start()
    dial(w)
    w:advance(ELECTION_MS)
    dial(w)
    assert.equal("n1 5001, n2 6002, n3 5003", calls(w.n4))
    assert.equal("n1 5001, n2 6002, n3 5003, n4 5004", configured(w.n4))
  end)

  it("are reached at their newest address by a node that is replaying older ones", function()
    local w <close> = world.cluster { settings = { append_bytes_max = 1024 } }
    for _, port in ipairs { 6001, 7001 } do
      crash(w, "n1")
      w.n1:start { address = address(port), peers = {} }
      dial(w)
      w:elect "n1"
      w:advance(ELECTION_MS)
      w.n1:submit(("x"):rep(900)) -- The changes of address arrive in separate messages.
      w:settle()
    end
    local hello = w.hello
    function w:hello(a, b) -- n4 gets hellos only while it is uninitialized.
      return b == "n4" and self.n4.disk.cluster ~= 0 or hello(self, a, b)
    end
    local elsewhere, deliver, broken = {}, w.deliver, false
    function w:deliver(p)
      if self.n4 and self.n4.leader == "n1" and not broken then
        -- A connection breaks while n4 reads the log.
        broken = true
        self.n4.host:peer_lost "n1"
      end
      local calls_n1 = p.from == "n4" and p.to == "n1" and p.kind == "message" and calls(w.n4)
      if calls_n1 and not calls_n1:find("n1 7001", 1, true) then
        elsewhere[#elsewhere + 1] = calls_n1
      end
      return deliver(self, p)
    end
    w:add("n4", { address = address(5004), join = { address(7001) } }):start()
    dial(w)
    w:advance(ELECTION_MS)
    assert.same({}, elsewhere)
    dial(w)
    w:advance(ELECTION_MS)
    assert.same({ true, {} }, { broken, elsewhere })
    assert.equal("n1 7001, n2 5002, n3 5003, n4 5004", configured(w.n4))
  end)

  it("are all contacted by a node that has just joined, however many there are", function()
    local w <close> = world.cluster()
    w:add("n4", { address = address(5004), join = { w.peers[1] } }):start()
    w:connect("n4", "n1")
    w:settle()
    local sent = w.n1.host:hello()
    for number = 10, 60 do
      sent.id, sent.incarnation, sent.address, sent.member_until =
        "m" .. number, number, address(6000 + number), 99
      assert.is_true(w.n4.host:receive_hello(sent))
    end
    assert.equal(3 + 51, #w.n4.peers)
  end)
end)

describe("a second process with the data of a member", function()
  it("is rejected, with the first one's address, while the first one answers", function()
    local w <close> = world.cluster()
    local first = w.n2.host:hello()
    for _ = 1, 3 do
      -- n3 checks whether the first process still answers.
      assert.equal("unavailable", (hears(w.n3, first, COPY)))
      assert.is_true(w.n3.says_hello_again)
      assert.equal("ok", (hears(w.n3, first)))
      local code, text = hears(w.n3, first, COPY)
      assert.same(
        { "conflict", "another process calls itself n2, at 127.0.0.1:5002" },
        { code, text }
      )
      assert.equal("ok", (hears(w.n3, first)))
      assert.equal("conflict", (hears(w.n3, first, COPY)))
      w:advance(5 * ELECTION_MS)
      assert.equal("ok", (hears(w.n3, first)))
      assert.equal("n1 5001, n2 5002", calls(w.n3))
      crash(w, "n2") -- The second process is now accepted without delay.
      assert.equal("ok", (hears(w.n3, first, COPY)))
      assert.equal("n1 5001, n2 6002", calls(w.n3))
      w:lose("n2", "n3")
      assert.equal("ok", (hears(w.n3, first)))
    end
  end)

  it("is accepted once the first is silent, or at once if it has the same address", function()
    local w <close> = world.cluster()
    local first = w.n2.host:hello()
    assert.equal("ok", (hears(w.n3, first, { boot_id = 76 })))
    w:isolate "n2" -- Its machine has lost power, so no connection is closed.
    assert.equal("unavailable", (hears(w.n3, first, COPY)))
    w.now = w.now + 2 * ELECTION_MS * 1000 - 1
    assert.equal("unavailable", (hears(w.n3, first, COPY)))
    w.now = w.now + 1
    assert.equal("ok", (hears(w.n3, first, COPY)))
  end)

  it("is detected at the same address if both keep sending, unlike a restart", function()
    local w <close> = world.cluster()
    local first = w.n2.host:hello()
    for boot_id = 70, 90 do
      -- The last hello of a dead process may arrive after the first hello of its successor.
      assert.equal("ok", (hears(w.n3, first, { boot_id = boot_id })))
      assert.equal("ok", (hears(w.n3, first, { boot_id = boot_id - 1 })))
      assert.equal("ok", (hears(w.n3, first, { boot_id = boot_id })))
    end
    assert.equal("ok", (hears(w.n3, first)))
    for _ = 1, 4 do
      assert.equal("ok", (hears(w.n3, first, { boot_id = 77 })))
      assert.equal("ok", (hears(w.n3, first)))
    end
    assert.equal("ok", (hears(w.n3, first, { boot_id = 77 })))
    assert.equal("conflict", (hears(w.n3, first, { boot_id = 77 })))
    assert.equal("ok", (hears(w.n3, first)))
    assert.equal("conflict", (hears(w.n3, first, { boot_id = 77 })))
    assert.equal("ok", (hears(w.n3, first, { boot_id = 78 })))
  end)

  it("stops when it is told of the conflict, unless it is active in the cluster", function()
    local w <close> = world.cluster()
    local text = "another process calls itself n2, at 127.0.0.1:5002"
    w.n1.host:rejected("n3", "conflict", text) -- the leader
    w.n2.host:rejected("n3", "conflict", text) -- a follower
    assert.same({}, { w.n1.fatal, w.n2.fatal })
    w.n2:restart()
    w.n2.host:rejected("n3", "conflict", text)
    assert.equal("conflict", w.n2.fatal.code)
    assert.truthy(w.n2.fatal.text:find(text, 1, true))
  end)

  it("contacts its previous address, so even a lone original can reject it", function()
    local w <close> = world.elected { nodes = 1 }
    local copy <close> = world.new { nodes = 1 }
    copy.n1.disk = w.n1.disk
    copy.n1:start { address = address(6001), seed = 5 }
    assert.equal(" 5001", calls(copy.n1))
    local code, text = hears(w.n1, copy.n1.host:hello())
    assert.same(
      { "conflict", "another process calls itself n1, at 127.0.0.1:5001" },
      { code, text }
    )
    copy.n1.host:rejected("", code, text)
    assert.equal("conflict", copy.n1.fatal.code)
  end)

  it("is not confused with another data folder, this node, or an invalid address", function()
    local w <close> = world.cluster()
    local own = w.n2.host:hello()
    assert.equal("id_mismatch", (hears(w.n2, own)))
    assert.equal("id_mismatch", (hears(w.n2, own, { incarnation = 5, boot_id = 6 })))
    assert.equal("bad_request", (hears(w.n3, own, { address = "nowhere" })))
  end)
end)

describe("an address in a hello", function()
  it("counts as the same address however it is written", function()
    local w <close> = world.cluster()
    local index = w.n1.host:status().configuration_index
    assert.equal("ok", (hears(w.n1, w.n2.host:hello(), { address = "127.0.0.1:05002" })))
    w:advance(ELECTION_MS)
    assert.equal("n2 5002, n3 5003", calls(w.n1))
    assert.equal(index, w.n1.host:status().configuration_index)
    crash(w, "n2")
    w.n2:start { address = "[::1]:5002" }
    dial(w)
    w:advance(ELECTION_MS)
    assert.equal("[::1]:5002", w.n3.host:members()[2].address)
  end)

  it("becomes the leader's address in the status if the leader sent it", function()
    local w <close> = world.cluster()
    assert.equal("ok", (hears(w.n2, w.n1.host:hello(), { address = address(6001) })))
    assert.equal(address(6001), w.n2.host:status().leader_address)
  end)
end)

describe("a restarted node", function()
  it(
    "tries the addresses of --peers until their nodes, or all members, have said hello",
    function()
      local w <close> =
        restarted { peers = { at(5001), at(5002), "n3=" .. at(6003), at(7000) } }
      assert.equal("5002 5003 6003 7000", called_ports(w.n1))
      assert.same({ "ok 1", "5002 5003 7000" }, { n1_hears(w, "n3"), called_ports(w.n1) })
      assert.same({ "ok 1", "5002 5003" }, { n1_hears(w, "n2"), called_ports(w.n1) })
    end
  )

  it("does not update its transport if the members are at their known addresses", function()
    local w <close> = restarted()
    assert.equal("ok 0", (n1_hears(w, "n2")))
  end)

  it("tries its own previous address for 10 seconds", function()
    local w <close> = restarted { address = at(6001), peers = {} }
    for _, step in ipairs { { 9999, "5002 5003 5001" }, { 1, "5002 5003" } } do
      w:pass(step[1])
      w.n1:iterate()
      assert.equal(step[2], called_ports(w.n1))
    end
  end)

  it("tries its previous address only once, even if --peers lists it", function()
    local w <close> = restarted { address = at(6001) }
    assert.equal("5002 5003 5001", called_ports(w.n1))
  end)
end)

describe("a member that an operator has given a new address", function()
  it("is expected there once its connection is lost, unless it is the leader", function()
    for _, case in ipairs { { "n2", 6000 }, { "n1", 5001 }, { "n3", 5003 } } do
      local w <close> = world.cluster()
      for _ = 1, 2 do -- The connection is lost before the change, and again after it.
        if case[1] ~= "n3" then w.n3.host:peer_lost(case[1]) end
        foretell(w, case[1])
        assert.equal(at(case[2]), w.n3.host:address_of(case[1]))
      end
    end
  end)

  it("has 30 election timeouts to move, whatever hellos it sends", function()
    local w <close> = world.cluster()
    foretell(w, "n2")
    n1_hears(w, "n2")
    for times, ms in ipairs { 29999, 1 } do
      w:pass(ms)
      w.n1:iterate()
      assert.equal(times - 1, w.n1:logged "n2 did not move")
    end
    w.n3.host:peer_lost "n2"
    assert.equal(at(5002), w.n3.host:address_of "n2")
  end)
end)

describe("a new member", function()
  it("keeps the address of its earlier hello, unless that connection was lost", function()
    for port, lost in pairs { [6004] = false, [5004] = true } do
      local w <close> = world.cluster()
      members.newcomer(w, "n4")
      assert(w:hello("n4", "n2", { address = at(6004) }))
      if lost then w.n2.host:peer_lost "n4" end
      w:connect("n4", "n1")
      w:advance(200)
      assert.equal(at(port), w.n2.host:address_of "n4")
    end
  end)
end)

describe("a hello", function()
  it("from this node's address does not displace this node", function()
    local w <close> = restarted { address = at(6001) }
    n1_hears(w, "n2", { address = at(6001) })
    assert.same({ at(6001), "" }, { w.n1.host:address_of "n1", (w.n1.host:address_of "n9") })
  end)

  it("from a member's own address updates the transport if another member was there", function()
    local w <close> = world.cluster()
    n1_hears(w, "n3", { address = at(5002) })
    assert.same(
      { "5002", "ok 1", "5002 5003" },
      { called_ports(w.n1), n1_hears(w, "n2"), called_ports(w.n1) }
    )
  end)

  it("from a new address does not make a stopping leader change the configuration", function()
    local w <close> = world.cluster()
    n1_hears(w, "n2", { address = at(6002) })
    w.n1.host:stop()
    w.n1:iterate()
    assert.equal(at(5002), w.n1.host:members()[2].address)
  end)

  it("of a member ends the connection to another server with its id", function()
    local w <close> = world.cluster()
    n1_hears(w, "n2", { incarnation = 7, member_until = 99, address = at(6002) })
    assert.same(
      { "5003 6002", "ok 1", "5002 5003" },
      { called_ports(w.n1), n1_hears(w, "n2"), called_ports(w.n1) }
    )
  end)

  it("with this node's id and another data folder is reported as a duplicate id", function()
    local w <close> = world.cluster()
    assert.matches("ids must differ", (select(2, n1_hears(w, "n1", { incarnation = 7 }))))
  end)
end)

describe("a copy of a member", function()
  it(
    "is rejected once for each answer of the original, and is reported for a minute",
    function()
      local w <close> = world.cluster()
      local function rival(id) return (select(2, w.n1.host:address_of(id))) end
      assert.same(
        { "ok 0", "unavailable 1", "ok 0" },
        { n1_hears(w, "n2"), n1_hears(w, "n2", COPY), (n1_hears(w, "n2")) }
      )
      assert.is_nil(rival "n2")
      w:pass(2000)
      assert.same(
        { "conflict 1", "unavailable 0" },
        { n1_hears(w, "n2", COPY), (n1_hears(w, "n2", COPY)) }
      )
      n1_hears(w, "n1", COPY)
      w:pass(59999)
      assert.same({ at(6002), at(6002) }, { rival "n1", rival "n2" })
      w:pass(1)
      assert.is_nil(rival "n2")
      n1_hears(w, "n2", { boot_id = 78 }) -- A restarted original is checked again.
      assert.equal("unavailable 1", (n1_hears(w, "n2", COPY)))
    end
  )

  it("stops after two election timeouts without a leader, or at once if it is alone", function()
    local w <close>, lone = world.cluster(), world.cluster { nodes = 1 }
    w.n1:submit "x"
    w:settle()
    for _, step in ipairs { { w.n2, 1999, false }, { w.n2, 1, true }, { lone.n1, 0, true } } do
      w:pass(step[2])
      step[1].host:rejected("n3", "conflict", "a copy")
      assert.equal(step[3], step[1].fatal ~= nil)
    end
    lone.n1:crash()
  end)
end)
