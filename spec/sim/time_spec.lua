-- Dates and long idle periods in the test kit.
local sim = require "moonclave.sim"

local START, START_MS = "2031-01-31T09:00:00Z", 1927616400000
local DAY_S, DAY_MS = 86400, 86400000

local function start(options)
  options.app, options.start = "spec/sim/idle", options.start or START
  return sim.cluster(options)
end

local function times(cluster) return cluster:state(cluster:leader()).times end

describe("the option start of the test kit", function()
  it("sets the time of commands, api.lua, tokens and JWTs", function()
    local cluster <close> = start { secret = true }
    assert.near(START_MS, cluster:time(), 10000)
    assert.near(cluster:time(), cluster:query("clock").time, 500)
    local jwt = cluster:request({ path = "/token", token = cluster:token "read" }).body
    local shown = cluster:request({ path = "/time", token = jwt }):json()
    assert.near(cluster:time() / 1000, shown[1], 2)
    assert.equal("2031-01-31 09:00", shown[2])
    cluster:run(DAY_S - 3600)
    for _, node in ipairs { "n1", "n2", "n3" } do
      shown = cluster:request({ path = "/time", token = jwt, node = node }):json()
      assert.equal("2031-02-01 08:00", shown[2])
    end
    cluster:run(7200)
    assert.equal(401, cluster:request({ path = "/time", token = jwt }).status)
  end)

  it("rejects text that is not a time within its range", function()
    for _, text in ipairs { "tomorrow", "2031-02-30T09:00:00Z", "1969-01-01T00:00:00Z" } do
      assert.error_matches(function() start { start = text } end, "start must be a time")
    end
  end)
end)
