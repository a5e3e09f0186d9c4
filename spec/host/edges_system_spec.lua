-- Edges of what is replicated beside the app's state, and of what a node keeps in mind of others while the
-- configuration changes. Each was a guard that nothing else missed (scripts/verify/mutants).
local base = require "native.base"
local formats = require "native.formats"
local world = require "host.world"

describe("a setting that the cluster's first entry does not have", function()
  it("is the table's, as on every node, whatever this one was started with", function()
    local w <close> = world.lone()
    local initial = w.n1.machine.settings
    w.n1:crash()
    local init = formats.entry_decode(w.n1.disk.entries[2])
    init.payload = "\x84\xA6bundle\xA1B\xA6config\xC0\xACformat_level\x01\xA8settings\x81"
      .. base.pack "session_timeout_ms" .. base.pack(7000)
    init.chain = formats.entry_chain(init, formats.entry_decode(w.n1.disk.entries[1]).chain)
    w.n1.disk.entries[2] = formats.entry_encode(init)
    w.n1.disk.entries[3] = nil
    w.n1:start { settings = { session_window = 5, session_timeout_ms = 9000, request_timeout_ms = 777 } }
    w:settle()
    local now = w.n1.machine.settings
    assert.same({ 7000, initial.session_window, 777 },
      { now.session_timeout_ms, now.session_window, now.request_timeout_ms })
    assert.not_equal(5, initial.session_window)
  end)
end)

describe("an app whose bundle says no name", function()
  it("is named after all its bytes", function()
    for _, bundle in ipairs { "\x81\xA5files\x80", "\x80", "\x81\xA4hash\xC3" } do
      local w <close> = world.lone { bundle = bundle }
      assert.equal(("%016x"):format(base.hash(bundle)), w.n1.host:status().app.hash)
    end
  end)
end)

describe("revoked tokens", function()
  it("are known by name on every node, and after a restart from a snapshot", function()
    local w <close> = world.cluster()
    assert.is_false(w.n2.host:revoked "ann")
    for name, code in pairs { ann = "ok", bob = "ok", ["a b"] = "bad_request", [7] = "bad_request" } do
      assert.equal(code, (w.n1:order("revoke", { name = name })))
    end
    w.n1:admin("config", { session_window = 7 }) -- revokes nothing
    w:advance(150)
    w.n2:order "snapshot"
    w.n2:restart()
    w:settle()
    for name, revoked in pairs { ann = true, bob = true, eve = false, [""] = false } do
      for _, node in ipairs(w.nodes) do assert.equal(revoked, node.host:revoked(name)) end
    end
  end)

  it("are a text in a change of settings, or are left out", function()
    assert.equal("\x80", formats.settings_encode {})
    assert.is_nil((formats.settings_decode(base.pack { revoked = 7 })))
    assert.is_nil((formats.settings_decode "\x82\xA7revoked\xA1a\x01\xA1b"))
  end)
end)

-- A change of membership that leaves everybody as they are, as n2 hears of it.
local function change(w)
  w.changes = (w.changes or 0) + 1
  assert.equal("ok", (w.n1:order("priority", { id = "n1", priority = w.changes })))
end

describe("across a change of membership", function()
  it("a node knows whose connection is broken", function()
    local w <close> = world.cluster()
    w.n2.host:peer_lost "n1" -- one of two, say: what n1 sends does arrive
    change(w)
    w.n2:submit "x"
    w.n2:turn()
    assert.equal(0, w.n2:counters().forwards)
    assert(w.n2.host:receive_hello(w.n1.host:hello()))
    w.n2:turn()
    assert.equal(1, w.n2:counters().forwards)
  end)

  it("it has said once that another runs an older Lua, and does not say it again", function()
    local w <close> = world.cluster()
    for _ = 1, 3 do
      local said = w.n1.host:hello()
      said.lua_release = "5.4.3"
      assert.is_true(w.n2.host:receive_hello(said))
      change(w)
    end
    assert.equal(1, w.n2:logged "n1 runs Lua 5.4.3")
  end)

  it("its transport is told where a member is reached from now on", function()
    local w <close> = world.cluster()
    w.n3:crash()
    w:lose("n2", "n3")
    local told = w.n2.peers_told
    assert.equal("ok", (w.n1:order("address", { id = "n3", address = "127.0.0.1:6003" })))
    local found = {}
    for _, peer in ipairs(w.n2.peers) do found[peer.id] = peer.address end
    assert.same({ 1, { n1 = "127.0.0.1:5001", n3 = "127.0.0.1:6003" } }, { w.n2.peers_told - told, found })
  end)
end)
