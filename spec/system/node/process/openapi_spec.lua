-- The OpenAPI description and argument checks that a node derives from the app's declarations.
-- spec/system/examples/clients_spec.lua generates a client from the description.
local cluster = require "support.cluster"
local json = require "dkjson" -- comes with busted
local shell = require "support.shell"
local uv = require "luv"

local FSM = [[
local fsm = { commands = {}, queries = {}, declare = { none = { arguments = {} } } }
fsm.declare.nap = { access = "admin", arguments = { wait = "integer?" } }
local row = { id = { type = "integer", min = 1, max = 9 } }
fsm.declare.book = { arguments = {
  rows = { type = "list", items = row, max = 3 }, name = { type = "string?", min = 1 },
  class = { type = "string", one_of = { "first", "second" }, default = "second" },
} }
function fsm.commands.book() end
-- Sells a seat.
function fsm.commands.sell(_, command) return command.seat end
-- caf]] .. "\xe9\n" .. [[
function fsm.queries.sell(_, query) return query end
function fsm.queries.nap(_, query) return query.wait end
function fsm.queries.none() end
fsm.queries["a b"] = fsm.queries.none
return fsm]]

local API = [[
local routes = { ["PURGE /cache"] = print, ["GET /files/*rest"] = print }
-- Shows a seat.
routes["GET /seats/:id"] = function(r) return 200, r.query.view end
routes["PUT /seats/:number"] = function(r) return 200, r.body end
require("luv").sleep(100)
return { routes = routes, access = { ["GET /*"] = "public", ["PUT /*"] = "public" } }]]

local function start(c)
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, 448))
  cluster.write_file(c.app .. "/fsm.lua", FSM)
  c:start()
end

local function description(c)
  local answer = c:http("n1", "GET", "/v1/openapi.json")
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function arguments(operation)
  return operation.requestBody.content["application/json"].schema
end

local function reference(name) return { ["$ref"] = "#/components/schemas/" .. name } end

describe("a node", function()
  cluster.it("names the routes that OpenAPI cannot describe #extra", function()
    local c <close> = cluster.new { nodes = 1 }
    c.app = c.folder .. "/app"
    local api = [[return { routes = {
      ["GET /p/:id"] = print, ["GET /p/*rest"] = print, ["PURGE /p"] = print } }]]
    shell.write_files(c.app, { ["fsm.lua"] = FSM, ["api.lua"] = api })
    c:start()
    local found = description(c)
    assert.matches("routes: `GET /p/*rest`, `PURGE /p`.", found.info.description, 1, true)
    assert.equal("get_p_by_id", found.paths["/p/{id}"].get.operationId)
  end)

  cluster.it(
    "promises no form for the errors of routes if the app formats them #extra",
    function()
      local c <close> = cluster.new { nodes = 1 }
      c.app = c.folder .. "/app"
      local api =
        'return { routes = { ["GET /a"] = print }, format_error = function(e) return e.status end }'
      shell.write_files(c.app, { ["fsm.lua"] = FSM, ["api.lua"] = api })
      c:start()
      local paths = description(c).paths
      assert.same({ ["*/*"] = { schema = {} } }, paths["/a"].get.responses.default.content)
      assert.matches("Failure", paths["/v1/command/sell"].post.responses.default["$ref"])
    end
  )

  cluster.it(
    "describes the running app in /v1/openapi.json, also right after a deploy",
    function()
      local c <close> = cluster.new { nodes = 1 }
      start(c)
      local first = description(c)
      assert.same(first, description(c))
      assert.is_table(json.decode(c:http("n1", "GET", "/v1/app").body).arguments.query.none)
      local sell, twin =
        first.paths["/v1/command/sell"].post, first.paths["/v1/query/sell"].post
      assert.same(
        { "sell_command", "Sells a seat.", "write" },
        { sell.operationId, sell.description, sell["x-role"] }
      )
      assert.same(
        { "sell_query", "caf?", "read" },
        { twin.operationId, twin.description, twin["x-role"] }
      )
      assert.same({}, arguments(sell))
      local schemas = first.components.schemas
      assert.equal("integer", schemas.NapQueryArgs.properties.wait.type)
      assert.is_false(schemas.NoneQueryArgs.additionalProperties)
      local id = { type = "integer", format = "int64", minimum = 1, maximum = 9 }
      assert.same({
        type = "object",
        additionalProperties = false,
        required = { "id" },
        properties = { id = id },
      }, schemas.BookCommandArgsRowsItem)
      assert.same({
        type = "object",
        additionalProperties = false,
        required = { "rows" },
        properties = {
          rows = { type = "array", items = reference "BookCommandArgsRowsItem", maxItems = 3 },
          name = { type = "string", minLength = 1, nullable = true, pattern = "^[^\\x00]*$" },
          class = {
            type = "string",
            enum = { "first", "second" },
            default = "second",
            nullable = true,
          },
        },
      }, schemas.BookCommandArgs)
      assert.same(reference "BookCommandArgs", arguments(first.paths["/v1/command/book"].post))
      local rejected = c:http("n1", "POST", "/v1/command/book", '{"rows":[{}]}')
      assert.equal(400, rejected.status)
      assert.matches("'rows[1].id' is missing", rejected.body, 1, true)
      assert.equal("a_b", first.paths["/v1/query/a%20b"].post.operationId)
      assert.matches("`timeout` (504)", json.encode(schemas.FailureError), 1, true)

      cluster.write_file(c.app .. "/fsm.lua", (FSM:gsub("none", "other")))
      cluster.write_file(c.app .. "/api.lua", API)
      assert.equal(0, cluster.moonclave("deploy", c.app, "--yes", "--addr=" .. c:address "n1"))
      local second = description(c)
      assert.is_table(json.decode(c:http("n1", "GET", "/v1/app").body).arguments.query.other)
      local paths, seats = second.paths, second.paths["/seats/{id}"]
      assert.not_equal(first.info.version, second.info.version)
      assert.is_nil(paths["/v1/query/none"] or paths["/cache"] or paths["/seats/{number}"])
      assert.is_table(paths["/v1/query/other"] and paths["/files/{rest}"])
      assert.equal("admin", paths["/v1/query/nap"].post["x-role"])
      assert.equal("write", paths["/v1/command/sell"].post["x-role"])
      assert.equal("Shows a seat.", seats.get.description)
      assert.equal("public", seats.get["x-role"])
      assert.same({ 1, "id" }, { #seats.get.parameters, seats.get.parameters[1].name })
      assert.is_table(seats.put.requestBody.content["*/*"])
    end
  )

  cluster.it("describes selected documents as it returns them", function()
    local c <close> = cluster.new { nodes = 1 }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(
      c.app,
      [[
      local types = require "moonclave.types"
      local columns = { id = "integer", doc = types.map(types.list "boolean") }
      return {
        init = function(_, ctx) ctx.sql.put("t", { id = 1, doc = { a = { true } } }) return {} end,
        commands = {},
        sql = { tables = { t = { key = { "id" }, columns = columns } },
          queries = { free = "SELECT * FROM t", typed = "SELECT * FROM t" } },
        declare = { typed = { result = types.list(columns) } },
      }]]
    )
    c:start()
    for _, name in ipairs { "free", "typed" } do
      assert.equal(
        '[{"doc":{"a":[true]},"id":1}]',
        c:http("n1", "GET", "/v1/query/" .. name).body
      )
    end

    local found = description(c)
    local free = found.paths["/v1/query/free"].post.responses["200"].content["application/json"]
    assert.same({ type = "object", additionalProperties = true }, free.schema.items)
    assert.same({
      type = "object",
      additionalProperties = { type = "array", items = { type = "boolean" } },
    }, found.components.schemas.TypedQueryResultItem.properties.doc)
  end)

  cluster.it(
    "rejects a malformed ?wait, unless the query declares an argument of that name",
    function()
      local c <close> = cluster.new { nodes = 1 }
      start(c)
      for _, query in ipairs {
        "sell?wait=-1",
        "sell?wait=30",
        "sell?wait=-1s",
        "sell?wait",
        "none?wait=1h",
      } do
        local answer = c:http("n1", "GET", "/v1/query/" .. query)
        assert.equal(400, answer.status, query)
        assert.matches("wait is a time with a unit", answer.body)
      end
      assert.equal(-1, tonumber(c:http("n1", "GET", "/v1/query/nap?wait=-1").body))
      assert.equal(404, c:http("n1", "GET", "/v1/query/missing?wait=-1").status)
    end
  )
end)
