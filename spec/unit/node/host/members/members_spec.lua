-- Tests which peers the host passes to its transport, and when a node concludes that it was
-- removed.
local base = require "native.base"
local formats = require "native.formats"
local members = require "unit.node.host.members_support"
local merged = require "support.merged"
local wire = require "native.wire"
local world = require "unit.node.host.world"

local done = members.done
local cluster = world.cluster
local NOOP, CONFIGURATION = 0, 1 -- entry types
local VOTER, LEARNER = 0, 1

local function admin(w, action, arguments) return done(w, w.n1, w.n1:admin(action, arguments)) end

local function server(node, role, more)
  return merged({
    id = node.id,
    incarnation = node.disk.incarnation,
    role = role,
    labels = {},
    addresses = {
      { kind = "node", host = "127.0.0.1", port = 5000 + tonumber(node.id:match "%d+") },
    },
  }, more)
end

-- Writes a first configuration with these servers to the disk of every node.
local function store(w, servers)
  local bytes = formats.configuration_encode { previous = 0, outgoing = {}, servers = servers }
  for _, node in ipairs(w.nodes) do
    node.disk.configuration, node.disk.cluster = bytes, base.hash(bytes)
  end
end

-- Fills in the indexes, the chain hashes and the defaults of a list of entries, and returns it.
local function chained(list)
  local chain = 0
  for i, entry in ipairs(list) do
    for key, value in pairs {
      flags = 0,
      time_ms = 1,
      seed = 0,
      session = 0,
      sequence = 0,
      payload = "",
    } do
      entry[key] = entry[key] or value
    end
    entry.index = i
    entry.chain = formats.entry_chain(entry, chain)
    chain = entry.chain
  end
  return list
end

local function append(from, to, fields)
  local frame = merged({
    type = "append",
    from = from,
    to = to,
    prev_index = 0,
    prev_term = 0,
    commit = 0,
    round = 0,
    state_index = 0,
    state_chain = 0,
    entries = {},
  }, fields)
  return wire.encode(frame)
end

-- Makes a membership change that affects no role and no address.
local function change(w)
  w.changes = (w.changes or 0) + 1
  assert.equal(
    "ok",
    (w.n1:run_admin("labels", { id = "n1", labels = { rack = tostring(w.changes) } }))
  )
end

local function forwards(w)
  return w:take(function(p) return p.kind == "forward" end)
end

describe("the transport", function()
  it("is updated only when a peer is added, moves or is dropped", function()
    local w <close> = cluster()
    w.n3:crash()
    w:lose("n1", "n3")
    local told = w.n1.peers_updates
    assert.equal("ok", (admin(w, "labels", { id = "n2", labels = { rack = "5" } })))
    assert.equal(told, w.n1.peers_updates)
    assert.equal("ok", (admin(w, "address", { id = "n3", address = "127.0.0.1:5333" })))
    assert.equal(told + 1, w.n1.peers_updates)
    assert.same(
      { { id = "n2", address = w.peers[2] }, { id = "n3", address = "127.0.0.1:5333" } },
      w.n1.peers
    )
    assert.equal("ok", (admin(w, "remove", { id = "n3" })))
    assert.equal(told + 2, w.n1.peers_updates)
    -- n3 must still learn of its removal.
    assert.same({ id = "n3", address = "127.0.0.1:5333" }, w.n1.peers[2])
    assert.equal("ok", (admin(w, "labels", { id = "n2", labels = { rack = "6" } })))
    assert.equal(told + 2, w.n1.peers_updates)
    w:advance(6000)
    assert.equal("ok", (admin(w, "labels", { id = "n2", labels = { rack = "7" } })))
    assert.equal(told + 3, w.n1.peers_updates)
    -- The address has now expired.
    assert.same({ { id = "n2", address = w.peers[2] } }, w.n1.peers)
  end)

  it("is given a server that an operator wants to add", function()
    local w <close> = cluster()
    w.n1:admin("add", { id = "n5", address = "127.0.0.1:5005" })
    w:settle()
    assert.same({ id = "n5", address = "127.0.0.1:5005" }, w.n1.peers[3])
  end)

  it("is not given a server whose address is missing or too long", function()
    for _, addresses in ipairs {
      { { kind = "http", host = "127.0.0.1", port = 80 } },
      { { kind = "node", host = ("h"):rep(300), port = 5002 } },
    } do
      local w <close> = world.new { nodes = 3 }
      store(w, {
        server(w.n1, VOTER),
        server(w.n2, VOTER, { addresses = addresses }),
        server(w.n3, VOTER),
      })
      w.n1:start { peers = {} }
      assert.same({ { id = "n3", address = w.peers[3] } }, w.n1.peers)
    end
  end)

  it("is given a successor's address while its previous incarnation is the member", function()
    local w <close> = cluster()
    local hello = w.n3.host:hello()
    hello.incarnation, hello.address, hello.member_until =
      hello.incarnation + 1000, "127.0.0.1:5333", 1000
    assert(w.n1.host:receive_hello(hello))
    assert.same(
      { { id = "n2", address = w.peers[2] }, { id = "n3", address = "127.0.0.1:5333" } },
      w.n1.peers
    )
  end)
end)

describe("a membership change", function()
  it("does not make a node forget that a connection is broken", function()
    local w <close> = cluster()
    w.n1:admin("labels", { id = "n3", labels = { rack = "1" } })
    w.n1:iterate()
    local packet = w:take(function(p) return p.to == "n2" end)[1]
    w.n2.host:peer_lost "n1"
    -- This message had arrived before the connection broke.
    w.n2.host:receive(w.n1:identity(), packet.frame)
    assert.equal(3, w.n2.host:status().configuration_index)
    w.n2:submit "x"
    w.n2:iterate()
    assert.same({}, w:take(function(p) return p.kind == "forward" end))
    assert(w:hello("n1", "n2"))
    w.n2:iterate()
    assert.equal(1, #w:take(function(p) return p.kind == "forward" end))
  end)

  it("does not repeat the warning about a member's Lua release", function()
    local w <close> = cluster()
    assert(w:hello("n2", "n1", { lua_release = "5.4.6" }))
    assert.equal("ok", (admin(w, "labels", { id = "n3", labels = { rack = "1" } })))
    assert(w:hello("n2", "n1", { lua_release = "5.4.6" }))
    assert.equal(1, w.n1:logged "n2 runs Lua 5.4.6")
  end)
end)

describe("a member that hears no leader", function()
  it("repeats its hello to all peers every eight election timeouts", function()
    local w <close> = cluster()
    w:advance(20000)
    w:isolate "n2"
    local told = w.n2.peers_updates
    w:advance(7800)
    assert.equal(told, w.n2.peers_updates)
    w:advance(400)
    assert.equal(told + 1, w.n2.peers_updates)
    w:advance(7600)
    assert.equal(told + 1, w.n2.peers_updates)
    w:advance(400)
    assert.equal(told + 2, w.n2.peers_updates)
  end)

  it("counts from its start if it has never heard a leader", function()
    local w <close> = cluster()
    w:advance(20000)
    for _, node in ipairs(w.nodes) do
      node:crash()
    end
    w.n2:start()
    w:advance(7900)
    assert.equal(1, w.n2.peers_updates)
    w:advance(200)
    assert.equal(2, w.n2.peers_updates)
  end)

  it("is the only kind that repeats its hello: leaders and their followers do not", function()
    local w <close> = cluster()
    local told = { w.n1.peers_updates, w.n2.peers_updates, w.n3.peers_updates }
    w:advance(60000)
    assert.same(told, { w.n1.peers_updates, w.n2.peers_updates, w.n3.peers_updates })
  end)

  it("does not repeat its hello while it is stopping", function()
    local w <close> = cluster { settings = { stop_timeout_ms = 60000 } }
    w:isolate "n1"
    w.n1:submit("x", { timeout_ms = 100000 })
    w.n1:iterate()
    w.n1.host:stop()
    local told = w.n1.peers_updates
    w:advance(25000)
    assert.same({ 0, told }, { w.n1.stopped, w.n1.peers_updates })
  end)

  it("does not repeat its hello while it is uninitialized, and keeps its --peers", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start()
    for _ = 1, 3 do
      w.n1:iterate()
      w.now = w.now + 20000000
    end
    w.n1:iterate()
    assert.equal(1, w.n1.peers_updates)
    assert.same(
      { { id = "", address = w.peers[2] }, { id = "", address = w.peers[3] } },
      w.n1.peers
    )
  end)

  it(
    "asks the members it has met for the leader, and connects once to a valid address",
    function()
      local w <close> = world.cluster()
      w.n2:crash()
      w.n2:start():iterate()
      assert(w:hello("n3", "n2"))
      w:pass(8000)
      w.n2:iterate()
      local asked, told = forwards(w), w.n2.peers_updates
      assert.same({ 1, "n3" }, { #asked, asked[1].to })
      for _, address in ipairs { "nonsense", "127.0.0.1:6001", "127.0.0.1:6001" } do
        w.n2.host:forward_reply(
          w.n3:identity(),
          asked[1].request_id,
          "not_leader",
          base.pack { leader_address = address }
        )
      end
      assert.same({ told + 1, "127.0.0.1:6001" }, { w.n2.peers_updates, w.n2.peers[3].address })
    end
  )
end)

describe("a server that has rejoined under an old id", function()
  -- Returns a cluster in which n3 has lost its disk and rejoined, while n1 and n2 know only its
  -- previous incarnation. n2 is down.
  local function anew()
    local w = cluster()
    w.n2:crash()
    w.n3:crash()
    w.n3:wipe()
    w.n3.disk.cluster, w.n3.disk.configuration = w.n1.disk.cluster, w.n1.disk.configuration
    w.n3:start()
    return w
  end

  local function meets(w)
    -- n3 claims to be in a configuration that n1 does not have yet.
    assert(w:hello("n3", "n1", { member_until = 1000 }))
    w.n3.heard.n1 = w.n1:identity()
    w.links["n1-n3"] = true
  end

  it("cannot vote or acknowledge on behalf of its previous incarnation", function()
    local w <close> = anew()
    meets(w)
    local t = w.n1:submit "lost"
    w:advance(20000)
    assert.equal("timeout", w.n1:answer(t))
    assert.is_false(w.n1.host:is_leader())
    assert.equal(w.n3.term, w.n1.term) -- The nodes do exchange messages.
  end)

  it("is accepted as the leader only with the identity and cluster of its hello", function()
    local w <close> = anew()
    local frame = append("n3", "n1", { term = 77 })
    local it = w.n3:identity()
    w.n1.host:receive(it, frame)
    assert.equal("n1", w.n1.leader) -- No hello has identified this incarnation as n3.
    meets(w)
    w.n1.host:receive({ id = "n3", incarnation = it.incarnation, cluster = 0 }, frame)
    w.n1.host:receive(
      { id = "n3", incarnation = it.incarnation + 1, cluster = it.cluster },
      frame
    )
    assert.equal("n1", w.n1.leader)
    w.n1.host:receive(it, frame)
    assert.same({ "n3", 77 }, { w.n1.leader, w.n1.term })
  end)

  it("counts as wiped unless its membership is newer than the local commit index", function()
    local w <close> = anew()
    local commit = w.n1.host:status().commit_index
    local function says(fields) return select(2, w:hello("n3", "n1", fields)) end
    assert.equal("wiped", says { member_until = commit + 1 })
    -- Here it is uninitialized.
    assert.equal("wiped", says { member_until = commit + 100, cluster = 0, joining = true })
    assert.is_nil(says { member_until = commit + 2 })
  end)
end)

describe("a node", function()
  it("stops at the entry that removes it, even right after another change", function()
    local w <close> = cluster()
    local _, first = admin(w, "labels", { id = "n3", labels = { rack = "1" } })
    local _, second = admin(w, "remove", { id = "n3" })
    assert.equal(first.index + 1, second.index)
    w:advance(300)
    assert.equal(1, w.n3.stopped)
    assert.equal(1, w.n3:logged "removed from the cluster %(the configuration says so%)")
  end)

  it("stops only when its removal is committed", function()
    local w <close> = world.new { nodes = 3 }
    local first = { server(w.n1, VOTER), server(w.n2, VOTER), server(w.n3, VOTER) }
    store(w, first)
    w.n3:start()
    local n1 = { id = "n1", incarnation = w.n1.disk.incarnation, cluster = w.n1.disk.cluster }
    local bytes = formats.configuration_encode {
      previous = 0,
      outgoing = {},
      servers = { first[1], first[2] },
    }
    local log =
      chained { { type = NOOP, term = 1 }, { type = CONFIGURATION, term = 1, payload = bytes } }
    w.n3.host:receive(n1, append("n1", "n3", { term = 1, commit = 1, entries = log }))
    w:settle()
    assert.same(
      { 1, 2, 0 },
      { w.n3.host:status().applied_index, w.n3.host:status().configuration_index, w.n3.stopped }
    )
    w.n3.host:receive(
      n1,
      append("n1", "n3", { term = 1, prev_index = 2, prev_term = 1, commit = 2 })
    )
    w:settle()
    assert.equal(1, w.n3.stopped)
  end)

  it(
    "reports until when it was a member after a restart, but not in a new incarnation",
    function()
      local w <close> = world.new { nodes = 3 }
      local first = { server(w.n1, VOTER), server(w.n2, VOTER), server(w.n3, VOTER) }
      store(w, first)
      local function bytes(previous, servers)
        return formats.configuration_encode {
          previous = previous,
          outgoing = {},
          servers = servers,
        }
      end
      for i, entry in
        ipairs(chained {
          { type = NOOP, term = 1 },
          { type = CONFIGURATION, term = 1, payload = bytes(0, first) },
          { type = NOOP, term = 1 },
          { type = CONFIGURATION, term = 1, payload = bytes(2, { first[1], first[2] }) },
        })
      do
        w.n3.disk.entries[i] = formats.entry_encode(entry)
      end
      w.n3.disk.term = 1
      assert.equal(3, w.n3:start().host:hello().member_until)
      w.n3:crash()
      w.n3.disk.incarnation = w.n3.disk.incarnation + 1000
      assert.equal(0, w.n3:start().host:hello().member_until)
      w.n3:crash()
      w.n3.disk.entries[4] = nil
      -- That configuration has an n3, but another incarnation.
      assert.equal(0, w.n3:start().host:hello().member_until)
    end
  )

  it("is told of its removal only by a node with a later configuration than its own", function()
    local w <close> = cluster()
    local _, answer = admin(w, "remove", { id = "n3" })
    local function says(until_index)
      return select(2, w:hello("n3", "n1", { member_until = until_index + 1 }))
    end
    assert.equal("removed", says(0))
    assert.equal("removed", says(answer.index))
    assert.is_nil(says(answer.index + 1))
  end)

  it(
    "that has not read its admission is told of its removal only by its term's leader",
    function()
      local w <close> = cluster()
      admin(w, "remove", { id = "n3" })
      local term = w.n1.host:status().term
      local function says(name, hello)
        return select(2, w:hello("n3", name, { member_until = 0, term = hello }))
      end
      assert.equal("removed", says("n1", term))
      -- A later leader, which n1 does not know, may have admitted it.
      assert.is_nil(says("n1", term + 1))
      assert.is_nil(says("n1", 0))
      assert.is_nil(says("n2", term))
    end
  )

  it("does not consider itself removed when its admission is truncated from the log", function()
    local w <close> = world.new { nodes = 3 }
    local n4 = w:add("n4", { address = "127.0.0.1:5004" })
    local first = { server(w.n1, VOTER), server(w.n2, VOTER), server(w.n3, VOTER) }
    store(w, first)
    local function with_n4(previous)
      local servers = { first[1], first[2], first[3], server(n4, LEARNER) }
      return formats.configuration_encode {
        previous = previous,
        outgoing = {},
        servers = servers,
      }
    end
    local had = chained {
      { type = NOOP, term = 1 },
      { type = NOOP, term = 1 },
      { type = CONFIGURATION, term = 1, payload = with_n4(0) },
    }
    for i, entry in ipairs(had) do
      n4.disk.entries[i] = formats.entry_encode(entry)
    end
    n4.disk.term = 2
    n4:start()
    assert.equal(3, n4.host:status().configuration_index)
    -- The next leader did not have that entry, and admits n4 again. Its entries arrive one by one.
    local has = chained {
      { type = NOOP, term = 1 },
      { type = NOOP, term = 1 },
      { type = NOOP, term = 2 },
      { type = CONFIGURATION, term = 2, payload = with_n4(0) },
    }
    local n2 = { id = "n2", incarnation = w.n2.disk.incarnation, cluster = w.n2.disk.cluster }
    for i = 3, 4 do
      n4.host:receive(
        n2,
        append("n2", "n4", {
          term = 2,
          prev_index = i - 1,
          prev_term = has[i - 1].term,
          commit = i - 1,
          entries = { has[i] },
        })
      )
      w:settle()
      assert.same(
        { 0, i == 3 and 0 or 4, i - 1 },
        { n4.stopped, n4.host:status().configuration_index, n4.host:status().applied_index }
      )
    end
    assert.equal(0, n4:logged "removed")
    assert.is_false(n4.host:status().stopping)
  end)

  it("that is wiped and has only a first configuration calls no other node removed", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start()
    w.n2:start()
    local uninitialized = w.n2.host:hello()
    w:connect_all()
    w:settle()
    w.n1:crash()
    w.n1:wipe()
    w.n1:start()
    -- This hello was delayed since before n2 became a member.
    assert(w.n1.host:receive_hello(uninitialized))
    assert.is_nil(w.n1.host:receive_hello(w.n2.host:hello()))
    w.n1:flush() -- n1 stores the configuration, but takes no part because it is wiped.
    assert.equal("uninitialized", w.n1.host:status().role)
    local hello = w.n2.host:hello()
    hello.cluster = w.n1:identity().cluster
    assert.is_true(hello.member_until > 0)
    assert(w.n1.host:receive_hello(hello))
  end)
end)

describe("the list of members", function()
  it("shows a contact time of 0 ms for a server that has just answered", function()
    local w <close> = cluster()
    w.n1:query "q"
    w:settle()
    local listed = w.n1.host:members()
    assert.same({ 0, 0 }, { listed[2].contact_ms, listed[3].contact_ms })
  end)

  it("shows no contact time for a server that has not answered in this term", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    w:isolate "n3"
    w:elect "n1"
    w:advance(150)
    local listed = w.n1.host:members()
    assert.equal("userdata", type(listed[3].contact_ms))
    assert.equal("userdata", type(listed[1].contact_ms)) -- the leader itself
    assert.equal(0, w.n1.host:members()[1].lag)
  end)
end)

describe("after a membership change,", function()
  it("a node still knows which connections are broken", function()
    local w <close> = world.cluster()
    -- For example, only one direction is broken, and n1's messages still arrive.
    w.n2.host:peer_lost "n1"
    change(w)
    w.n2:submit "x"
    w.n2:iterate()
    assert.equal(0, w.n2:counters().forwards)
    assert(w.n2.host:receive_hello(w.n1.host:hello()))
    w.n2:iterate()
    assert.equal(1, w.n2:counters().forwards)
  end)

  it("a node does not log again that a member runs an older Lua", function()
    local w <close> = world.cluster()
    for _ = 1, 3 do
      local hello = w.n1.host:hello()
      hello.lua_release = "5.4.3"
      assert.is_true(w.n2.host:receive_hello(hello))
      change(w)
    end
    assert.equal(1, w.n2:logged "n1 runs Lua 5.4.3")
  end)

  it("a node's transport is given a member's new address", function()
    local w <close> = world.cluster()
    w.n3:crash()
    w:lose("n2", "n3")
    local told = w.n2.peers_updates
    assert.equal("ok", (w.n1:run_admin("address", { id = "n3", address = "127.0.0.1:6003" })))
    local found = {}
    for _, peer in ipairs(w.n2.peers) do
      found[peer.id] = peer.address
    end
    assert.same(
      { 1, { n1 = "127.0.0.1:5001", n3 = "127.0.0.1:6003" } },
      { w.n2.peers_updates - told, found }
    )
  end)
end)

describe("a restarted node that reads of its removal", function()
  it("says hello once, and stops only when another node confirms it", function()
    local w <close> = world.cluster()
    w.n3:crash()
    w.n3:start()
    w:connect_all()
    w.hello = function() end -- All hellos are lost.
    local told = w.n3.peers_updates
    admin(w, "remove", { id = "n3" })
    w:advance(400)
    -- One of the two updates is for the new configuration.
    assert.same({ told + 2, 0 }, { w.n3.peers_updates, w.n3.stopped })
    w.hello = nil
    w:hello("n3", "n1")
    w:settle()
    assert.equal(1, w.n3.stopped)
  end)
end)
