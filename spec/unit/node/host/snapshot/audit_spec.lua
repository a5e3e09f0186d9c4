-- A node checks the contents of its state against the hash.
local support = require "unit.node.host.divergence_support"

local cluster, consistency = support.cluster, support.consistency

local function audits(node) return node.host:divergence().audits end

describe("an audit of the state's contents", function()
  it("is followed by a pause of three heartbeats plus 20 ms for each slice", function()
    local w <close>, node = cluster "n2"
    support.write(w, 1, ("x"):rep(4 * 32768))
    w:advance(400)
    local before = audits(node)
    w:advance(2000)
    assert.same(
      { 5, 0, "consistent" },
      { audits(node) - before, audits(w.n1), consistency(node) }
    )
  end)

  it("does not begin during a snapshot or a stop", function()
    for _, stops in ipairs { false, true } do
      local w <close>, node = cluster "n2"
      local before = audits(node)
      node.held = true
      w:isolate "n2"
      if stops then
        node:request "x"
        node.host:stop()
      else
        node:run_admin "snapshot"
      end
      w:advance(500)
      assert.equal(before, audits(node))
    end
  end)

  it("finds a damaged state, which is then repaired and kept as evidence", function()
    local w <close>, node = cluster "n2"
    node.machine.damaged = 77
    w:advance(1000)
    assert.equal("by damaged memory, found after entry 5", node:events_of "divergence"[1].cause)
    assert.same({ "consistent", 77 }, { consistency(node), node.evidence.state_hash })
  end)

  it("stops the only voter of a cluster if its state is damaged", function()
    local w <close>, node = cluster("n1", { nodes = 2 })
    assert.equal("ok", node:run_admin("demote", { id = "n2", force = true }))
    node.machine.damaged = 77
    w:advance(400)
    assert.matches("the state in memory is damaged", node.fatal.text)
  end)

  it("keeps a damaged state out of snapshots, so that a restart repairs it", function()
    local w <close> = cluster "n2"
    w.n3.muted, w.n3.machine.damaged = true, 77
    assert.equal("unavailable", w.n3:run_admin "snapshot")
    w:isolate "n3"
    w:advance(500)
    -- it keeps asking, though it does not compare
    assert.is_true(#support.notes(w.n3, "min_index") > 2)
    assert.same(
      { "diverged" },
      { consistency(w.n3), w.n3.disk.snapshot, w.n3.disk.consistency }
    )
    assert.equal("consistent", consistency(w.n3:restart()))
  end)
end)
