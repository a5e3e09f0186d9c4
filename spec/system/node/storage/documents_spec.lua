-- Columns that are lists or maps, on real nodes.
local cluster = require "support.cluster"
local documents = require "support.documents"
local expect = require "support.expect"
local generator = require "support.generator"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.t = { key = { "id" }, columns = { id = "integer", doc = "map" } }
fsm.sql.queries.selected = "SELECT * FROM t ORDER BY id"
function fsm.commands.put(_, row, ctx) ctx.sql.put("t", row) end
function fsm.commands.clear(_, _, ctx) ctx.sql.delete("t", "all") end
function fsm.queries.read(_, _, ctx)
  local rows = {}
  for row in ctx.sql.range("t", "all") do rows[#rows + 1] = row end
  return rows
end
return fsm]]

cluster.it("random documents are the same after a snapshot, a join and a restore", function()
  local c <close> = cluster.new { nodes = 1, flags = { "--trailing-entries=2" } }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, APP)
  c:start()
  local function post(path, body)
    local response = assert(c:http("n1", "POST", path, body or "{}"))
    assert.equal(200, response.status, response.body)
  end

  local random, rows = generator(3), {}
  for id = 1, 30 do
    local text = id == 1 and documents.nested(100) or documents.random(random)
    rows[id] = ('{"doc":%s,"id":%d}'):format(text, id)
    post("/v1/command/put", rows[id])
  end
  local function expect_rows(name)
    for _, query in ipairs { "selected", "read" } do
      local body = cluster.eventually(name .. " answers", function()
        local response = c:http(name, "GET", "/v1/query/" .. query)
        return response and response.status == 200 and response.body
      end)
      assert.equal("[" .. table.concat(rows, ",") .. "]", body)
    end
  end

  post "/v1/admin/snapshot"
  c:kill "n1"
  c:start "n1"
  expect_rows "n1"

  c:join("n2", "n1")
  cluster.eventually("n2 is ready", function() return c:ready "n2", c:log "n2" end)
  expect_rows "n2"

  local backup, address = c.folder .. "/backup", "--addr=" .. c:address "n1"
  expect.exit(0, cluster.moonclave("backup", backup, address))
  post "/v1/command/clear"
  expect.exit(0, cluster.moonclave("restore", backup, "--yes", address))
  expect_rows "n1"
  expect_rows "n2"
end)

local old = releases.list()[2]
local it_with_release = programs.has_commit(old.commit) and cluster.it or pending

it_with_release("a declared result reads JSON text only after a finalized upgrade", function()
  assert.equal("1.0.0", old.version)
  local program = programs.of_commit(old.commit)
  local c <close> =
    cluster.new { nodes = 1, wrap = function(_, _, _, words) return program, words end }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(
    c.app,
    [[return { commands = {},
      sql = { tables = { t = { key = { "id" }, columns = { id = "integer" } } },
        queries = { list = "SELECT json_array(1) AS a" } },
      declare = { list = { result = { type = "list", items = { a = "list" } } } } }]]
  )
  c:start()
  c:stop "n1"
  program = cluster.program
  c:start "n1"

  local function selected() return assert(c:http("n1", "GET", "/v1/query/list")).body end
  assert.matches("only after `moonclave upgrade finalize`", selected())
  expect.exit(0, cluster.moonclave("upgrade", "finalize", "--yes", "--addr=" .. c:address "n1"))
  assert.equal('[{"a":[1]}]', selected())
end)
