-- Tests contacts outside the configuration: guests (nodes that ask to join), servers that an
-- operator wants to add, and removed servers.
local base = require "native.base"
local formats = require "native.formats"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local MINUTE = 60000

local function cluster(nodes) return world.cluster { nodes = nodes } end

-- Returns the sorted peers that the node's transport connects to, and asserts that none is
-- repeated.
local function calls(node)
  local list, seen = {}, {}
  for _, peer in ipairs(node.peers) do
    assert(not seen[peer.id], peer.id .. " is called twice")
    assert(peer.id ~= node.id, "it calls itself")
    seen[peer.id] = true
    list[#list + 1] = peer.id .. " " .. peer.address:match "%d*$"
  end
  table.sort(list)
  return table.concat(list, ", ")
end

-- Gives `node` the hello of an uninitialized node that wants to join. No such node exists in the
-- world.
local function greets(node, id, fields)
  local sent = node.host:hello()
  sent.id, sent.incarnation, sent.cluster, sent.joining = id, 7, 0, true
  sent.address, sent.member_until, sent.configuration = "127.0.0.1:6001", 0, ""
  for k, v in pairs(fields or {}) do
    sent[k] = v
  end
  return node.host:receive_hello(sent)
end

-- Gives `node` a forwarded request from a non-member. Returns the reply's code, or nil if there is
-- no reply.
local function asks(node, identity, kind)
  local w = node.world
  w.request_id = w.request_id + 1
  local request_id = w.request_id
  local body = base.pack {
    "join",
    base.object { id = identity.id, address = "127.0.0.1:6001", incarnation = 7 },
  }
  node.host:forwarded({
    id = identity.id,
    incarnation = identity.incarnation or 7,
    cluster = identity.cluster or 0,
  }, request_id, { kind = kind or "admin", timeout_ms = 1000, body = body })
  node:iterate()
  local answers = w:take(
    function(p) return p.kind == "forward_reply" and p.request_id == request_id end
  )
  return answers[1] and answers[1].code
end

-- Makes a membership change that does not affect any address.
local function change(w)
  w.changes = (w.changes or 0) + 1
  assert.equal(
    "ok",
    (w.n1:run_admin("labels", { id = "n1", labels = { rack = tostring(w.changes) } }))
  )
end

local function remove(w, id) assert.equal("ok", (w.n1:run_admin("remove", { id = id }))) end

describe("a node that was admitted and removed before it learned of either", function()
  it("asks again over the same connection, learns of its removal, and stops", function()
    local w <close> = world.cluster { nodes = 3 }
    local n4 = w:add("n4", { address = "127.0.0.1:5004", join = { w.peers[1] } })
    n4:start()
    w:connect("n4", "n1")
    for _ = 1, 20 do -- Deliver everything except the reply.
      w:take(function(p) return p.kind == "forward_reply" and p.to == "n4" end)
      for _, node in ipairs(w.nodes) do
        node:persist()
      end
      w:take(function(p) return p.kind == "forward_reply" and p.to == "n4" end)
      w:deliver_all()
    end
    assert.are.equal(4, #w.n1.host:members())
    assert.are.equal(0, n4.disk.cluster)
    assert.are.equal("ok", (w.n1:run_admin("remove", { id = "n4" })))
    assert.are.equal(3, #w.n1.host:members())
    w:advance(5000) -- n4 asks again after at most four election timeouts.
    assert.are.same(
      { 0, 1, 1 },
      { n4.disk.cluster, n4.stopped, n4:logged "was removed from the cluster" }
    )
    assert.are.equal(3, #w.n1.host:members())
  end)
end)

describe("a node that was admitted, and removed before it stored a term,", function()
  local function hello(w, fields)
    local sent = { cluster = w.n1.disk.cluster, joining = false, term = 0, leads_until = 0 }
    local ok, code = greets(w.n1, "n4", merged(sent, fields))
    w:settle()
    return ok or code
  end

  it(
    "is told of its removal by a leader that has committed an entry since its hello",
    function()
      local w <close> = cluster()
      assert.same({ true, "removed" }, { hello(w), hello(w) })
    end
  )

  it("is not told of a removal because of a hello from another node with its id", function()
    local w <close> = cluster()
    hello(w)
    w:isolate "n1"
    assert.same(
      { true, true },
      { hello(w, { incarnation = 8 }), hello(w, { incarnation = 8 }) }
    )
  end)

  it("is the only kind of node whose hello makes the leader append an entry", function()
    local w <close> = cluster()
    local entries = #w.n1.disk.entries
    hello(w, { lua_release = "5.3.0" })
    hello(w, { id = "n2", incarnation = w.n2.disk.incarnation, address = w.peers[2] })
    hello(w, { member_until = 99 })
    hello(w, { term = 99 })
    assert.equal(entries, #w.n1.disk.entries)
  end)

  it(
    "is not told of its removal by a leader that cannot commit, and costs one entry",
    function()
      local w <close> = cluster()
      local entries = #w.n1.disk.entries
      w:isolate "n1"
      assert.same({ true, true, true }, { hello(w), hello(w), hello(w) })
      assert.equal(entries + 1, #w.n1.disk.entries)
    end
  )
end)

describe("a node that asks to join", function()
  it("is passed to the transport once, and again if its address or data changes", function()
    local w <close> = cluster()
    local told = w.n2.peers_updates
    local function after(fields, count, expected)
      assert.is_true(greets(w.n2, "n4", fields))
      assert.same({ count, expected }, { w.n2.peers_updates - told, calls(w.n2) })
    end
    after({}, 1, "n1 5001, n3 5003, n4 6001")
    after({}, 1, "n1 5001, n3 5003, n4 6001")
    after({ address = "127.0.0.1:6002" }, 2, "n1 5001, n3 5003, n4 6002")
    after({ address = "127.0.0.1:6002", incarnation = 8 }, 3, "n1 5001, n3 5003, n4 6002")
    after({ address = "127.0.0.1:6002", incarnation = 8 }, 3, "n1 5001, n3 5003, n4 6002")
  end)

  it("may send only a request to join, and only under its own identity", function()
    local w <close> = cluster()
    assert.is_nil(asks(w.n2, { id = "n4" })) -- n4 has not said hello.
    greets(w.n2, "n4")
    assert.equal("not_leader", asks(w.n2, { id = "n4" }))
    for _, kind in ipairs { "command", "query", "session", "keyed" } do
      assert.is_nil(asks(w.n2, { id = "n4" }, kind), kind)
    end
    assert.is_nil(asks(w.n2, { id = "n4", incarnation = 8 }))
    assert.is_nil(asks(w.n2, { id = "n4", cluster = 12345 }))
    assert.is_nil(asks(w.n2, { id = "n5" }))
  end)

  it("may ask again after it was admitted, but only with the same incarnation", function()
    local w <close> = cluster()
    assert.equal(
      "ok",
      (
        w.n1:run_admin(
          "add",
          { id = "n4", address = "127.0.0.1:6001", incarnation = 7, learner = true }
        )
      )
    )
    assert.equal("not_leader", asks(w.n2, { id = "n4" }))
    assert.is_nil(asks(w.n2, { id = "n4", incarnation = 8 }))
  end)

  it("is contacted at its configured address if its own connection was lost", function()
    for lost, expected in pairs {
      [false] = "n1 5001, n3 5003, n4 6001",
      [true] = "n1 5001, n3 5003, n4 6004",
    } do
      local w <close> = cluster()
      assert.is_true(greets(w.n2, "n4"))
      if lost then w.n2.host:peer_lost "n4" end
      local t = w.n1:admin(
        "add",
        { id = "n4", address = "127.0.0.1:6004", incarnation = 7, learner = true }
      )
      w:settle()
      assert.equal("ok", (w.n1:reply_to(t)))
      assert.equal(expected, calls(w.n2))
    end
  end)

  it("is forgotten at the next membership change after a minute of silence", function()
    local w <close> = cluster()
    greets(w.n2, "n5", { address = "127.0.0.1:6005" })
    greets(w.n2, "n4")
    for _ = 1, 6 do
      w:advance(MINUTE // 6)
      assert.equal("not_leader", asks(w.n2, { id = "n5" }))
    end
    change(w)
    assert.equal("n1 5001, n3 5003, n5 6005", calls(w.n2))
    assert.is_nil(asks(w.n2, { id = "n4" }))
    assert.equal("not_leader", asks(w.n2, { id = "n5" }))
  end)

  it("is remembered until the last microsecond of its minute of silence", function()
    local w <close> = cluster()
    greets(w.n2, "n4")
    w:advance(MINUTE - 1)
    w.now = w.now + 999
    change(w)
    assert.equal("n1 5001, n3 5003, n4 6001", calls(w.n2))
  end)

  it("gets one of 16 slots, and replaces the node that was silent longest", function()
    local w <close> = cluster()
    local function name(i) return ("g%02d"):format(i) end
    local function there(gone)
      local list = {}
      for i = 1, 18 do
        if not gone[i] then list[#list + 1] = name(i) .. " 6001" end
      end
      return table.concat(list, ", ") .. ", n1 5001, n3 5003"
    end
    for i = 1, 16 do
      if i ~= 4 then w.now = w.now + 1 end -- 3 and 4 arrive at the same moment.
      greets(w.n2, name(i))
    end
    w.now = w.now + 1
    greets(w.n2, name(1))
    assert.equal(there { [17] = true, [18] = true }, calls(w.n2))
    greets(w.n2, name(17))
    assert.equal(there { [2] = true, [18] = true }, calls(w.n2))
    greets(w.n2, name(18))
    -- In a tie, the earlier arrival is replaced.
    assert.equal(there { [2] = true, [3] = true }, calls(w.n2))
  end)

  it("is contacted only once after it has become a member, or has been removed", function()
    local w <close> = cluster()
    for _, id in ipairs { "n4", "n5" } do
      w:add(id, { address = "127.0.0.1:500" .. id:sub(2), join = { w.peers[1] } }):start()
      assert(w:connect(id, "n1"))
    end
    w:advance(1000)
    w:connect_all()
    w:advance(5000)
    assert.equal("n2 5002, n3 5003, n4 5004, n5 5005", calls(w.n1))
    remove(w, "n5")
    -- n5 must still be told of its removal.
    assert.equal("n2 5002, n3 5003, n4 5004, n5 5005", calls(w.n1))
    w.n4:crash()
    w:lose("n1", "n4")
    assert.equal("ok", (w.n1:run_admin("address", { id = "n4", address = "127.0.0.1:6004" })))
    assert.equal("n2 5002, n3 5003, n4 6004, n5 5005", calls(w.n1))
  end)
end)

describe("an uninitialized node with --join", function()
  it("keeps connecting to the addresses of --join, whoever answers", function()
    local w <close> = cluster()
    w:add("n4", { address = "127.0.0.1:5004", join = { w.peers[1], w.peers[2] } }):start()
    local before = w.n4.peers
    assert(w:hello("n1", "n4"))
    assert(w:hello("n2", "n4"))
    assert.same({ 1, before }, { w.n4.peers_updates, w.n4.peers })
    assert.same({ "", w.peers[1] }, { before[1].id, before[1].address })
  end)
end)

describe("a server that an operator wants to add", function()
  it(
    "is passed to the transport once, and again if the operator changes its address",
    function()
      local w <close> = cluster()
      local told = w.n1.peers_updates
      w.n1:admin("add", { id = "n5", address = "127.0.0.1:6005" }, { timeout_ms = 1000 })
      w:advance(1500)
      assert.same(
        { 1, "n2 5002, n3 5003, n5 6005" },
        { w.n1.peers_updates - told, calls(w.n1) }
      )
      w.n1:admin("add", { id = "n5", address = "127.0.0.1:6006" }, { timeout_ms = 1000 })
      w:advance(1500)
      assert.same(
        { 2, "n2 5002, n3 5003, n5 6006" },
        { w.n1.peers_updates - told, calls(w.n1) }
      )
    end
  )

  it("is not passed to the transport again if it is still known as a removed server", function()
    local w <close> = cluster()
    w:isolate "n3"
    remove(w, "n3")
    local told = w.n1.peers_updates
    w.n1:admin("add", { id = "n3", address = "127.0.0.1:5003" }, { timeout_ms = 1000 })
    w:advance(1500)
    assert.same({ 0, "n2 5002, n3 5003" }, { w.n1.peers_updates - told, calls(w.n1) })
  end)

  it("is contacted at its configured address once it has become a member", function()
    local w <close> = cluster()
    w.n1:admin("add", { id = "n5", address = "127.0.0.1:6005" }, { timeout_ms = 1000 })
    w:advance(1500)
    assert.equal(
      "ok",
      (
        w.n1:run_admin(
          "add",
          { id = "n5", address = "127.0.0.1:5005", incarnation = 7, learner = true }
        )
      )
    )
    assert.equal("n2 5002, n3 5003, n5 5005", calls(w.n1))
  end)
end)

describe("a server that was removed", function()
  it("is contacted for a limited time, so that it can learn of its removal", function()
    for ms, expected in pairs { [5999] = "n2 5002, n3 5003", [6000] = "n2 5002" } do
      local w <close> = cluster()
      w:isolate "n3"
      remove(w, "n3")
      assert.equal("n2 5002, n3 5003", calls(w.n1))
      assert.equal("n1 5001, n3 5003", calls(w.n2))
      w:advance(ms)
      change(w)
      assert.equal(expected, calls(w.n1))
    end
  end)

  it("cannot ask to join until it has said hello as a joining node", function()
    local w <close> = cluster()
    local incarnation = w.n3.disk.incarnation
    remove(w, "n3")
    assert.is_nil(asks(w.n2, { id = "n3", incarnation = incarnation }))
    w.n3:crash()
    assert.is_true(greets(w.n2, "n3"))
    assert.equal("not_leader", asks(w.n2, { id = "n3" }))
  end)

  it("does not contact itself if it is the leader that made the change", function()
    local w <close> = cluster()
    local t = w.n1:admin("remove", { id = "n1" })
    w.n1:iterate()
    assert.is_nil(w.n1:reply_to(t)) -- n1 stays the leader until the change is committed.
    assert.equal("n2 5002, n3 5003", calls(w.n1))
  end)

  it("does not displace the address of a known successor with its id", function()
    local w <close> = cluster()
    w:isolate "n3"
    local successor = {
      cluster = w.n2.host:hello().cluster,
      joining = false,
      member_until = 1000,
      address = "127.0.0.1:6003",
      incarnation = 7,
    }
    assert.is_true(greets(w.n2, "n3", successor))
    assert.equal("n1 5001, n3 6003", calls(w.n2))
    change(w)
    assert.equal("n1 5001, n3 6003", calls(w.n2))
    remove(w, "n3")
    assert.equal("n1 5001, n3 6003", calls(w.n2))
    assert.equal("n2 5002, n3 5003", calls(w.n1))
  end)

  it("and returns with new data is contacted at its new address, not its old one", function()
    for asked, expected in pairs { [false] = "n3 6003", [true] = "n3 6009" } do
      local w <close> = cluster()
      w:isolate "n3"
      remove(w, "n3")
      if asked then
        assert.is_true(greets(w.n2, "n3", { incarnation = 6, address = "127.0.0.1:6009" }))
      end
      local t = w.n1:admin(
        "add",
        { id = "n3", address = "127.0.0.1:6003", incarnation = 7, learner = true }
      )
      w:settle()
      assert.equal("ok", (w.n1:reply_to(t)))
      -- A node that has asked to join since may be the successor.
      assert.equal(expected, calls(w.n2):match "n3 %d+")
      assert.is_true(
        greets(
          w.n2,
          "n3",
          { cluster = w.n2.disk.cluster, joining = false, address = "127.0.0.1:6003" }
        )
      )
      assert.equal("n1 5001, n3 6003", calls(w.n2))
    end
  end)

  it("is not contacted if it had no valid address", function()
    for _, third in ipairs {
      { kind = "other", host = "127.0.0.1" },
      { kind = "node", host = ("h"):rep(300) },
    } do
      local w <close> = world.new { nodes = 3 }
      local servers = {}
      for i, node in ipairs(w.nodes) do
        local address = i < 3 and { kind = "node", host = "127.0.0.1" } or third
        address.port = 5000 + i
        servers[i] = {
          id = node.id,
          incarnation = node.disk.incarnation,
          role = 0,
          addresses = { address },
        }
      end
      local bytes = formats.configuration_encode { servers = servers }
      for _, node in ipairs(w.nodes) do
        node.disk.configuration, node.disk.cluster = bytes, base.hash(bytes)
        if node ~= w.n3 then node:start { peers = {} } end
      end
      w:connect_all()
      w:elect "n1"
      assert.equal("n2 5002", calls(w.n1))
      remove(w, "n3")
      assert.equal("n2 5002", calls(w.n1))
    end
  end)
end)

describe("a membership change that affects no address", function()
  it("does not update the transport", function()
    local w <close> = cluster()
    local told = { w.n1.peers_updates, w.n2.peers_updates }
    change(w)
    change(w)
    assert.same(told, { w.n1.peers_updates, w.n2.peers_updates })
  end)
end)
