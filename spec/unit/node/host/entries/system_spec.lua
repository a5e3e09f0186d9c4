-- Tests the system tree, which holds the replicated data other than the app's state.
local base = require "native.base"
local formats = require "native.formats"
local world = require "unit.node.host.world"

describe("a replicated setting that the INIT entry lacks", function()
  it("has its default value, whatever the node was started with", function()
    local w <close> = world.lone()
    local initial = w.n1.machine.settings
    w.n1:crash()
    local init = formats.entry_decode(w.n1.disk.entries[2])
    init.payload = "\x84\xA6bundle\xA1B\xA6config\xC0\xA5level"
      .. base.pack(require("moonclave.channel").level_max)
      .. "\xA8settings\x81"
      .. base.pack "session_timeout_ms"
      .. base.pack(7000)
    init.chain = formats.entry_chain(init, formats.entry_decode(w.n1.disk.entries[1]).chain)
    w.n1.disk.entries[2] = formats.entry_encode(init)
    w.n1.disk.entries[3] = nil
    w.n1:start {
      settings = { session_window = 5, session_timeout_ms = 9000, request_timeout_ms = 777 },
    }
    w:settle()
    local now = w.n1.machine.settings
    assert.same(
      { 7000, initial.session_window, 777 },
      { now.session_timeout_ms, now.session_window, w.n1.settings.request_timeout_ms }
    )
    assert.not_equal(5, initial.session_window)
  end)
end)

describe("an app whose bundle has no valid hash", function()
  it("is identified by the hash of all its bytes", function()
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
    for name, code in pairs {
      ann = "ok",
      bob = "ok",
      ["a b"] = "bad_request",
      [7] = "bad_request",
    } do
      assert.equal(code, (w.n1:run_admin("revoke", { name = name })))
    end
    w.n1:admin("config", { experimental = true, session_window = 7 }) -- This revokes nothing.
    w:advance(150)
    w.n2:run_admin "snapshot"
    w.n2:restart()
    w:settle()
    for name, revoked in pairs { ann = true, bob = true, eve = false, [""] = false } do
      for _, node in ipairs(w.nodes) do
        assert.equal(revoked, node.host:revoked(name))
      end
    end
  end)

  it("are encoded as an optional string in a change of settings", function()
    assert.equal("\x80", formats.settings_encode {})
    assert.is_nil((formats.settings_decode(base.pack { revoked = 7 })))
    assert.is_nil((formats.settings_decode "\x82\xA7revoked\xA1a\x01\xA1b"))
  end)
end)
