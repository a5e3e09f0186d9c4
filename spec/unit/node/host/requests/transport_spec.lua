-- Tests that the transport's reports about peers reach the Raft core.
local world = require "unit.node.host.world"

describe("a peer that refuses connections", function()
  it("is replaced at once if it was the leader", function()
    local w <close> = world.cluster()
    w:kill "n1"
    for _, id in ipairs { "n3", "n1", "" } do
      w.n2.host:peer_gone(id)
    end
    w.n3.host:peer_gone "n1"
    w:settle()
    assert.same({ "leader", 1 }, { w.n2.role, w.n2:logged "refuses connections" })
  end)

  it("is ignored by a node that is stopping or has stopped", function()
    local w <close> = world.cluster()
    w.n2.held = true
    w.n1:request "x"
    w.n2.host:stop()
    for stopped = 0, 1 do
      w:settle()
      w.n2.host:peer_gone "n1"
      w.n2.host:peer_reached "n3"
      assert.same({ stopped, 0 }, { w.n2.stopped, w.n2:logged "refuses connections" })
      w.n2.held = false
    end
  end)
end)

describe("a peer that has just been connected", function()
  it("gets a message from the leader at once", function()
    local w <close> = world.cluster()
    w.n2:restart()
    w:connect_all()
    w.n1.host:peer_reached "n2"
    w:settle()
    assert.equal("n1", w.n2.leader)
  end)
end)
