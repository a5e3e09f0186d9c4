-- The read records in the file of the SQL tables, as the host sees them.
local base = require "native.base"
local files = require "unit.node.host.world_files"
local formats = require "native.formats"
local merged = require "support.merged"
local world = require "unit.node.host.world"

describe("a node with read records", function()
  -- All nodes restart from a snapshot of an app with tables, and n1 leads. The file of n2 is
  -- so many entries ahead of that snapshot.
  local function restarted(ahead)
    local w = world.cluster { settings = { compare_states = 0 } }
    w.n1:request "x"
    w:advance(500)
    for _, node in ipairs(w.nodes) do
      node:run_admin "snapshot"
      local snapshot = node.disk.snapshot
      local index = snapshot.index + (node == w.n2 and ahead or 0)
      snapshot.has_tables = true
      node.disk.tables = files.tables_file(index, "rows", node.machine.hash_value)
    end
    for _, node in ipairs(w.nodes) do
      node:restart()
    end
    w:connect_all()
    w:elect "n1"
    return w
  end

  local function commit(w, ...)
    for _, body in ipairs { ... } do
      assert.matches("^ok", w.n1:request(body))
    end
    w:advance(200)
  end

  it("fetches the rows and then the snapshot of the leader if a record is missing", function()
    local w <close> = restarted(3)
    w.n2.lacks_record = true
    commit(w, "read", "a", "b", "c")
    w.n2.host:background_done()
    w:advance(3000)
    assert.equal(1, w.n2:logged "until a member has sent a newer snapshot")
    assert.matches("has a copy of the SQL tables.*has a snapshot", table.concat(w.n2.log))
    commit(w, "d")
    assert.equal(w.n1.machine.hash_value, w.n2.machine.hash_value)
  end)

  it("fetches them when an abandoned restore, which prevents snapshots, has expired", function()
    local w <close> = restarted(6)
    local meta = formats.meta_encode(merged(w.n1.disk.snapshot, { has_tables = false }))
    local begin = base.pack { "restore", { "begin", 7, w.n1.disk.cluster, meta } }
    assert.matches("^ok", w.n1:request(begin, { kind = "admin" }))
    w.n2.lacks_record = true
    commit(w, "read", "a")
    w.n2.host:background_done()
    w:advance(100000)
    assert.not_equal(w.n1.machine.hash_value, w.n2.machine.hash_value)
    w:advance(30000)
    assert.equal(w.n1.machine.hash_value, w.n2.machine.hash_value)
  end)

  it("fetches them from a learner if it is the only voter", function()
    local w <close> = restarted(6)
    assert.matches("^ok", w.n1:run_admin("transfer", { id = "n2" }))
    w:advance(100) -- The others tell the new leader what they have applied.
    assert.matches("^ok", w.n2:run_admin("demote", { id = "n1" }))
    assert.matches("^ok", w.n2:run_admin("demote", { id = "n3" }))
    w.n2.lacks_record = true
    w.n2:request "read"
    w.n2.host:background_done()
    w:advance(3000)
    assert.equal(1, w.n2:logged "until a member has sent a newer snapshot")
    commit(w, "a")
    assert.equal(w.n1.machine.hash_value, w.n2.machine.hash_value)
  end)

  it("asks for a newer copy than a file that had the wrong hash", function()
    local w <close> = restarted(3)
    local wrong, asked = string.unpack("<i8", w.n2.disk.tables), nil
    function w:deliver(packet)
      local note = packet.kind == "state_note" and base.unpack(packet.note) or {}
      if note.tables ~= "ask" then return getmetatable(self).deliver(self, packet) end
      asked = note.min_index
    end
    commit(w, "a", "b", "c", "d")
    w:advance(1000)
    assert.equal(1, w.n2:logged "is set aside")
    assert.equal(wrong + 1, asked)
  end)

  it("does not repeat a failed deletion of read records on a newer copy", function()
    local w <close> = restarted(0)
    commit(w, "a")
    w.n2:run_admin "snapshot"
    commit(w, "b")
    w:isolate "n2"
    w.n2.disk.tables = files.tables_file(0, "damaged")
    w.n2:run_admin "snapshot"
    commit(w, "c")
    w:heal "n2"
    w:advance(3000)
    assert.equal(1, w.n2:logged "has a copy of the SQL tables")
    assert.equal(w.n1.machine.hash_value, w.n2.machine.hash_value)
  end)
end)
