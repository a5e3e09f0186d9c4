-- The hashes that a replay must reproduce (src/node/host/entries/recorded.c).
local base = require "native.base"
local world = require "unit.node.host.world"

local function cluster() return world.cluster { settings = { compare_states = 1 } } end
local function wait(w, seconds)
  for _ = 1, seconds * 10 do
    w:advance(100)
  end
end
local function records(node)
  return select(2, table.concat(node.disk.entries):gsub("\x82\xa4hash", ""))
end
local function miscompute(node, by)
  function node.on_apply() node.machine.hash_value = by end
end
local function restart(node, options)
  node:restart(options)
  node.world:connect_all()
  wait(node.world, 1)
end

describe("the state's hash in the log", function()
  it("is recorded once after a change, and stops a replay that differs", function()
    local w <close> = cluster()
    w.n1:submit "x"
    wait(w, 125)
    assert.equal(1, records(w.n2))
    miscompute(w.n2, 7)
    w.n2.disk.last_hash = nil
    restart(w.n2)
    assert.matches("the replay gives a different state", w.n2.fatal.text)
    w.n2.on_apply, w.n2.disk.last_hash = nil, nil
    restart(w.n2)
    assert.same({ w.n1.machine.hash_value }, { w.n2.machine.hash_value, w.n2.fatal })
  end)

  it("stops a replay without blaming the entry for a crash, even after its timers", function()
    local w <close> = cluster()
    w.n1:submit "x"
    wait(w, 125)
    function w.n2.on_apply()
      w.n2.machine.hash_value, w.n2.machine.expiry_ms = 7, 1
    end
    w.n2.disk.last_hash, w.n2.options.expiries = nil, true
    restart(w.n2)
    assert.matches("the replay gives a different state", w.n2.fatal.text)
    assert.same({ 0 }, { w.n2.page.applying, w.n2.machine.expiry_ms })
  end)

  it("is not recorded while no majority confirms it", function()
    local w <close> = world.cluster { settings = { compare_states = 0 } }
    w.n1:restart { settings = { compare_states = 1 } }
    w:connect_all()
    w:elect "n1"
    miscompute(w.n1, 7)
    w.n1:submit "x"
    wait(w, 65)
    assert.same({ "leader", 0 }, { w.n1.host:status().role, records(w.n1) })
  end)
end)

describe("a node's last hash", function()
  -- Returns a cluster in which n2 has applied a command that it would now compute differently.
  local function changed()
    local w = cluster()
    w.n1:submit "x"
    wait(w, 1)
    miscompute(w.n2, 7)
    return w
  end
  local function assert_agrees(node)
    wait(node.world, 3)
    assert.same({ node.world.n1.machine.hash_value }, { node.machine.hash_value, node.fatal })
  end

  it("stops every replay that differs after a crash", function()
    local w <close> = changed()
    for _ = 1, 2 do
      restart(w.n2)
      assert.matches("the replay gives a different state", w.n2.fatal.text)
    end
    w.n2.on_apply = nil
    restart(w.n2)
    assert_agrees(w.n2)
  end)

  it("postpones a requested snapshot until the replay has reached it", function()
    local w <close> = world.restarted(3)
    w.n1:read_log(#w.n1.disk.entries - 2) -- The last command and a new NOOP remain.
    w.n1:iterate()
    local request_id = w.n1:admin "snapshot"
    w.n1:iterate()
    assert.same({ 2, {} }, { #w.n1.machine.commands, w.n1.jobs })
    w:settle()
    assert.equal("ok", (w.n1:reply_to(request_id)))
  end)

  it("postpones a snapshot for another node until the replay has reached it", function()
    local w <close> = cluster()
    w.n1:submit "x"
    w.n1:submit "y"
    wait(w, 1)
    local read_log, before_y = w.n2.read_log, #w.n2.disk.entries - 1
    function w.n2:read_log() return #self.machine.commands == 0 and read_log(self, 1) end
    restart(w.n2)
    assert.equal(before_y, w.n2.host:status().applied_index)
    w.n2.host:receive_state_note(w.n2.heard.n1, base.pack { min_index = before_y, offset = 0 })
    wait(w, 1)
    assert.is_nil(w.n2.disk.snapshot)
    w.n2.read_log = nil
    wait(w, 1)
    assert.is_table(w.n2.disk.snapshot)
  end)

  it("is not checked with compare_states = 0", function()
    local w <close> = changed()
    restart(w.n2, { settings = { compare_states = 0 } })
    assert.same({ 1 }, { #w.n2.machine.commands, w.n2.fatal })
  end)

  it("is not checked on a node that is marked as diverged", function()
    local w <close> = changed()
    w.n2.disk.consistency = "diverged"
    restart(w.n2)
    assert_agrees(w.n2)
  end)

  it("is not checked after a dispute, if no client was answered from that state", function()
    local w <close> = cluster()
    w:kill "n3"
    miscompute(w.n2, 7)
    w.n1:submit "x"
    wait(w, 2)
    assert.equal("disputed", w.n2.disk.consistency)
    w.n2.on_apply = nil
    restart(w.n2)
    assert_agrees(w.n2)
  end)

  it("is ignored if it belongs to another history", function()
    local other <close> = cluster()
    other.n1:submit "another command"
    wait(other, 1)
    local w <close> = changed()
    w.n2.on_apply, w.n2.disk.last_hash = nil, other.n2.disk.last_hash
    restart(w.n2)
    assert_agrees(w.n2)
  end)
end)

describe("nodes whose releases give different states", function()
  -- Returns a cluster whose leader n1 has acknowledged a command, and n1's hash after it.
  local function upgraded(ids)
    local w = world.new { nodes = 3, settings = { compare_states = 1 } }
    for _, id in ipairs(ids) do
      w[id].options.lua_release = "5.4.8"
      miscompute(w[id], 7)
    end
    w:bootstrap():elect "n1"
    wait(w, 1)
    assert.equal("ok done 1 x", w.n1:request "x")
    return w, w.n1.machine.hash_value
  end
  local function assert_all_have(w, hash)
    wait(w, 10)
    for _, node in ipairs(w.nodes) do
      assert.same(
        { hash, "consistent" },
        { node.machine.hash_value, node.disk.consistency or "consistent", node.fatal }
      )
    end
  end

  it("repair an upgraded follower, and keep serving", function()
    local w <close>, hash = upgraded { "n2" }
    assert_all_have(w, hash)
    assert.same({}, w.n1:events_of "divergence")
  end)

  for title, ids in pairs { ["an upgraded"] = { "n1" }, ["the last old"] = { "n2", "n3" } } do
    it(
      ("keep a write that %s leader has acknowledged, across its restart"):format(title),
      function()
        local w <close>, hash = upgraded(ids)
        wait(w, 3)
        restart(w.n1)
        wait(w, 5)
        assert.equal(1, w.n1:logged "`moonclave repair choose n1` keeps them")
        for _, node in ipairs(w.nodes) do
          assert.equal("disputed", node.disk.consistency)
        end
        assert.equal("ok", (w.n1:run_admin("choose", { id = "n1" })))
        assert_all_have(w, hash)
      end
    )
  end

  it("agree again when the upgraded majority returns to the old release", function()
    local w <close>, hash = upgraded { "n2", "n3" }
    wait(w, 3)
    for _, node in ipairs { w.n2, w.n3 } do
      node.on_apply, node.options.lua_release = nil, nil
      restart(node)
    end
    assert_all_have(w, hash)
  end)
end)
