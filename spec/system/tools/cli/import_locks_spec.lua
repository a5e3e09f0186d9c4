-- What the app and the operator can read while an import has replaced only a part of a table.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows",
  { selects = { "count" }, actions = { ["select:count"] = { attempts = 1 } } })
local ids = { key = { "id" }, columns = { id = "integer" } }
local function is_welcome(_, _, ctx) return not ctx.sql.get("bans", { id = 2 }) end
fsm.sql = { tables = { bans = ids, posts = ids }, queries = {
  count = "SELECT count(*) AS n FROM bans",
  declared = "SELECT count(*) AS n FROM Bans",
  posts = "SELECT * FROM posts",
  checked = { sql = "SELECT * FROM posts", check = is_welcome },
} }
fsm.declare.declared, fsm.declare.checked = { arguments = {} }, { arguments = {} }
fsm.queries.is_welcome = is_welcome
function flows.define.counting(flow) return flow:select("count")[1].n end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
return { routes = {
  ["GET /query"] = function() return 200, cluster.query "count" end,
  ["GET /sql"] = function() return 200, cluster.sql "SELECT * FROM bans" end,
} }]]

-- A script for the REPL, which sends one command of an import and prints its reply's index.
local WRITE = 'local reply = rpc("state/import", { require("moonclave.channel").pack { %s } }) '
  .. 'print(type(reply) == "table" and reply.index)'

describe("a table that an import is replacing", function()
  local folder, c, id

  local function write(writes)
    return expect.exit(0, cluster.moonclave("repl", c:address "n1", "-e", WRITE:format(writes)))
  end
  local function get(path) return assert(c:http("n1", "GET", path)) end
  local function query(path) return json.decode(get("/v1/query/" .. path).body) end
  local function begin()
    id = write [[{ fence = 0, since = 1000 },
      { unfinished = { name = "f", line = 1, tables = { bans = true } } }]]
    write "{ table = 'bans', row = { id = 1 } }"
  end
  local function finish()
    write "{ table = 'bans', row = { id = 2 } }"
    write(("{ finished = %s }"):format(id))
  end

  before_each(function()
    folder = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM)
    shell.write(folder.path .. "/api.lua", API)
    cluster.run(function()
      c = cluster.started { nodes = 1, app = folder.path }
      c:leader()
    end)
  end)
  after_each(function()
    cluster.run(function() c:close() end)
    folder.remove()
  end)

  cluster.it("is hidden from queries, SELECTs, checks and handlers", function()
    local function statuses()
      local list = { get("/query").status, get("/sql").status }
      for _, name in ipairs { "count", "declared", "is_welcome", "checked", "posts" } do
        list[#list + 1] = get("/v1/query/" .. name).status
      end
      return list
    end
    begin()
    assert.same({ 503, 503, 503, 503, 503, 503, 200 }, statuses())
    finish()
    assert.same({ 200, 200, 200, 200, 200, 403, 200 }, statuses())
  end)

  cluster.it("does not stop the operator's tools", function()
    begin()
    local address = "--addr=" .. c:address "n1"
    local rows =
      expect.exit(0, cluster.moonclave("sql", "SELECT * FROM bans", "--json", address))
    assert.matches('"id":1', rows)
    for _, command in ipairs { "export", "failures", "status", "dormant" } do
      expect.exit(0, cluster.moonclave(command, address))
    end
  end)

  cluster.it("makes live queries wait", function()
    local count, welcome = query "count?wait=0s", query "is_welcome?wait=0s"
    begin()
    assert.is_false(query("count?wait=1s&after=" .. count.tag).changed)
    assert.is_false(query("is_welcome?wait=0s&after=" .. welcome.tag).changed)
    assert.equal(503, get("/v1/query/declared?wait=0s").status)
    cluster.all {
      function() count = query("count?wait=60s&after=" .. count.tag) end,
      function() welcome = query("is_welcome?wait=60s&after=" .. welcome.tag) end,
      finish,
    }
    assert.same({ { { n = 2 } }, false }, { count.result, welcome.result })
  end)

  cluster.it("makes a workflow's SELECT wait", function()
    begin()
    c:http("n1", "POST", "/v1/command/flows.start", '{"id":"a","name":"counting"}')
    cluster.eventually("the SELECT is rejected", function()
      assert.is_nil(query("flows.get?id=a").result)
      return get("/v1/query/flows.get?id=a").body:find "importing"
    end)
    finish()
    cluster.eventually(
      "it counts all rows",
      function() return query("flows.get?id=a").result == 2 end
    )
  end)
end)
