-- Writes between the check of a SELECT and its result. spec/unit/tools/kit has the other cases.
local cluster = require "support.cluster"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local streams = require "support.clients.streams"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function check(state) return state.n > 0 and not state.closed end
local function long_check(state) for _ = 1, 3e6 do end return check(state) end
local function row_check(state, _, ctx) return ctx.sql.get("t", { n = 1 }) and check(state) end
local TOP = "SELECT max(n) AS top FROM t"
local COUNT = "WITH RECURSIVE c(x) AS (SELECT min(n) FROM t UNION ALL "
  .. "SELECT x + 1 FROM c LIMIT %d) SELECT count(*) AS counted FROM c"
fsm.sql = { tables = { t = { columns = { n = "integer" }, key = { "n" } } }, queries = {
  top = { sql = TOP, check = check },
  top_by_long_check = { sql = TOP, check = long_check },
  top_by_row = { sql = TOP, check = row_check },
  slow = { sql = COUNT:format(2000000), check = check },
  slow_by_row = { sql = COUNT:format(2000000), check = row_check },
  endless = { sql = COUNT:format(-1), check = check },
} }
for name in pairs(fsm.sql.queries) do fsm.declare[name] = { arguments = {} } end
function fsm.commands.toil() for _ = 1, 5e6 do end end
function fsm.init() return { n = 0 } end
function fsm.commands.close(state) state.closed = true end
function fsm.commands.add(state, _, ctx)
  state.n = state.n + 1
  ctx.sql.put("t", { n = state.n })
end
function fsm.commands.churn(_, _, ctx) fsm.command "add" ctx.after(10, "churn") end
return fsm
]]

describe("a SELECT with a check", function()
  local c
  local function post(path, body)
    return assert(c:http("n1", "POST", "/v1/" .. path, body or "{}", { limit_ms = 300000 }))
  end
  local function select_all(query)
    return post("sql" .. query, '{"sql":"SELECT n FROM t"}').status
  end

  before_each(function()
    cluster.run(function()
      local folder <close> = shell.folder()
      cluster.write_file(folder.path .. "/fsm.lua", APP)
      local flags = { "--request-timeout-ms=300000" } -- It also limits a run of a live SELECT.
      c = cluster.started { nodes = 1, app = folder.path, wrap = shim.wrap, flags = flags }
      post "command/add"
      assert.equal(200, select_all "")
    end)
  end)

  after_each(function()
    cluster.run(function() c:close() end)
  end)

  for _, name in ipairs { "top", "top_by_long_check" } do
    cluster.it("never shows a row from after the permission ended: " .. name, function()
      local path = "/v1/query/" .. name .. "?timeout=30"
      shim.set(c, "n1", { sql_write_ms = 600000 })
      post "command/add"
      assert.not_equal(200, select_all "?timeout=0.15") -- The writer is now stalled.
      post "command/add"
      local plain <close> = streams.open(c, "n1", path)
      local stale <close> = streams.open(c, "n1", path .. "&consistency=stale")
      local live <close> = streams.open(c, "n1", path .. "&live")
      cluster.eventually(
        "all checks have passed",
        function() -- After a stall of the node, the checks run again.
          local calls = c:http("n1", "GET", "/metrics").body
            :match(('app_calls_total{kind="query",name="%s"} (%%d+)'):format(name))
          return tonumber(calls or 0) >= 3
        end
      )
      post "command/close"
      post "command/add"
      shim.set(c, "n1", {})
      for _, stream in ipairs { plain, stale, live } do
        stream:sees "not_allowed"
        assert.not_matches('"top":4', stream.text)
      end
    end)
  end

  cluster.it(
    "finishes although its table and the data of its check change constantly",
    function()
      post "command/churn"
      local live <close> = streams.open(c, "n1", "/v1/query/slow?live")
      assert.matches('"counted":2000000', post("query/slow").body)
      live:sees '"counted":2000000'
    end
  )

  cluster.it("keeps answering under constant writes if its check waits for the disk", function()
    shim.set(c, "n1", { sql_read_ms = 10 })
    post "command/churn"
    assert.matches('"counted":2000000', post("query/slow_by_row").body)
    local top <close> = streams.open(c, "n1", "/v1/query/top_by_row?live")
    local slow <close> = streams.open(c, "n1", "/v1/query/slow_by_row?live")
    slow:sees '"counted":2000000'
    cluster.eventually(
      "there are more results than a live query has restarts",
      function() return select(2, top.text:gsub('"top":', "")) > 10, top.text end
    )
    -- Any stall of the node restarts a SELECT, so on a busy machine the slow one may fail at times.
    assert.not_matches("unavailable", top.text)
    post "command/close"
    top:sees "not_allowed"
    slow:sees "not_allowed"
  end)

  cluster.it("fails a live query that long commands keep restarting #extra", function()
    local live <close> = streams.open(c, "n1", "/v1/query/endless?live")
    -- The SELECT restarts when a batch of rows ends during a long command. The first row may be
    -- written at once, but then the second one waits for the next batch.
    cluster.eventually("the live query fails", function()
      for _, name in ipairs { "add", "add", "toil", "toil" } do
        post("command/" .. name)
      end
      return live.text:find "unavailable.*cannot keep up with the writes", live.text
    end, 300000)
  end)
end)
