-- Members compare their rows in the background (src/node/host/sql/compare_rows.h). The rows of a
-- file are a text here, and each letter is a range.
local base = require "native.base"
local files = require "unit.node.host.world_files"
local world = require "unit.node.host.world"

describe("the comparison of rows", function()
  -- The nodes restart from a snapshot with these rows, and n1 leads.
  local function cluster(...)
    local w = world.cluster { settings = { compare_states = 1, election_timeout_ms = 1000 } }
    w.n1:request "x"
    w:advance(500)
    for i, node in ipairs(w.nodes) do
      node:run_admin "snapshot"
      node.disk.snapshot.has_tables = true
      node.disk.tables =
        files.tables_file(node.disk.snapshot.index, select(i, ...), node.machine.hash_value)
    end
    for _, node in ipairs(w.nodes) do
      node:restart()
    end
    w:connect_all()
    w:elect "n1"
    return w
  end
  local function status(node) return node.host:status().tables_comparison end
  local function set_rows(node, rows) node.disk.tables = node.disk.tables:sub(1, 16) .. rows end
  local LONG = ("x"):rep(100)

  it("reports a difference on both sides, and its repair before the next pass", function()
    local w <close> = cluster("ab" .. LONG, "ab" .. LONG, "aB" .. LONG)
    w:advance(8000)
    assert.same({ n3 = "t" }, status(w.n1).differing)
    assert.same({ n1 = "t", n2 = "t" }, status(w.n3).differing)
    assert.equal(1, w.n2:logged "other rows in the table t than n3")
    set_rows(w.n3, "ab" .. LONG)
    w:advance(3000)
    for _, node in ipairs(w.nodes) do
      assert.same({}, status(node).differing)
    end
  end)

  it("reminds a restarted node of its difference", function()
    local w <close> = cluster("ab" .. LONG, "ab" .. LONG, "aB" .. LONG)
    w:advance(5000)
    w.n3:restart { settings = { compare_states = 0 } } -- It still answers the leader.
    w:connect_all()
    w:advance(5000)
    assert.same({ n1 = "t", n2 = "t" }, status(w.n3).differing)
  end)

  it("forgets the difference of a removed member", function()
    local w <close> = cluster("a", "a", "A")
    w:advance(3000)
    assert.same({ n3 = "t" }, status(w.n1).differing)
    w.n1:run_admin("remove", { id = "n3", force = true })
    w:advance(1000)
    assert.same({}, status(w.n1).differing)
  end)

  it("does not take a note of an unknown kind for a question", function()
    local w <close> = cluster("a", "a", "a")
    w:advance(3000)
    local answered = {}
    function w:deliver(packet)
      local note = packet.kind == "state_note" and base.unpack(packet.note) or {}
      if note.rows == "answer" then answered[note.round] = true end
      return getmetatable(self).deliver(self, packet)
    end
    for round, kind in ipairs { "future", "question" } do
      w.n2.host:receive_state_note(w.n1:identity(), base.pack { rows = kind, round = round })
      w:advance(10)
    end
    assert.is_nil(answered[1])
    assert.is_true(answered[2])
  end)

  it("asks few questions during an import, because each ends a batch of rows", function()
    local w <close> = cluster(LONG, LONG, LONG)
    w:advance(3000)
    local before = status(w.n1).rows
    for _, node in ipairs(w.nodes) do
      node.row_changes = base.pack { 0, ("x"):rep(40000) }
    end
    for _ = 1, 20 do
      w.n1:request(base.pack { ["$import"] = "\x90" })
      w:advance(500)
    end
    assert.is_true(status(w.n1).rows - before < 7)
  end)

  it("is continued by a new leader", function()
    local w <close> = cluster("abcdefghijkl", "abcdefghijkl", "abcdefghijkL")
    w:advance(9000)
    w.n1:run_admin("transfer", { id = "n2" })
    assert.same({}, status(w.n2).differing)
    w:advance(7000)
    assert.same({ n3 = "t" }, status(w.n2).differing)
    assert.equal(1, status(w.n2).passes)
  end)

  it("goes on without a member that is cut off, whose status shows that", function()
    local w <close> = cluster(LONG, LONG, LONG)
    w:isolate "n3"
    w:advance(20000)
    assert.near(18, status(w.n2).rows, 3)
    assert.is_true(status(w.n2).age_us < 2000000)
    assert.is_true(status(w.n3).age_us >= 18000000)
  end)

  it("ends a pass although rows are added ahead of it faster than it usually reads", function()
    local w <close> = cluster("xxxx", "xxxx", "xxxx")
    for second = 1, 70 do
      for _, node in ipairs(w.nodes) do
        set_rows(node, ("x"):rep(4 + 2 * second))
      end
      w:advance(1000)
    end
    assert.is_true(status(w.n1).passes > 0)
  end)

  it("answers an operator through any node, and rejects a range without a limit", function()
    local w <close> = cluster("a", "a", "a")
    w:advance(500)
    assert.matches("^ok", w.n2:run_admin("compare_rows", { nonce = 1, cursor = "", limit = 1 }))
    assert.matches("^bad_request", w.n2:run_admin("compare_rows", { nonce = 2, cursor = "" }))
  end)
end)
