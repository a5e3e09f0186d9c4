-- Live queries whose results change only because time passes.
local cluster = require "support.cluster"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.t = { columns = { id = "integer" }, key = { "id" } }
function fsm.init(_, ctx) ctx.sql.put("t", { id = 1 }) return {} end
function fsm.commands.nothing() end

fsm.sql.queries.plain = "SELECT unixepoch() AS n"
fsm.sql.queries.shaped = "SELECT unixepoch() AS n"
fsm.declare.shaped = { result = { type = "list", items = { n = "integer" } } }
fsm.sql.queries.watched = "SELECT unixepoch(:time) AS n FROM t WHERE id = :id"
fsm.declare.watched = { arguments = { time = "string", id = "integer" } }
function fsm.queries.lua(_, _, ctx) return { n = ctx.time // 1000 } end
fsm.sql.queries.timeless = "SELECT unixepoch('2030-01-01') AS n FROM t"
return fsm]]
local API = [[
local cluster = require "moonclave.cluster"
return { routes = { ["GET /loop"] = function()
  local first
  for rows in cluster.live "plain" do
    if first then return 200, ('{"n":%d} {"n":%d}'):format(first, rows[1].n) end
    first = rows[1].n
  end
end } }]]

local function started(folder)
  cluster.write_file(folder.path .. "/fsm.lua", FSM)
  cluster.write_file(folder.path .. "/api.lua", API)
  return cluster.started { nodes = 1, app = folder.path }
end

describe("a live query", function()
  cluster.it("runs again as time passes only if it reads the clock", function()
    local folder <close> = shell.folder()
    local c <close> = started(folder)
    local function timeless_runs()
      local metrics = c:http("n1", "GET", "/metrics").body
      return tonumber(metrics:match 'app_calls_total{kind="query",name="timeless"} (%d+)')
    end

    streams.without_outage(c, function()
      local timeless <close> = streams.open(c, "n1", "/v1/query/timeless?live")
      timeless:sees '"n":'
      local runs, open = assert(timeless_runs()), { streams.open(c, "n1", "/loop") }
      for query in ("plain? shaped? watched?id=1&time=now& lua?"):gmatch "%S+" do
        open[#open + 1] = streams.open(c, "n1", "/v1/query/" .. query .. "live")
      end
      for _, one in ipairs(open) do
        local stream <close> = one
        stream:sees '"n":%d+.*"n":%d+'
      end
      assert.equal(runs, timeless_runs())
    end)
  end)

  cluster.it("follows the clock for a client whose polls are short", function()
    local folder <close> = shell.folder()
    local c <close> = started(folder)
    local path = "/v1/query/plain?wait=50ms"
    local tag = c:http("n1", "GET", path).body:match '"tag":"(.-)"'
    cluster.eventually(
      "the result has changed",
      function() return c:http("n1", "GET", path .. "&after=" .. tag).body:find '"changed":true' end
    )
  end)
end)
