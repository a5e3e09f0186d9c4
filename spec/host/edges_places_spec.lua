-- Edges of the members' addresses, and of two processes with one id.
local members = require "host.members_support"
local world = require "host.world"

local function at(port) return "127.0.0.1:" .. port end

local COPY = { boot_id = 77, address = at(6002) }

-- The ports that a node connects to.
local function calls(node)
  local list = {}
  for i, peer in ipairs(node.peers) do list[i] = peer.address:match "%d*$" end
  return table.concat(list, " ")
end

-- The answer of n1 to a hello with these changes, and how often it tells its transport.
local function hears(w, id, changes)
  local said, told = w[id].host:hello(), w.n1.peers_told
  for k, v in pairs(changes or {}) do said[k] = v end
  local _, code, text = w.n1.host:receive_hello(said)
  return (code or "ok") .. " " .. w.n1.peers_told - told, text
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

describe("a restarted node", function()
  it("tries the addresses of --peers until their nodes, or all members, have said hello", function()
    local w <close> = restarted { peers = { at(5001), at(5002), "n3=" .. at(6003), at(7000) } }
    assert.equal("5002 5003 6003 7000", calls(w.n1))
    assert.same({ "ok 1", "5002 5003 7000" }, { hears(w, "n3"), calls(w.n1) })
    assert.same({ "ok 1", "5002 5003" }, { hears(w, "n2"), calls(w.n1) })
  end)

  it("has nothing to tell its transport if members are at their addresses", function()
    local w <close> = restarted()
    assert.equal("ok 0", (hears(w, "n2")))
  end)

  it("tries its former address for 10 s", function()
    local w <close> = restarted { address = at(6001), peers = {} }
    for _, step in ipairs { { 9999, "5002 5003 5001" }, { 1, "5002 5003" } } do
      w:pass(step[1])
      w.n1:turn()
      assert.equal(step[2], calls(w.n1))
    end
  end)

  it("tries that address only once, even if --peers has it", function()
    local w <close> = restarted { address = at(6001) }
    assert.equal("5002 5003 5001", calls(w.n1))
  end)
end)

describe("a member that an operator has given a new address", function()
  it("is expected there once its connection is lost, unless it leads", function()
    for _, case in ipairs { { "n2", 6000 }, { "n1", 5001 }, { "n3", 5003 } } do
      local w <close> = world.cluster()
      for _ = 1, 2 do -- before the change, and after it
        if case[1] ~= "n3" then w.n3.host:peer_lost(case[1]) end
        foretell(w, case[1])
        assert.equal(at(case[2]), w.n3.host:place(case[1]))
      end
    end
  end)

  it("has 30 election timeouts to move, whatever hellos it sends", function()
    local w <close> = world.cluster()
    foretell(w, "n2")
    hears(w, "n2")
    for times, ms in ipairs { 29999, 1 } do
      w:pass(ms)
      w.n1:turn()
      assert.equal(times - 1, w.n1:logged "n2 did not move")
    end
    w.n3.host:peer_lost "n2"
    assert.equal(at(5002), w.n3.host:place "n2")
  end)
end)

describe("a new member", function()
  it("is at the address of its earlier hello, unless that connection was lost", function()
    for port, lost in pairs { [6004] = false, [5004] = true } do
      local w <close> = world.cluster()
      members.newcomer(w, "n4")
      assert(w:hello("n4", "n2", { address = at(6004) }))
      if lost then w.n2.host:peer_lost "n4" end
      w:connect("n4", "n1")
      w:advance(200)
      assert.equal(at(port), w.n2.host:place "n4")
    end
  end)
end)

describe("a hello", function()
  it("from this node's address does not displace this node", function()
    local w <close> = restarted { address = at(6001) }
    hears(w, "n2", { address = at(6001) })
    assert.same({ at(6001), "" }, { w.n1.host:place "n1", (w.n1.host:place "n9") })
  end)

  it("from a member's configured address is told to the transport if another member was there", function()
    local w <close> = world.cluster()
    hears(w, "n3", { address = at(5002) })
    assert.same({ "5002", "ok 1", "5002 5003" }, { calls(w.n1), hears(w, "n2"), calls(w.n1) })
  end)

  it("from a new address does not make a stopping leader change the configuration", function()
    local w <close> = world.cluster()
    hears(w, "n2", { address = at(6002) })
    w.n1.host:stop()
    w.n1:turn()
    assert.equal(at(5002), w.n1.host:members()[2].address)
  end)

  it("of a member ends the calls to another server with its id", function()
    local w <close> = world.cluster()
    hears(w, "n2", { incarnation = 7, member_until = 99, address = at(6002) })
    assert.same({ "5003 6002", "ok 1", "5002 5003" }, { calls(w.n1), hears(w, "n2"), calls(w.n1) })
  end)

  it("with this node's id and another data folder is not taken for a copy's", function()
    local w <close> = world.cluster()
    assert.matches("ids must differ", (select(2, hears(w, "n1", { incarnation = 7 }))))
  end)
end)

describe("a copy of a member", function()
  it("is refused once for each answer of the original, and is reported for a minute", function()
    local w <close> = world.cluster()
    local function rival(id) return (select(2, w.n1.host:place(id))) end
    assert.same({ "ok 0", "unavailable 1", "ok 0" }, { hears(w, "n2"), hears(w, "n2", COPY), (hears(w, "n2")) })
    assert.is_nil(rival "n2")
    w:pass(2000)
    assert.same({ "conflict 1", "unavailable 0" }, { hears(w, "n2", COPY), (hears(w, "n2", COPY)) })
    hears(w, "n1", COPY)
    w:pass(59999)
    assert.same({ at(6002), at(6002) }, { rival "n1", rival "n2" })
    w:pass(1)
    assert.is_nil(rival "n2")
    hears(w, "n2", { boot_id = 78 }) -- a restarted original is asked again
    assert.equal("unavailable 1", (hears(w, "n2", COPY)))
  end)

  it("stops if it has heard no leader for two election timeouts, or leads only itself", function()
    local w <close>, lone = world.cluster(), world.cluster { nodes = 1 }
    w.n1:submit "x"
    w:settle()
    for _, step in ipairs { { w.n2, 1999, false }, { w.n2, 1, true }, { lone.n1, 0, true } } do
      w:pass(step[2])
      step[1].host:refused("n3", "conflict", "a copy")
      assert.equal(step[3], step[1].fatal ~= nil)
    end
    lone.n1:crash()
  end)
end)
