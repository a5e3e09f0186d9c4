-- Tests joining a cluster: which member an uninitialized node asks, how it handles the replies, and
-- when it gives up.
local base = require "native.base"
local expect = require "support.expect"
local formats = require "native.formats"
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local newcomer, roles, done = members.newcomer, members.roles, members.done
local cluster = world.cluster
local ELECTION_MS, HEARTBEAT_MS = 1000, 100 -- as world.lua sets them
local PATIENCE_MS = 4 * ELECTION_MS -- how long a node waits for a member that does not respond

-- Returns a cluster with an additional uninitialized node n4, which has `join` as its --join list.
-- No packets are pending.
local function joiner(join, options)
  local w = cluster(options)
  w:add("n4", { address = "127.0.0.1:5004", join = join or { w.peers[2], w.peers[3] } })
  w.n4:start()
  w:take()
  return w
end

local function says_hello(w, id, change)
  local hello = w[id].host:hello()
  for k, v in pairs(change or {}) do
    hello[k] = v
  end
  return w.n4.host:receive_hello(hello)
end

-- Runs n4, and returns the node that it asks to join and the request id, or nil if it asks no node.
local function asks(w)
  w.n4:iterate()
  local packets = w:take(function(p) return p.from == "n4" end)
  assert(#packets < 2, "it asks two at a time")
  local p = packets[1]
  if not p then return nil end
  assert.same({ "forward", "admin" }, { p.kind, p.request.kind })
  assert.same(
    { "join", { address = "127.0.0.1:5004", id = "n4", incarnation = w.n4.disk.incarnation } },
    (base.unpack(p.request.body))
  )
  return p.to, p.request_id
end

local function asks_after(w, ms)
  w.now = w.now + ms * 1000
  return asks(w)
end

local function answers(w, id, request_id, code, body)
  w.n4.host:forward_reply(
    w[id]:identity(),
    request_id,
    code,
    base.pack(base.object(body or {}))
  )
end

local function addresses(node)
  local list = {}
  for i, peer in ipairs(node.peers) do
    list[i] = peer.address
  end
  table.sort(list)
  return list
end

local function started_to_join(w, id, join)
  return w:add(id, { address = "127.0.0.1:500" .. id:sub(2), join = join or { w.peers[1] } })
    :start()
end

describe("a node started with --join", function()
  it("is admitted as a learner, catches up and becomes a voter", function()
    local w <close> = cluster()
    assert.are.equal("ok done 1 x", w.n1:request "x")
    newcomer(w, "n4")
    w:connect_all()
    w:advance(100)
    w:connect_all()
    w:advance(3000)
    assert.are.equal(w.n1.disk.cluster, w.n4.disk.cluster)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n1))
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n4))
    assert.are.equal(1, w.n1:logged "makes n4 a voter")
    assert.are.equal(
      "done 1 x",
      w.n4.machine.commands[1] and ("done 1 " .. w.n4.machine.commands[1].body)
    )
    local t = w.n4:submit "y"
    w:advance(150)
    assert.are.equal("ok done 2 y", w.n4:answer(t))
  end)

  it("gets the leader's address if it asks a follower", function()
    local w <close> = cluster()
    newcomer(w, "n4", { join = { w.peers[2] } })
    assert(w:connect("n4", "n2"))
    w:settle()
    assert.are.equal(0, w.n4.disk.cluster)
    local seen = {}
    for _, peer in ipairs(w.n4.peers) do
      seen[peer.address] = true
    end
    assert.is_true(seen[w.peers[1]]) -- n4 now connects to n1.
    assert(w:connect("n4", "n1"))
    w:advance(150)
    assert.are.equal(w.n1.disk.cluster, w.n4.disk.cluster)
  end)

  it("can reply to the leader even if no founding member is left", function()
    local w <close> = cluster { nodes = 1 }
    newcomer(w, "n2", { join = { w.peers[1] } })
    w:connect_all()
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter", roles(w.n2))
    assert.are.equal("ok", (done(w, w.n2, w.n2:admin("remove", { id = "n1" }))))
    w:advance(4000)
    w.n1:crash()
    assert.is_true(w.n2.host:is_leader())
    newcomer(w, "n3", { join = { "127.0.0.1:5002" } })
    w:connect_all()
    w:advance(200)
    local seen = {}
    for _, peer in ipairs(w.n3.peers) do
      seen[peer.id] = peer.address
    end
    assert.are.equal("127.0.0.1:5002", seen.n2)
    w:connect_all()
    w:advance(3000)
    assert.are.equal("n2 voter, n3 voter", roles(w.n3))
  end)

  it("asks again if it crashes before it has stored its admission", function()
    local w <close> = cluster()
    newcomer(w, "n4").held = true -- Its disk is stalled.
    w:connect_all()
    w:advance(200)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 learner", roles(w.n1))
    assert.are.equal(0, w.n4.disk.cluster)
    w.n4:crash()
    w.n4.held = false
    w.n4:start()
    w:connect_all()
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n4))
  end)

  it("with a member's id but other data is rejected until that member is removed", function()
    local w <close> = cluster()
    w.n3:crash()
    w.n3:wipe()
    w.n3:start { join = { w.peers[1] } }
    expect.failure("wiped", w:connect("n3", "n1"))
    local t = w.n1:admin("remove", { id = "n3" })
    assert.are.equal("ok", (done(w, w.n1, t)))
    assert.are.equal("n1 voter, n2 voter", roles(w.n1))
    w.n3:restart { join = { w.peers[1] } }
    assert(w:connect("n3", "n1"))
    w:connect_all()
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n1))
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n3))
  end)

  it("with a member's id keeps asking, without a restart, until it is removed", function()
    local w <close> = cluster()
    w.n3:crash()
    w.n3:wipe()
    w.n3:start { join = { w.peers[1] } }
    assert.is_nil(w:connect("n3", "n1"))
    assert.is_false(w.n3.host:status().wiped)
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("remove", { id = "n3" }))))
    assert(w:connect("n3", "n1"))
    w:connect_all()
    w:advance(3000)
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n3))
  end)

  it("with a reused id can lead a node that knows only its previous incarnation", function()
    local w <close> = cluster()
    w.n2:crash()
    w.n3:crash()
    w.n3:wipe()
    w.n2:start()
    w:connect_all()
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("remove", { id = "n3" }))))
    w.n3:start { join = { w.peers[1] } }
    newcomer(w, "n4")
    w:connect_all()
    w:advance(3000)
    w:connect_all()
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n1))
    w.n2:crash() -- Its log is also reset to before the first membership change.
    local entries = w.n2.disk.entries
    local first = 1
    while formats.entry_decode(entries[first]).type ~= 1 do
      first = first + 1
    end
    w.n2.disk.entries = table.move(entries, 1, first - 1, 1, {})
    assert.are.equal("ok", (done(w, w.n1, w.n1:admin("transfer", { id = "n3" }))))
    assert.is_true(w.n3.host:is_leader())
    w.n1:crash()
    w.n2:start()
    assert.are.equal("n1 voter, n2 voter, n3 voter", roles(w.n2))
    assert(w:connect("n3", "n2"))
    w:connect_all()
    w:advance(1000)
    assert.are.equal("n1 voter, n2 voter, n3 voter, n4 voter", roles(w.n2))
  end)

  it("asks another member if the first one has lost contact with the cluster", function()
    local w <close> = cluster()
    w:lose("n1", "n2")
    w:lose("n2", "n3")
    w:advance(5000)
    newcomer(w, "n4", { join = { w.peers[2], w.peers[1] } })
    assert(w:connect("n4", "n2"))
    w:advance(300)
    assert(w:connect("n4", "n1"))
    w:advance(1000)
    assert.are.equal(w.n1.disk.cluster, w.n4.disk.cluster)
  end)

  it("stays uninitialized while there is no leader, and logs that at most once", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    newcomer(w, "n4")
    w:connect("n4", "n1")
    for _ = 1, 5 do
      w.n4:iterate()
      w:deliver_all()
      w.n1:iterate()
      w:deliver_all()
      w.now = w.now + 200000
      w.n4:iterate()
    end
    assert.are.equal(0, w.n4.disk.cluster)
    assert.is_true(w.n4:logged "does not accept n4" <= 1)
    assert.is_nil(w.n4.fatal)
  end)
end)

describe("a --join list", function()
  it("that is invalid is rejected with a message that names the problem", function()
    local w <close> = world.new { nodes = 1 }
    for bad, text in pairs {
      x = "--join: 'x' is not host:port",
      ["a b=127.0.0.1:5002"] = "--join: 'a b' is not an id",
      ["127.0.0.1:0"] = "--join: '127.0.0.1:0' is not host:port",
    } do
      w.n1:start { join = { bad } }
      assert.equal("usage", w.n1.fatal.code)
      assert.truthy(w.n1.fatal.text:find(text, 1, true), w.n1.fatal.text)
      w.n1:crash()
    end
  end)

  it("only gives an existing member addresses to try until it has heard the others", function()
    local w <close> = cluster()
    w.n2:restart { join = { "127.0.0.1:7777" } }
    assert.is_false(w.n2.host:hello().joining)
    assert.same({ w.peers[1], w.peers[3], "127.0.0.1:7777" }, addresses(w.n2))
    w:connect_all()
    assert.same({ w.peers[1], w.peers[3] }, addresses(w.n2))
  end)
end)

describe("a node that joins", function()
  it("asks the first member that says hello at once, and waits for its reply", function()
    local w <close> = joiner()
    assert.is_nil(asks(w))
    assert(says_hello(w, "n2"))
    assert.equal("n2", (asks(w)))
    assert(says_hello(w, "n3"))
    assert.is_nil(asks_after(w, PATIENCE_MS - 1))
  end)

  it("soon repeats its request if the member that it asked says hello again", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    assert(says_hello(w, "n3"))
    assert.equal("n2", (asks(w)))
    assert(says_hello(w, "n2"))
    assert.is_nil(asks_after(w, HEARTBEAT_MS - 1))
    assert.equal("n2", (asks_after(w, 1)))
    assert.is_nil(asks_after(w, PATIENCE_MS - 1))
    assert.equal("n3", (asks_after(w, 1)))
  end)

  for code, next_asked in pairs { not_leader = "n1", unavailable = "n3", overloaded = "n2" } do
    it("may repeat its next request too, after a hello and the reply " .. code, function()
      local w <close> = joiner()
      assert(says_hello(w, "n2"))
      assert(says_hello(w, "n3"))
      local _, request_id = asks(w)
      assert(says_hello(w, "n2"))
      local body = code == "not_leader" and { leader_address = w.peers[1] }
      answers(w, "n2", request_id, code, body)
      assert(says_hello(w, "n1"))
      assert.equal(next_asked, (asks_after(w, HEARTBEAT_MS)))
      assert(says_hello(w, next_asked))
      assert.equal(next_asked, (asks_after(w, HEARTBEAT_MS)), "the request is not repeated")
    end)
  end

  it("asks other members if one keeps saying hello but never answers", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    assert(says_hello(w, "n3"))
    local asked = {}
    for _ = 1, 2 * PATIENCE_MS / HEARTBEAT_MS do
      assert(says_hello(w, "n2"))
      asked[#asked + 1] = asks_after(w, HEARTBEAT_MS)
    end
    assert.equal("n2 n2 n3", table.concat(asked, " "))
  end)

  it("asks the next member if one is silent, and cycles through all of them", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    assert(says_hello(w, "n3"))
    assert.equal("n2", (asks(w)))
    assert.is_nil(asks_after(w, PATIENCE_MS - 1))
    assert.equal("n3", (asks_after(w, 1)))
    assert.equal("n2", (asks_after(w, PATIENCE_MS)))
    local alone <close> = joiner { "127.0.0.1:5002" }
    assert(says_hello(alone, "n2"))
    assert.equal("n2", (asks(alone)))
    assert.equal("n2", (asks_after(alone, PATIENCE_MS))) -- There is no other member.
  end)

  it("asks the new node at an address if it has replaced the one that was asked", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    assert.equal("n2", (asks(w)))
    assert(says_hello(w, "n3", { address = w.peers[2] }))
    assert.equal("n3", (asks_after(w, PATIENCE_MS)))
  end)

  it("asks the leader it was referred to once, as soon as that leader says hello", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    local _, request_id = asks(w)
    answers(w, "n2", request_id, "not_leader", { leader_address = w.peers[1] })
    -- n4 now connects to the leader too.
    assert.same({ w.peers[1], w.peers[2], w.peers[3] }, addresses(w.n4))
    assert.is_nil(asks(w))
    assert(says_hello(w, "n1"))
    local to, second = asks(w)
    assert.equal("n1", to)
    assert(says_hello(w, "n1"))
    assert.is_nil(asks(w))
    answers(w, "n1", second, "ok")
    assert.equal(1, #w.n4.writes)
  end)

  it("connects back to a member that has contacted it, so that it can ask it", function()
    local w <close> = joiner { "127.0.0.1:5002" }
    assert(says_hello(w, "n2"))
    assert.same({ w.peers[2] }, addresses(w.n4))
    assert(says_hello(w, "n1")) -- n1 is the leader, and was asked to admit n4.
    assert.same({ w.peers[1], w.peers[2] }, addresses(w.n4))
    assert(says_hello(w, "n1"))
    assert.equal(2, w.n4.peers_updates) -- The second hello causes no update.
    local _, request_id = asks(w)
    answers(w, "n2", request_id, "not_leader", { leader_address = w.peers[1] })
    assert.equal("n1", (asks(w)))
  end)

  it("asks other members until a leader from its --join list has said hello", function()
    local w <close> = joiner { "127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003" }
    assert(says_hello(w, "n2"))
    assert(says_hello(w, "n3"))
    local _, request_id = asks(w)
    answers(w, "n2", request_id, "not_leader", { leader_address = w.peers[1] })
    assert.equal(1, w.n4.peers_updates)
    assert.is_nil(asks(w))
    assert.equal("n3", (asks_after(w, HEARTBEAT_MS)))
    assert(says_hello(w, "n1"))
    assert.equal("n1", (asks(w)))
  end)

  it("asks the leader at once on a referral if the leader has already said hello", function()
    local w <close> = joiner { "127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003" }
    for _, id in ipairs { "n2", "n1", "n3" } do
      assert(says_hello(w, id))
    end
    local to, request_id = asks(w)
    assert.equal("n2", to)
    answers(w, "n2", request_id, "not_leader", { leader_address = w.peers[3] })
    assert.equal("n3", (asks(w)))
    assert.equal(1, w.n4.peers_updates)
    assert.equal(1, w.n4:logged "the member that was asked does not lead: asking the leader")
    assert.equal(0, w.n4:logged "does not accept n4")
  end)

  it("asks another member if a referral has no valid address", function()
    for _, address in ipairs {
      false,
      5,
      "",
      "nowhere",
      "127.0.0.1:0",
      ("h"):rep(267) .. ":5001",
      ("h"):rep(266) .. ":50012345",
      ("h"):rep(9000) .. ":5001",
    } do
      local w <close> = joiner()
      assert(says_hello(w, "n2"))
      assert(says_hello(w, "n3"))
      local _, request_id = asks(w)
      answers(w, "n2", request_id, "not_leader", { leader_address = address or nil })
      assert.equal(1, w.n4.peers_updates, tostring(address))
      assert.is_nil(asks_after(w, HEARTBEAT_MS - 1))
      assert.equal("n3", (asks_after(w, 1)), tostring(address))
    end
    local longest = ("h"):rep(266) .. ":5001"
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    local _, request_id = asks(w)
    answers(w, "n2", request_id, "not_leader", { leader_address = longest })
    assert.same({ w.peers[2], w.peers[3], longest }, addresses(w.n4))
  end)

  it("asks another member after a temporary rejection, and logs the reason once", function()
    for _, code in ipairs {
      "unavailable",
      "timeout",
      "shutting_down",
      "not_leader",
      "commit_unknown",
    } do
      local w <close> = joiner()
      assert(says_hello(w, "n2"))
      assert(says_hello(w, "n3"))
      local _, request_id = asks(w)
      answers(w, "n2", request_id, code, { message = "not today" })
      assert.is_nil(asks_after(w, HEARTBEAT_MS - 1), code)
      local to, second = asks_after(w, 1)
      assert.equal("n3", to, code)
      answers(w, "n3", second, code, { message = "not today" })
      assert.equal("n2", (asks_after(w, HEARTBEAT_MS)), code)
      assert.equal(
        1,
        w.n4:logged "the cluster does not accept n4: not today; asking again",
        code
      )
      assert.is_nil(w.n4.fatal, code)
    end
  end)

  it("asks the same member again if the leader is overloaded or its disk is full", function()
    for _, code in ipairs { "overloaded", "disk_full" } do
      local w <close> = joiner()
      assert(says_hello(w, "n2"))
      assert(says_hello(w, "n3"))
      local _, request_id = asks(w)
      answers(w, "n2", request_id, code)
      assert.is_nil(asks_after(w, HEARTBEAT_MS - 1), code)
      assert.equal("n2", (asks_after(w, 1)), code)
      assert.is_nil(w.n4.fatal, code)
    end
  end)

  it("stops with the reason after a permanent rejection", function()
    for _, code in ipairs { "wiped", "id_mismatch", "bad_request", "conflict", "too_large" } do
      for _, message in ipairs { "for this reason", false } do
        local w <close> = joiner()
        assert(says_hello(w, "n2"))
        local _, request_id = asks(w)
        answers(w, "n2", request_id, code, { message = message or nil })
        assert.equal(code, w.n4.fatal and w.n4.fatal.code)
        local text = "the cluster does not accept n4: " .. (message or "")
        assert.equal(text, w.n4.fatal.text:sub(1, #text))
        assert.is_true(#w.n4.fatal.text > #"the cluster does not accept n4: ")
        assert.equal(0, #w.n4.writes)
      end
    end
  end)

  it("accepts only a reply to its current request, from the member that it asked", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    local _, request_id = asks(w)
    answers(w, "n2", request_id + 1, "ok")
    answers(w, "n3", request_id, "ok")
    answers(w, "n3", request_id, "id_mismatch")
    assert.same({ 0, nil }, { #w.n4.writes, w.n4.fatal })
    answers(w, "n2", request_id, "unavailable")
    answers(w, "n2", request_id, "ok") -- This request has already been answered.
    answers(w, "n2", 0, "ok") -- No request is pending.
    assert.equal(0, #w.n4.writes)
    local _, second = asks_after(w, HEARTBEAT_MS)
    answers(w, "n2", second, "ok")
    assert.equal(1, #w.n4.writes)
    assert.equal(w.n2.host:hello().configuration, w.n4.writes[1].configuration)
  end)

  it("rejects nodes of any cluster but the first one that it meets", function()
    local w <close> = joiner()
    local other <close> = cluster()
    assert(says_hello(w, "n2"))
    local function meets_other()
      local hello = other.n1.host:hello()
      local _, code, text = w.n4.host:receive_hello(hello)
      assert.equal("id_mismatch", code)
      assert.truthy(
        text:find("another one of --join to " .. w.n1.host:status().cluster, 1, true),
        text
      )
    end
    meets_other()
    local to, request_id = asks(w)
    assert.equal("n2", to)
    answers(w, "n2", request_id, "ok")
    meets_other()
    w.n4:flush()
    assert.equal(w.n1.disk.cluster, w.n4.disk.cluster)
    assert.equal(w.n1.disk.configuration, w.n4.disk.configuration)
  end)

  it("needs no admission if it is a founding member that has not stored that yet", function()
    local w <close> = cluster()
    w.n3:crash()
    w.n3.disk.cluster, w.n3.disk.configuration, w.n3.disk.entries = 0, "", {}
    w.n3:start { join = { w.peers[1] } }
    assert(w:hello("n1", "n3"))
    assert.equal(1, #w.n3.writes)
    assert.equal(w.n1.disk.configuration, w.n3.writes[1].configuration)
    w:connect_all()
    w:advance(1000)
    assert.equal("n1", w.n3.leader)
    -- It stores that configuration once, and ignores the reply to an earlier request to another
    -- cluster.
    local v <close> = cluster()
    local u <close> = cluster()
    v.n3:crash()
    v.n3.disk.cluster, v.n3.disk.configuration, v.n3.disk.entries = 0, "", {}
    v.n3:start { join = { "127.0.0.1:7001" } }
    v:take()
    local hello = u.n1.host:hello()
    assert(v.n3.host:receive_hello(hello))
    v.n3:iterate()
    local asked = v:take(function(p) return p.from == "n3" end)[1]
    assert.equal("n1", asked.to)
    assert(v.n3.host:receive_hello(v.n2.host:hello()))
    v.n3.host:forward_reply(u.n1:identity(), asked.request_id, "ok", "")
    assert.equal(1, #v.n3.writes)
    assert.equal(v.n1.disk.configuration, v.n3.writes[1].configuration)
  end)

  it("stops asking while it stores its admission, however long that takes", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    local _, request_id = asks(w)
    answers(w, "n2", request_id, "ok")
    assert.is_nil(asks_after(w, 2 * PATIENCE_MS))
    w.n4:reject() -- Its disk is full.
    assert.is_nil(asks_after(w, 2 * PATIENCE_MS))
    w.n4.host:timer()
    assert.equal(1, #w.n4.writes)
  end)

  it("neither asks nor forms a cluster with other uninitialized nodes", function()
    local w <close> = world.new { nodes = 0 }
    w:add("n4", { address = "127.0.0.1:5004", join = { "127.0.0.1:5005" } }):start()
    w:add("n5", { address = "127.0.0.1:5005", join = { "127.0.0.1:5004" } }):start()
    assert(w:connect("n4", "n5"))
    w:advance(10000)
    assert.same({ 0, 0 }, { w.n4.disk.cluster, w.n5.disk.cluster })
    assert.same({ 0, 0, 0 }, { #w.n4.writes, #w.n5.writes, #w.wire })
  end)

  it("stops asking when it is stopped", function()
    local w <close> = joiner()
    assert(says_hello(w, "n2"))
    w.n4.host:stop()
    assert.is_nil(asks(w))
    assert.equal(1, w.n4.stopped)
  end)

  it(
    "remembers at most 64 addresses, including its own list, but accepts more hellos",
    function()
      local w <close> = joiner { "127.0.0.1:5002" }
      local function meets(number)
        assert(says_hello(w, "n2", { id = "m" .. number, address = "10.0.0.1:" .. number }))
      end
      assert(says_hello(w, "n2"))
      for number = 1, 62 do
        meets(number)
      end
      local _, request_id = asks(w)
      answers(w, "n2", request_id, "not_leader", { leader_address = "10.0.0.2:1" })
      assert.equal(64, #w.n4.peers)
      _, request_id = asks_after(w, HEARTBEAT_MS)
      answers(w, "n2", request_id, "not_leader", { leader_address = "10.0.0.2:2" })
      assert.equal(64, w.n4.peers_updates) -- This address is not added.
      assert.equal("m1", (asks_after(w, HEARTBEAT_MS)))
      meets(63) -- Its address is not remembered.
      assert.equal(64, #w.n4.peers)
      assert.equal("m2", (asks_after(w, PATIENCE_MS)))
    end
  )

  it("asks the first member it meets even if its list of addresses is full", function()
    local list = {}
    for number = 1, 64 do
      list[number] = "10.0.0.1:" .. number
    end
    local w <close> = joiner(list)
    assert(says_hello(w, "n2"))
    assert.equal("n2", (asks(w)))
    assert(says_hello(w, "n3", { address = "10.0.0.1:1" }))
    assert.equal("n3", (asks_after(w, PATIENCE_MS)))
  end)
end)

describe("a node that was admitted and removed before it learned of either", function()
  it("learns of its removal when it asks again, even from a new leader, and stops", function()
    local w <close> = joiner()
    w.n4.frozen = true
    local who = { id = "n4", address = "127.0.0.1:5004", incarnation = w.n4.disk.incarnation }
    assert.equal("ok", (done(w, w.n1, w.n1:admin("join", who))))
    assert.equal("ok", (done(w, w.n1, w.n1:admin("remove", { id = "n4" }))))
    assert.equal("ok", (done(w, w.n1, w.n1:admin("transfer", { id = "n2" }))))
    w.n4.frozen = nil
    w:connect_all()
    w:advance(10000)
    assert.equal(3, #w.n2.host:members())
    assert.same({ 1, 1 }, { w.n4.stopped, w.n4:logged "was removed from the cluster" })
  end)
end)

describe("a node that was admitted, removed and added again without learning of it", function()
  it("does not stop when it reads the earlier removal in the log", function()
    local w <close> = joiner()
    local function order(action, arguments)
      local code, body = done(w, w.n1, w.n1:admin(action, arguments))
      assert.equal("ok", code)
      return body.index
    end
    local who = { id = "n4", address = "127.0.0.1:5004", incarnation = w.n4.disk.incarnation }
    w.n4.frozen = true -- n4 learns of none of these changes.
    order("join", who)
    order("remove", { id = "n4" })
    local index = order("add", who)
    w.n4.frozen = nil
    says_hello(w, "n2")
    local to, request_id = asks(w)
    answers(w, to, request_id, "ok", { index = index })
    w:connect_all()
    w:settle()
    w:connect_all()
    w:advance(5000)
    assert.equal(0, w.n4.stopped)
    assert.equal(w.n1.host:status().applied_index, w.n4.host:status().applied_index)
    assert.equal("follower", w.n4.role)
    for _, member in ipairs(w.n1.host:members()) do
      assert.equal("voter", member.role, member.id)
    end
  end)
end)

describe("a node that joins", function()
  it("sets its own timer to ask again if it gets no reply", function()
    local w <close> = cluster()
    started_to_join(w, "n4")
    assert.equal(0, w.n4.timer) -- It knows no member to ask yet.
    assert(w:hello("n1", "n4"))
    w.n4:iterate()
    assert.equal(w.now + 4000000, w.n4.timer) -- four election timeouts
    w:take()
    w.now = w.n4.timer
    w.n4.host:timer()
    w.n4:iterate()
    assert.equal(1, #w:take(function(p) return p.kind == "forward" end))
  end)
end)

describe("a node that restarts before it has read the entry that added it", function()
  it(
    "keeps trying the addresses of --join, where a leader that it does not know may be",
    function()
      local unknown = "127.0.0.1:5009"
      local w <close> = joiner()
      says_hello(w, "n2")
      local to, request_id = asks(w)
      answers(w, to, request_id, "ok", { index = 99 })
      w.n4:persist()
      w.n4:crash()
      w.n4.disk.entries, w.n4.disk.term = { w.n2.disk.entries[1] }, w.n2.disk.term
      w.n4:start { join = { unknown } }
      for _, id in ipairs { "n1", "n2", "n3" } do
        assert(says_hello(w, id))
      end
      w.n4:iterate()
      assert.equal(unknown, w.n4.peers[#w.n4.peers].address)
    end
  )
end)
