-- Routes that are declared as tables, in the test kit.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = "return { commands = { add = function() end } }"
local HEAD = [[
local types = require "moonclave.types"
local api = { routes = {} }
local routes = api.routes
local function ok() return 200 end
]]
local FORM = { ["content-type"] = "application/x-www-form-urlencoded" }

local ECHO = [[
routes["POST /notes/:id/*rest"] = {
  params = { id = "integer" },
  query = { limit = { type = "integer", default = 10 },
    tag = { type = "list?", items = "integer" } },
  body = { text = { type = "string", max = 3 }, done = "boolean?", free = "any?",
    by = types.optional { name = "string" } },
  handler = function(r) return 200, { r.params, r.query, r.data, r:json() } end,
}]]

local RESULTS = [[
local result = { id = "integer", users = types.optional(types.list { name = "string?" }) }
for pattern, handler in pairs {
  ["POST /echo"] = function(r) return table.unpack(r:json()) end,
  ["POST /failed"] = function() return 200, require("moonclave.cluster").command "missing" end,
  ["GET /stream"] = function() return 200, function(send) send "a" end end,
  ["GET /empty"] = ok,
} do
  routes[pattern] = { result = result, handler = handler }
end]]

describe("a declared route", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function start(api, secret)
    shell.write_files(
      folder.path,
      { ["fsm.lua"] = FSM, ["api.lua"] = HEAD .. api .. " return api" }
    )
    return sim.cluster { app = folder.path, nodes = 1, secret = secret }
  end

  local function assert_rejected(mistakes)
    for api, message in pairs(mistakes) do
      assert.error_matches(function() start(api) end, message, 1, true)
    end
  end

  it("has its own access rule, or else that of api.access", function()
    local c = start(
      [[
      api.access = { ["GET /*"] = "admin" }
      routes["GET /open"] = { access = "public", handler = ok }
      routes["GET /closed"] = { handler = ok }]],
      true
    )
    assert.equal(200, c:request({ path = "/open" }).status)
    assert.equal(403, c:request({ path = "/closed", token = c:token "write" }).status)
  end)

  it(
    "does not load if a part of it would have no effect",
    function()
      assert_rejected {
        ['routes["GET /"] = { handler = ok, acess = "admin" }'] = "unknown field `acess`",
        ['routes["GET /"] = { handler = ok, operations = { "a b" } }'] = "`operations` is a list",
        ['routes["GET /"] = { handler = ok, operations = { a = 1 } }'] = "`operations` is a list",
        ['routes["GET /"] = { access = "admin" }'] = "a table with the function `handler`",
        ['routes["GET /"] = { handler = ok, access = false }'] = "lua: the rule of `GET /` is not",
        ['routes["GET /"] = { handler = ok, access = {} }'] = "lua: the rule of `GET /` needs",
        ['routes["GET /"] = { handler = ok, access = "user" }'] = "`GET /` admits users, but",
        [ [[routes["GET /"] = ok
        api.access = { ["GET /"] = "admin" }]] ] = "is in api.access: move its rule to the route",
        ['api.access = { add = "admin" }'] = "as in fsm.declare.add = { access = ... }",
        [ [[routes["GET /"] = { handler = ok }
        function api.start() routes["GET /"].access = "admin" end]] ] = "start() changes",
      }
    end
  )

  it("cannot open itself if it belongs to a module", function()
    local access = require("moonclave.worker.routes.declarations").access
    assert.error_matches(
      function() access({}, { ["GET /"] = { access = "public" } }, { ["GET /"] = "jobs" }) end,
      "belongs to a module"
    )
  end)

  it("does not load if one of its types is wrong", function()
    for fields, message in pairs {
      ['query = { a = "text" }'] = '.query.a: a type is "any"',
      ['query = { a = { type = "integer", default = "x" } }'] = ".query.a: the argument 'default'",
      ['query = { a = "map" }'] = ".query.a cannot be a record, a map or a nested list",
      ["query = false"] = ".query must be a record",
      ['params = { i = "string" }'] = ".params.i: the path has no such parameter",
      ['params = { id = "list" }'] = ".params.id: a part of the path cannot be",
      ['params = { id = "integer?" }'] = ".params.id: a part of the path cannot be",
      ['query = { a = { type = "string", required = true } }'] = ".query.a: remove `required`",
      ["body = {}"] = ": this method has no body",
      ["multipart = {}"] = ": this method has no body",
      ["body = {}, multipart = {}"] = ": give `body` or `multipart`, not both",
      ['result = "string"'] = ".result must be a record, a list or a map",
      ['result = "list?"'] = ".result must be a record, a list or a map",
      ["status = 404"] = ".status must be the status of a success",
      ["status = 204, result = {}"] = ": the status 204 has no body",
      ['query = {}, unknown = "allow"'] = '.unknown must be "ignore" or "reject"',
      ['unknown = "reject"'] = ".unknown has no effect",
    } do
      local api = ('routes["GET /:id"] = { handler = ok, %s }'):format(fields)
      assert_rejected { [api] = 'api.lua: api.routes["GET /:id"]' .. message }
    end
  end)

  it("gets converted values and defaults, from JSON and from a form alike", function()
    local c <close> = start(ECHO)
    local data = { text = "a b", done = false }
    for _, body in ipairs { '{"text":"a b","done":"false"}', "text=a+b&done=false" } do
      assert.same(
        { { id = 7, rest = "8" }, { limit = 10, tag = { 1, 2 } }, data, data },
        c:request({ path = "/notes/7/8?tag=1&tag=2", body = body, headers = FORM }):json()
      )
    end
    local response = c:request { path = "/notes/7/8", body = '{"text":"","free":null}' }
    assert.matches('"free":null', response.body)
  end)

  -- Returns the body of a successful response, or the paths and rules of an error's fields.
  local function outcome(c, request)
    local response, mistakes = c:request(request), {}
    if response.status ~= 400 then return (response.body:gsub("\n$", "")) end
    for i, field in ipairs(response:json().error.fields or {}) do
      mistakes[i] = field.path .. ":" .. field.rule
    end
    return table.concat(mistakes, " ")
  end

  it("accepts a body of any type, and lists each of its wrong fields", function()
    local c <close> = start [[
      for name, body in pairs {
        patch = types.patch { bio = "string?", age = { type = "integer", default = 1 } },
        list = types.list({ n = { type = "integer", min = 1 } }, { max = 2 }),
        map = types.map "boolean",
        optional = types.optional { n = "integer" },
        text = { type = "string", max = 4 },
        bytes = "bytes",
      } do
        routes["POST /" .. name] = { body = body, handler = function(r) return 200, { r.data } end }
      end]]
    for _, row in ipairs {
      { "/patch", '{"bio":null}', '[{"bio":null}]' },
      { "/patch", "", "[{}]" },
      { "/patch", '{"age":null,"boi":"a"}', "age:type boi:unknown" },
      { "/patch", "[]", ":type" },
      { "/list", '[{"n":"2"}]', '[[{"n":2}]]' },
      { "/list", '[{"n":0},{}]', "[1].n:min [2].n:required" },
      { "/list", "{}", ":type" },
      { "/list", "", ":required" },
      { "/map", '{"a":true,"b":1}', "b:type" },
      { "/optional", "", "[]" },
      { "/optional", "null", "[]" },
      { "/optional", "n=1", '[{"n":1}]' },
      { "/text", "null", '["null"]' },
      { "/text", "longer", ":max" },
      { "/text", "\xff", ":type" },
      { "/bytes", "\xff", '[{"$bytes":"/w=="}]' },
    } do
      local request = { path = row[1], body = row[2], headers = FORM }
      assert.equal(row[3], outcome(c, request), row[1] .. " " .. row[2])
    end
  end)

  it("lists the wrong fields of the path, the query string and the body together", function()
    local c <close> = start(ECHO)
    local request = { path = "/notes/x/y?limit=1&limit=2&tag=x", body = '{"done":1}' }
    assert.equal("id:type limit:type tag[1]:type done:type text:required", outcome(c, request))
    assert.matches("^the path: ", c:request(request):json().error.message)
    assert.equal("id:type :type", outcome(c, { path = "/notes/x/y", body = "false" }))
    request.path = "/notes/x/y?" .. ("tag=x&"):rep(30)
    assert.equal(20, #c:request(request):json().error.fields)
  end)

  it("drops unknown names in a GET, rejects them otherwise, and lets a route choose", function()
    local c <close> = start [[
      local function echo(r) return 200, { r.query, r.data } end
      local query, body = { a = "integer?" }, { by = { id = "integer" } }
      routes["GET /"] = { query = query, handler = echo }
      routes["DELETE /"] = { query = query, handler = echo }
      routes["GET /strict"] = { query = query, unknown = "reject", handler = echo }
      routes["POST /hook"] = { query = query, body = body, unknown = "ignore", handler = echo }]]
    assert.equal('[{"a":1}]', outcome(c, { path = "/?a=1&utm_source=x&utm_source=y" }))
    assert.equal(200, c:request({ method = "HEAD", path = "/?utm_source=x" }).status)
    assert.equal("b:unknown", outcome(c, { method = "DELETE", path = "/?b=1" }))
    assert.equal("b:unknown", outcome(c, { path = "/strict?b=1" }))
    local request = { path = "/hook?b=1", body = '{"by":{"id":1,"admin":true},"c":null}' }
    assert.equal('[{},{"by":{"id":1}}]', outcome(c, request))
  end)

  it("rejects names in a body or a query string if it declares only the other", function()
    local c <close> = start [[
      local fields = { a = "integer?" }
      routes["POST /query"] = { query = fields, handler = ok }
      routes["POST /body"] = { body = fields, handler = ok }
      routes["POST /hook"] = { query = fields, unknown = "ignore", handler = ok }]]
    assert.equal("a:unknown", outcome(c, { path = "/query", body = '{"a":1}' }))
    assert.equal("a:unknown", outcome(c, { path = "/body?a=1", body = "{}" }))
    for path, bodies in pairs {
      ["/query?a=1"] = { [""] = 200, ["{}"] = 200, text = 400 },
      ["/hook"] = { text = 200 },
    } do
      for body, status in pairs(bodies) do
        assert.equal(
          status,
          c:request({ method = "POST", path = path, body = body }).status,
          body
        )
      end
    end
  end)

  it("checks the parts of a multipart form", function()
    local c <close> = start [[routes["POST /"] = {
      multipart = { file = { type = "bytes", max = 3 }, n = "integer?", more = "list?" },
      handler = function(r) return 200, { r.data, r.parts[1].filename } end }]]
    local function send(...)
      local parts = {}
      for i, part in ipairs { ... } do
        parts[i] = ("--B\r\nContent-Disposition: form-data; name=%s\r\n\r\n%s\r\n"):format(
          part:match "(.*):(.*)"
        )
      end
      local headers = { ["content-type"] = "multipart/form-data; boundary=B" }
      return outcome(
        c,
        { path = "/", body = table.concat(parts) .. "--B--", headers = headers }
      )
    end
    assert.equal(
      '[{"file":"abc","more":["x","y"],"n":2},"a.txt"]',
      send('file; filename="a.txt":abc', "n:2", "more:x", "more:y")
    )
    assert.equal("file:max n:type z:unknown", send("file:abcd", "n:x", "z:"))
    assert.equal("file:required", send 'file; filename="":')
    assert.equal("file:type", send("file:a", "file:b"))
    assert.equal(400, c:request({ path = "/", json = { file = "a" } }).status)
  end)

  it("reports a success with another status than it declares", function()
    local c <close> = start [[
      local function answer(r) return tonumber(r.params.status), "text" end
      routes["POST /:status"] = { status = 201, handler = answer }
      routes["GET /:status"] = { status = 200, handler = answer }]]
    for status, is_wrong in pairs { [201] = false, [409] = false, [303] = false, [200] = true } do
      local response = c:request { path = "/" .. status, body = "" }
      local warning = response.headers["moonclave-warning"]
      assert.same(
        { status, "text", is_wrong },
        { response.status, response.body, warning ~= nil }
      )
    end
    assert.matches("the status is 200, but the route declares 201", c:log()[1])
    assert.equal(500, c:request({ path = "/202" }).status)
  end)

  it("is described in OpenAPI by what it declares, and by nothing else", function()
    local c <close> = start [[
      routes["POST /plain"] = function(r) return 200, { r.query.view, r:json() } end
      routes["POST /form"] = { multipart = { file = "bytes" }, status = 204, handler = ok }
      routes["POST /raw"] = { body = "bytes", status = 201, handler = ok,
        result = types.map { type = "integer", max = 1 } }
      routes["DELETE /some"] = { body = types.list "integer", handler = ok }]]
    local description = c:request({ path = "/v1/openapi.json" }):json()
    local paths, ANY = description.paths, { ["*/*"] = { schema = {} } }
    local plain, form, raw = paths["/plain"].post, paths["/form"].post, paths["/raw"].post
    local BINARY = { type = "string", format = "binary" }
    assert.same({ 1, ANY }, { #plain.parameters, plain.requestBody.content })
    assert.same(
      { { ["*/*"] = { schema = {} }, ["application/json"] = { schema = {} } }, ANY },
      { plain.responses["2XX"].content, plain.responses.default.content }
    )
    assert.same(
      { ["$ref"] = "#/components/schemas/PostFormRouteBody" },
      form.requestBody.content["multipart/form-data"].schema
    )
    assert.same(BINARY, description.components.schemas.PostFormRouteBody.properties.file)
    assert.same({ description = "Success." }, form.responses["204"])
    assert.is_nil(form.responses["200"] or form.responses["2XX"])
    assert.same({ ["application/octet-stream"] = { schema = BINARY } }, raw.requestBody.content)
    assert.same(
      { type = "object", additionalProperties = { type = "integer", format = "int64" } },
      raw.responses["201"].content["application/json"].schema
    )
    assert.matches("cannot describe these routes: `DELETE /some`", description.info.description)
  end)

  it("lists a repeated choice once in OpenAPI, which forbids duplicates", function()
    local c <close> = start [[
      local size = { type = "string", one_of = { "s", "m", "s" } }
      routes["GET /shirts"] = { query = { size = size }, handler = ok }]]
    local paths = c:request({ path = "/v1/openapi.json" }):json().paths
    assert.same({ "s", "m" }, paths["/shirts"].get.parameters[1].schema.enum)
  end)

  it("lets a page of another origin read the warning about a wrong response", function()
    local c <close> = start [[
      api.cors = { origins = { "https://shop.example" } }
      routes["POST /r"] = { access = "public", status = 201, handler = ok }]]
    local sent = { origin = "https://shop.example" }
    local headers = c:request({ method = "POST", path = "/r", headers = sent }).headers
    assert.is_string(headers["moonclave-warning"])
    assert.matches("moonclave-warning", headers["access-control-expose-headers"], 1, true)
  end)

  it("needs no result with status 205", function()
    local c <close> =
      start 'routes["GET /"] = { result = { a = "any" }, handler = function() return 205 end }'
    assert.equal(205, c:request({ path = "/" }).status)
  end)

  it("rejects a request that differs from the declaration", function()
    local c <close> = start(ECHO)
    for message, row in pairs {
      ["the path: the argument 'id' must be an integer"] = { "x/y", "text=a" },
      ["the query string has no argument 'id'"] = { "1/y?id=2", "text=a" },
      ["'limit' must be an integer, not a list"] = { "1/y?limit=1&limit=2", "text=a" },
      ["'tag[1]' must be an integer"] = { "1/y?tag=x", "text=a" },
      ["at most 3 characters, not a list"] = { "1/y", "text=a&text=b" },
      ["'text' is missing"] = { "1/y", "" },
      ["at most 3 characters, not one of 4"] = { "1/y", "text=abcd" },
      ["the body has no argument 'admin'"] = { "1/y", '{"text":"a","admin":null}' },
      ["no argument 'by.admin'"] = { "1/y", '{"text":"a","by":{"admin":true}}' },
      ["'text' is missing: give"] = { "1/y", '{"text":null}' },
      ["the body: the argument 'text' must be a string of at most 3 characters, not bytes"] = {
        "1/y",
        "text=%ff",
      },
      ["'by.name' must be a string, not bytes"] = {
        "1/y",
        '{"text":"","by":{"name":{"$bytes":"/w=="}}}',
      },
      ["the path: the argument 'rest' must be a string, not bytes"] = { "1/%ff", "text=a" },
      ["not the JSON"] = { "1/y", "{" },
      ["must be a JSON object"] = { "1/y", "false", {} },
    } do
      local response =
        c:request { path = "/notes/" .. row[1], body = row[2], headers = row[3] or FORM }
      assert.equal(400, response.status, message)
      assert.matches(message, response:json().error.message, 1, true)
    end
  end)

  it(
    "returns only the declared fields of a result, and leaves other responses alone",
    function()
      local c <close> = start(RESULTS)
      local function answer(body)
        local response = c:request { path = "/echo", body = body }
        assert.is_nil(response.headers["moonclave-warning"])
        return response.status .. " " .. response.body:gsub("\n", "")
      end
      assert.equal(
        '201 {"id":1,"users":[{"name":null},{}]}',
        answer '[201,{"id":1,"hash":1,"users":[{"name":null,"hash":2},{"hash":3}]}]'
      )
      assert.equal('409 {"why":"taken"}', answer '[409,{"why":"taken"}]')
      assert.equal(200, c:request({ path = "/stream" }).status)
      assert.equal("204 ", answer "[204]")
      assert.equal(404, c:request({ path = "/failed", body = "" }).status)
    end
  )

  it("reports a wrong result, but not as a failed write, and discloses nothing", function()
    local c <close> = start(RESULTS)
    for i, result in ipairs {
      '{"hash":1}',
      '{"id":{"hash":1}}',
      '{"id":1,"users":{"hash":{}}}',
      '{"id":1,"users":[["hash"]]}',
      '"hash"',
    } do
      local response =
        c:request { path = "/echo", body = ('[201,%s,{"a":"b"}]'):format(result) }
      assert.same({ 201, "b" }, { response.status, response.headers.a })
      assert.matches("succeeded", response.headers["moonclave-warning"])
      assert.not_matches("hash", response.body)
      assert.matches("error: POST /echo succeeded with a wrong response", c:log()[i])
    end
    assert.equal(500, c:request({ path = "/empty" }).status)
  end)
end)
