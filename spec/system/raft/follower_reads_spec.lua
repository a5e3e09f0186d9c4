-- Queries that are sent to a slow follower. upgrades/rolling_spec.lua checks the history of clients
-- beside leaders and followers of another release.
local cluster = require "support.cluster"
local history = require "support.workloads.history"
local json = require "moonclave.json"
local shim = require "support.faults.shim"

local SLOW_CHECK = [[return { commands = {}, declare = { all = { arguments = {} } }, sql = {
  tables = { t = { key = { "n" }, columns = { n = "integer" } } },
  queries = { all = { sql = "SELECT n FROM t",
    check = function() for _ = 1, 5e7 do end return true end } },
} }]]

local function counters(c, name) return json.decode(c:status(name)).counters end

describe("a follower #extra", function()
  cluster.it("keeps the client history linearizable while its disk is slow", function()
    local c <close> = cluster.started { wrap = shim.wrap }
    local slow = c:others(c:leader())[1]
    local load <close> = history.start(c, { clients = 5, seed = 1 })
    for _, sync_ms in ipairs { 20, 300, 0 } do
      shim.set(c, slow, { sync_ms = sync_ms })
      load:enough(150)
    end
    load:finish()
    assert.is_true(counters(c, slow).reads > 0)
  end)

  cluster.it("forwards the app's SELECTs while its tables lag, but no ad hoc SELECT", function()
    local c <close> = cluster.started { app = "spec/support/apps/notes", wrap = shim.wrap }
    c.headers = { authorization = "Bearer mct1.admin.dev" } -- The app requires a sign-in.
    local leader = c:leader()
    local slow = c:others(leader)[1]
    local function post(name, path, body)
      return assert(c:http(name, "POST", "/v1/" .. path, body))
    end
    local function count() return json.decode(post(slow, "query/events", "{}").body) end
    cluster.eventually("the follower runs a SELECT itself", function()
      local forwards = counters(c, slow).forwards
      assert.same({ { count = 0 } }, count())
      return counters(c, slow).forwards == forwards
    end)

    shim.set(c, slow, { sql_write_ms = 600000 })
    assert.equal(200, post(leader, "command/emit", '{"count":1}').status)
    assert.same({ { count = 1 } }, count())
    assert.is_true(
      post(slow, "sql?timeout=0.3", '{"sql":"SELECT * FROM events"}').status >= 503
    )
    shim.set(c, slow, {})
  end)

  cluster.it("runs a SELECT itself after a check that took longer than a heartbeat", function()
    -- On a busy machine, the check can take longer than the default timeout.
    local c <close> = cluster.new { flags = { "--request-timeout-ms=60000" } }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, SLOW_CHECK)
    c:start()
    local follower = c:others(c:leader())[1]
    cluster.eventually("the follower forwards nothing", function()
      local forwards = counters(c, follower).forwards
      local response = assert(c:http(follower, "GET", "/v1/query/all"))
      return response.status == 200 and counters(c, follower).forwards == forwards,
        response.body
    end)
  end)
end)
