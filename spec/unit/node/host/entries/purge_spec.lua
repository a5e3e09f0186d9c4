-- What the hosts do for a purge (src/node/host/entries/purge.c).
-- spec/system/node/storage/purge_spec.lua tests the files.
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local function new()
  local w =
    world.cluster { settings = { snapshot_log_bytes = 1 << 40, trailing_entries = 1000 } }
  support.write(w, 5)
  return w
end

local function purge(w)
  local code, body = w.n1:run_admin "purge"
  assert.equal("ok", code)
  return body.index
end

local function expect_cut(node, index)
  assert.equal(index, node.host:status().purge_index)
  assert.is_true(node.disk.base.index >= index, node.id)
end

describe("a purge", function()
  it("makes every node take a snapshot and delete its trailing entries", function()
    local w <close> = new()
    local term, index = w.n1.host:status().term, purge(w)
    w:advance(1000)
    for _, node in ipairs { w.n1, w.n2, w.n3 } do
      expect_cut(node, index)
      assert.equal(term, node.host:status().term)
    end
  end)

  it("keeps the leader's log for a follower that is briefly behind", function()
    local w <close> = new()
    w:isolate "n3"
    local index = purge(w)
    w:advance(200)
    assert.same({ index, 0 }, { w.n1.disk.snapshot.index, w.n1.disk.base.index })
    w:heal "n3"
    w:advance(1000)
    assert.same({}, w.n3:events_of "snapshot_installed")
    expect_cut(w.n1, index)
    expect_cut(w.n3, index)
  end)

  it("reaches a node that was away for long through a snapshot", function()
    local w <close> = new()
    w:isolate "n3"
    local index = purge(w)
    w:advance(20000)
    expect_cut(w.n1, index)
    w:heal "n3"
    w:advance(3000)
    assert.equal(1, #w.n3:events_of "snapshot_installed")
    expect_cut(w.n3, index)
  end)

  it("is continued by a node that restarts between its snapshot and the compaction", function()
    local w <close> = new()
    w:isolate "n3"
    local index = purge(w)
    w:advance(200)
    assert.equal(0, w.n1.disk.base.index)
    w.n1:restart()
    w:connect_all()
    w:advance(20000)
    expect_cut(w.n1, index)
  end)
end)
