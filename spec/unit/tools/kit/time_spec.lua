-- Dates and long idle periods in the test kit.
local sim = require "moonclave.sim"

local START, START_MS = "2031-01-31T09:00:00Z", 1927616400000
local DAY_S, DAY_MS = 86400, 86400000

local function start(options)
  options.app, options.start = "spec/unit/tools/kit/idle", options.start or START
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

describe("an idle month in the test kit", function()
  for seed, nodes in ipairs { 3, 1, 5, 3, 7, 3 } do
    it(("ends every wait on time, without downtime (seed %d)"):format(seed), function()
      local cluster <close> = start { seed = seed, nodes = nodes }
      local began = assert(cluster:command "begin")
      local term = cluster:status("n1").term
      cluster:run(30 * DAY_S)
      -- Simulating every heartbeat would take a hundred million events.
      assert.is_true(cluster.box:so_far().events < 500000)
      local seen = times(cluster)
      assert.near(began + 3 * DAY_MS, seen.timer[1], 5)
      assert.near(seen.result[#seen.result] + 120000, seen.timeout[1], 2000)
      for what, days in pairs { ["no offer"] = 5, job = 7, sleep = 9, workflow = 14 } do
        assert.near(began + days * DAY_MS, seen[what][#seen[what]], 2000, what)
      end
      assert.equal(30, #seen.schedule)
      for day, time in ipairs(seen.schedule) do
        assert.near(START_MS - 3 * 3600000 + day * DAY_MS, time, 1000)
      end
      assert.near(cluster:time(), cluster:query("clock").time, 500)
      assert.equal(0, cluster:query("clock").downtime)
      assert.equal(term, cluster:status("n1").term)
      assert.same({}, cluster:health())
    end)
  end

  it("is skipped while a node is down, and a later election does not count it", function()
    local cluster <close> = start {}
    cluster:run(30 * DAY_S)
    local old = cluster:leader()
    cluster:crash(old)
    cluster:run(30 * DAY_S)
    cluster:restart(old)
    assert(cluster:command("locks.acquire", { name = "a", owner = "ann", ttl_ms = DAY_MS }))
    cluster:run(DAY_S - 5)
    assert.equal("ann", cluster:query("locks.holder", { name = "a" }).owner)
    cluster:run(10)
    assert.is_nil((cluster:query("locks.holder", { name = "a" })))
    assert.is_true(cluster:query("clock").downtime < 10000)
    assert.is_true(cluster.box:so_far().events < 500000)
  end)

  it("does not hide the downtime of a cluster without a majority", function()
    local cluster <close> = start { nodes = 2, api = false }
    local follower = cluster:leader() == "n1" and "n2" or "n1"
    cluster:crash(follower)
    cluster:run(600)
    cluster:restart(follower)
    cluster:settle()
    assert.near(600000, cluster:query("clock").downtime, 10000)
  end)
end)
