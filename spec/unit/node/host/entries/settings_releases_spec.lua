-- Tests replicated settings in a cluster whose programs do not all know the same ones.
local world = require "unit.node.host.world"

local function snapshot(node)
  assert.equal("ok", (node:run_admin "snapshot"))
  return node.disk.snapshots[node.disk.snapshot.index]
end

describe("a snapshot", function()
  it("names only the replicated settings that differ from their defaults", function()
    local w <close> = world.lone { settings = { session_window = 7 } }
    assert.equal("ok", (w.n1:run_admin("config", { sessions_max = 9 })))
    assert.matches(
      "\xA8settings\x82\xAEsession_window\x07\xACsessions_max\x09",
      snapshot(w.n1).bytes,
      1,
      true
    )
  end)
end)
