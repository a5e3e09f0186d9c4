-- What code generators need from the OpenAPI description.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm, types = { commands = {}, queries = {}, declare = {} }, require "moonclave.types"
local ID = { id = "integer" }
local function add(kind, name, arguments, result)
  fsm[kind][name] = function() end
  fsm.declare[name] = { arguments = arguments or ID, result = result or ID }
end
%s
return fsm]]

local API = [[
local routes, types, ID = {}, require "moonclave.types", { id = "integer" }
local function add(pattern) routes[pattern] = { result = ID, handler = print } end
%s
return { routes = routes }]]

local function description_of(fsm, api)
  local app <close> = shell.folder()
  shell.write_files(
    app.path,
    { ["fsm.lua"] = FSM:format(fsm), ["api.lua"] = API:format(api or "") }
  )
  local c <close> = sim.cluster { app = app.path, nodes = 1 }
  return c:request({ path = "/v1/openapi.json" }):json()
end

local function reference(name) return { ["$ref"] = "#/components/schemas/" .. name } end
local function schema_in(part) return part.content["application/json"].schema end

-- Returns the id of each operation and the name of its result, by its method and its path's shape.
local function names_in(description)
  local names = {}
  for path, operations in pairs(description.paths) do
    for method, operation in pairs(operations) do
      local result = schema_in(operation.responses["200"])["$ref"]:match "[^/]*$"
      assert.is_table(description.components.schemas[result])
      names[method .. " " .. path:gsub("%b{}", "{}")] = { operation.operationId, result }
    end
  end
  return names
end

local function assert_distinct(names)
  local seen = {}
  for _, name in ipairs(names) do
    local folded = name:lower():gsub("_", "")
    assert.matches("^[%w_]+$", name)
    assert.is_nil(seen[folded], name)
    seen[folded] = true
  end
end

describe("the OpenAPI description", function()
  it("names every record after its operation and its place", function()
    local description = description_of(
      [[add("commands", "place_order", { lines = types.list { by = ID } }, types.map(ID))
        add("queries", "2fa.state")]],
      [[routes["PUT /a/:b"] = { body = ID, result = types.list(ID), handler = print }
        routes["POST /form"] = { multipart = ID, handler = print }]]
    )
    local schemas, names = description.components.schemas, {}
    for name in pairs(schemas) do
      table.insert(names, name)
    end
    table.sort(names)
    assert.same({
      "Bytes",
      "Failure",
      "FailureError",
      "N2faStateQueryArgs",
      "N2faStateQueryResult",
      "PlaceOrderCommandArgs",
      "PlaceOrderCommandArgsLinesItem",
      "PlaceOrderCommandArgsLinesItemBy",
      "PlaceOrderCommandResultItem",
      "PostFormRouteBody",
      "PutAByBRouteBody",
      "PutAByBRouteResultItem",
    }, names)
    local place = description.paths["/v1/command/place_order"].post
    assert.same(reference "PlaceOrderCommandArgs", schema_in(place.requestBody))
    assert.is_true(place.requestBody.required)
    assert.is_true(description.paths["/a/{b}"].put.requestBody.required)
    assert.same(
      { type = "object", additionalProperties = reference "PlaceOrderCommandResultItem" },
      schema_in(place.responses["200"])
    )
    assert.same(
      { type = "array", items = reference "PlaceOrderCommandArgsLinesItem" },
      schemas.PlaceOrderCommandArgs.properties.lines
    )
  end)

  it("puts the null and the default of a record outside its named schema", function()
    local fsm = [[local page = types.record({ size = "integer?" }, { default = { size = 1 } })
      add("commands", "set", { page = page })]]
    local schemas = description_of(fsm).components.schemas
    assert.same({
      anyOf = { reference "SetCommandArgsPage", { enum = { sim.null } } },
      default = { size = 1 },
    }, schemas.SetCommandArgs.properties.page)
    assert.is_nil(schemas.SetCommandArgsPage.nullable)
  end)

  it("has names that differ in more than case and punctuation", function()
    local description = description_of(
      [[for _, name in ipairs { "a_b", "aB", "ab", "a.b", "a_b_command", "get_a_b", "+", "-" } do
          add("commands", name)
          add("queries", name)
        end
        add("commands", "nest",
          { a = types.list(ID), a_item = ID, b = { c = ID }, b_c = ID, [""] = ID })]],
      'add "GET /a/b" add "GET /a-b" add "GET /AB" add "GET /:b" add "GET /by/b"'
    )
    local ids, types = {}, {}
    for _, names in pairs(names_in(description)) do
      table.insert(ids, names[1])
    end
    for name in pairs(description.components.schemas) do
      table.insert(types, name)
    end
    assert_distinct(ids)
    assert_distinct(types)
    -- The fixed schemas, those of 16 calls, of `nest`, and of the routes.
    assert.equal(3 + 16 * 2 + 8 + 5, #types)
  end)

  it("keeps its names when other operations are added", function()
    local fsm = 'add("queries", "a_b") add("queries", "ab") add("queries", "я")'
    local api = 'add "PUT /seats/:number"'
    local before = names_in(description_of(fsm, api))
    local after = names_in(
      description_of(
        fsm .. 'add("queries", "aB") add("commands", "ab2") add("queries", "ж")',
        api .. 'add "GET /seats/:id"'
      )
    )
    assert.same(
      { "put_seats_by_number", "PutSeatsByNumberRouteResult" },
      before["put /seats/{}"]
    )
    for operation, names in pairs(before) do
      assert.same(names, after[operation])
    end
  end)

  it("tells a command, a query and a route of the same name apart by their kinds", function()
    local fsm = 'add("commands", "get_a") add("queries", "get_a")'
    assert.same({
      ["post /v1/command/get_a"] = { "get_a_command", "GetACommandResult" },
      ["post /v1/query/get_a"] = { "get_a_query", "GetAQueryResult" },
      ["get /a"] = { "get_a_route", "GetARouteResult" },
    }, names_in(description_of(fsm, 'add "GET /a"')))
  end)

  it("says that a route without a declared result may return JSON, except to HEAD", function()
    local api = 'routes["GET /a"], routes["HEAD /a"] = print, print'
    local route = description_of('add("queries", "get")', api).paths["/a"]
    assert.same(
      { ["application/json"] = { schema = {} }, ["*/*"] = { schema = {} } },
      route.get.responses["200"].content
    )
    assert.is_nil(route.head.responses["200"].content)
  end)

  it(
    "does not offer long polling, whose response is not the query's result",
    function()
      assert.same({
        { ["$ref"] = "#/components/parameters/consistency" },
        { ["$ref"] = "#/components/parameters/timeout" },
      }, description_of('add("queries", "get")').paths["/v1/query/get"].post.parameters)
    end
  )
end)
