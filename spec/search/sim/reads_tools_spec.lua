-- `moonclave check` and the test kit, with an app that reads rows.
local apps = require "moonclave.kit.sim.app"
local replay = require "moonclave.cli.check.calls.replay"
local sim = require "moonclave.sim"

local APP = "spec/search/sim/reads"

describe("an app that reads rows", function()
  it("passes the check for determinism, which restores snapshots", function()
    local app = assert(apps.load(APP))
    local run = replay.new(app):play(app:scenario(), 300)
    assert.is_nil(run.divergence)
    assert.same({}, run.failures)
  end)

  it("runs in the test kit through snapshots and restarts", function()
    local c <close> = sim.cluster { app = APP, nodes = 1 }
    local key = { owner = "a", id = 5 }
    c:command("add", key)
    c:snapshot "n1"
    assert.equal(1, c:command("add", key))
    c:run(2)
    c:crash "n1"
    c:restart "n1"
    assert.equal(2, c:command("add", key))
    assert.same(15, c:query("sum", key))
  end)
end)
