-- Tests of the membership policy in a simulated cluster. Run them from the app's folder.
local sim = require "moonclave.sim"

local HOUR = 3600

local function three_zones(start)
  local labels = { { zone = "a" }, { zone = "b" }, { zone = "c" } }
  return sim.cluster { app = ".", labels = labels, start = start }
end

describe("the policy", function()
  it("rejects a node without a zone", function()
    local cluster <close> = three_zones()
    local _, err = cluster:join "n4"
    assert.equal("membership_denied", err.code)
    assert.matches("it has no zone", err.message)
  end)

  it("gives a new node a vote, unless it is a replica", function()
    local cluster <close> = three_zones()
    assert(cluster:join("n4", { zone = "d", role = "replica" }))
    assert(cluster:join("n5", { zone = "e" }))
    cluster:run(60)
    assert.equal("learner", cluster:roles().n4)
    assert.equal("voter", cluster:roles().n5)
  end)

  it("waits for the morning before it removes a dead node", function()
    local cluster <close> = three_zones "2031-03-03T22:00:00Z"
    cluster:crash "n3"
    assert(cluster:join("n4", { zone = "c" }))
    cluster:run(32 * HOUR) -- It is 6:00, and n3 has counted as dead for eight hours.
    assert.equal("learner", cluster:roles().n3)
    cluster:run(2 * HOUR)
    assert.same({ n1 = "voter", n2 = "voter", n4 = "voter" }, cluster:roles())
  end)
end)
