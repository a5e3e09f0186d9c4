-- Sends the JSON tags for bytes and floats through every way into an app. Text from outside is
-- plain JSON unless the app declares it, and a client cannot send NaN, which passes every check of
-- a range. A "lookalike" is an ordinary table that has the shape of a tag.
local base64 = require "moonclave.base64"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local NAN, INF, BYTES = '{"$float":"nan"}', '{"$float":"inf"}', '{"$bytes":"/wA="}'

-- Each tag, and how the app's `describe` shows it as a lookalike and as a decoded value.
local TAGS = {
  { text = BYTES, plain = "{$bytes=/wA=}", decoded = "%FF%00" },
  { text = '{"$bytes:/w==":1}', plain = "{$bytes:/w===1}", decoded = "{%FF=1}" },
  { text = INF, plain = "{$float=inf}", decoded = "float inf" },
  { text = '{"$float":"-inf"}', plain = "{$float=-inf}", decoded = "float -inf" },
  { text = NAN, plain = "{$float=nan}" },
}

local FILES = {}

FILES["describe.lua"] = [[
local function describe(value)
  if value ~= value then return "float nan" end
  if math.type(value) == "float" then return "float " .. value end
  if type(value) == "table" then
    local key, inner = next(value)
    return ("{%s=%s}"):format(describe(key), describe(inner))
  end
  return (tostring(value):gsub("[^ -~]", function(c) return ("%%%02X"):format(c:byte()) end))
end
return describe]]

FILES["fsm.lua"] = [[
local describe = require "describe"
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("jobs", require "moonclave.queue")
fsm.declare.any = { arguments = { x = "any" } }
fsm.declare.number = { arguments = { x = "number" } }
function fsm.init() return { kept = {} } end
local function show(_, c) return describe(c.x) end
fsm.commands.undeclared, fsm.commands.any, fsm.commands["own.work"] = show, show, show
fsm.queries.show, fsm.queries.number = show, show
function fsm.commands.keep(state, c) state.kept.x = c.x end
function fsm.queries.kept(state) return { x = state.kept.x, described = describe(state.kept.x) } end
function flows.define.relay(flow, input) return describe(flow:call("outside", input)) end
function flows.define.fetch(flow) return flow:call "fetch" end
function fsm.commands.fetch(_, c) flows.start { id = c.id, name = "fetch" } end
return fsm]]

FILES["api.lua"] = [[
local base64, crypto = require "moonclave.base64", require "moonclave.crypto"
local cluster, http = require "moonclave.cluster", require "moonclave.http"
local describe, json, jwt = require "describe", require "moonclave.json", require "moonclave.jwt"
local OWN = { secret = ("s"):rep(32) }
local routes = {}
local function show(request) return 200, describe(request:json().x) end
routes["POST /undeclared"] = show
routes["POST /only-status"] = { status = 200, handler = show }
routes["POST /any"] = { body = { x = "any" }, handler = show }
routes["POST /number"] = { body = { x = "number" }, handler = show }
routes["POST /decode"] = function(request) return 200, describe(json.decode(request.body).x) end
routes["GET /query"] = function(request) return 200, describe(request.query.x) end
routes["GET /number"] = { query = { x = "number" }, handler = function() return 200, "" end }
routes["GET /number/:x"] = { params = { x = "number" }, handler = function() return 200, "" end }
routes["POST /mirror"] = function(request) return 200, request.body end
routes["POST /response"] = function(request)
  local url = "http://" .. request.headers["x-node"] .. "/mirror"
  return show(assert(http.request { url = url, body = request.body }))
end
routes["POST /jwt"] = function(request)
  local signed = request.query.header .. "." .. base64.encode_url(request.body)
  local token = signed .. "." .. base64.encode_url(crypto.hmac(OWN.secret, signed))
  local claims, err = jwt.verify(token, OWN)
  return 200, claims and describe(claims.x) or err.message
end
routes["POST /sign"] = function(request)
  return 200, select(2, pcall(jwt.sign, json.decode(request.body), OWN))
end
routes["POST /command/:name"] = function(request)
  return 200, { cluster.command(request.params.name, request:json()) }
end
routes["POST /keep-nan"] = function() return 200, { cluster.command("keep", { x = 0 / 0 }) } end
local actions = {}
function actions.fetch()
  return describe(assert(http.request { url = "http://service/", json = "\255\0" }):json())
end
return { routes = routes, actions = actions }]]

local function with_x(text) return '{"x":' .. text .. "}" end
local function escaped(text)
  return (text:gsub("%W", function(c) return ("%%%02X"):format(c:byte()) end))
end

describe("a tag in JSON", function()
  local folder, c
  lazy_setup(function()
    folder = shell.folder()
    shell.write_files(folder.path .. "/app", FILES)
    cluster.run(function() c = cluster.started { nodes = 1, app = folder.path .. "/app" } end)
    c.headers = { ["x-node"] = "127.0.0.1:" .. c.nodes.n1.http_port }
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)

  local function send(path, body)
    return assert(c:http("n1", body and "POST" or "GET", path, body))
  end

  local function must(path, body)
    local response = send(path, body)
    assert.equal(200, response.status, path .. ": " .. response.body)
    return response.body
  end

  local function value_of(path, body) return (json.decode(must(path, body))) end

  -- Returns the message of a response with the status 400.
  local function rejection(path, body)
    local response = send(path, body)
    assert.equal(400, response.status, path .. ": " .. response.body)
    return json.decode(response.body).error.message
  end

  local function run(command, ...)
    local code, output = cluster.moonclave(command, "--addr=" .. c:address "n1", ...)
    assert.equal(0, code, output)
  end

  local JWT = "/jwt?header=" .. base64.encode_url '{"alg":"HS256"}'

  cluster.it("is a table in an undeclared body, a response and a JWT", function()
    for _, tag in ipairs(TAGS) do
      for _, path in ipairs { "/undeclared", "/only-status", "/response" } do
        assert.equal(tag.plain, must(path, with_x(tag.text)), path)
      end
      assert.equal(tag.plain, must(JWT, '{"exp":4102444800,"x":' .. tag.text .. "}"))
    end
  end)

  cluster.it("is not a time or an algorithm in a JWT", function()
    for _, exp in ipairs { NAN, INF } do
      assert.matches("does not say when it expires", must(JWT, '{"exp":' .. exp .. "}"))
    end
    assert.matches("not valid yet", must(JWT, '{"exp":4102444800,"nbf":{"$float":"-inf"}}'))
    local header = base64.encode_url(('{"alg":{"$bytes":"%s"}}'):format(base64.encode "HS256"))
    assert.matches("not supported", must("/jwt?header=" .. header, '{"exp":4102444800}'))
  end)

  cluster.it(
    "is not written into a JWT, whose reader would get a table",
    function() assert.matches("plain JSON cannot hold", must("/sign", with_x(BYTES))) end
  )

  cluster.it("is text in a query string", function()
    for _, tag in ipairs(TAGS) do
      assert.equal(tag.text, must("/query?x=" .. escaped(tag.text)))
      assert.equal(tag.text, value_of("/v1/query/show?x=" .. escaped(tag.text)))
    end
  end)

  local CALLS = { "/v1/command/undeclared", "/v1/command/any", "/v1/query/show" }

  cluster.it("for bytes or an infinity is decoded in a declared body and under /v1", function()
    for _, tag in ipairs(TAGS) do
      if tag.decoded then
        assert.equal(tag.decoded, must("/any", with_x(tag.text)))
        for _, path in ipairs(CALLS) do
          assert.equal(tag.decoded, value_of(path, with_x(tag.text)), path)
        end
      end
    end
  end)

  cluster.it("for NaN is rejected there, with its line and column", function()
    for _, path in ipairs {
      "/any",
      "/number",
      "/v1/command/own.work",
      "/v1/command/flows.start",
      "/v1/command/jobs.push",
      "/v1/live",
      "/v1/sql",
      "/v1/exec",
      "/v1/state",
      "/v1/admin/config",
      table.unpack(CALLS),
    } do
      local message = rejection(path, '{"x":\n [1, ' .. NAN .. "]}")
      assert.matches("line 2 column 7: a request cannot hold NaN", message, 1, true)
    end
    local headers = { ["moonclave-user"] = '{"id":"ann","x":' .. NAN .. "}" }
    local response = c:http("n1", "POST", "/v1/command/any", with_x "1", { headers = headers })
    assert.matches("the header Moonclave%-User is JSON", response.body)
  end)

  cluster.it("is decoded by an explicit json.decode, even for NaN", function()
    for _, tag in ipairs(TAGS) do
      assert.equal(tag.decoded or "float nan", must("/decode", with_x(tag.text)))
    end
  end)

  cluster.it("is not a declared number, and neither is any other infinity or NaN", function()
    for _, path in ipairs { "/number", "/v1/query/number" } do
      must(path, with_x "1e308")
      for _, text in ipairs { INF, "1e999", "-1e999", '"1e999"', '"inf"', '"nan"' } do
        rejection(path, with_x(text))
      end
    end
    for _, path in ipairs { "/number?x=", "/number/", "/v1/query/number?x=" } do
      must(path .. "1e308")
      for _, text in ipairs { "nan", "inf", "-inf", "infinity", "1e999", "0x1p9999", INF } do
        rejection(path .. escaped(text))
      end
    end
  end)

  -- Starts the workflow `relay`, and answers its call as a worker program would. Returns the input
  -- of the call, and the workflow.
  local function relay(id, input, result)
    must("/v1/command/flows.start", ('{"id":"%s","name":"relay","input":%s}'):format(id, input))
    local call = value_of("/v1/command/flows.work", '{"actions":["outside"]}').calls[1]
    local answer = ('{"key":%s,"token":%d,"result":%s}'):format(
      json.encode(call.key),
      call.token,
      result
    )
    local reply = value_of("/v1/command/flows.work", '{"take":0,"answers":[' .. answer .. "]}")
    return call.input, value_of("/v1/query/flows.get?id=" .. id), reply
  end

  cluster.it("for bytes passes through a workflow, a queue and their workers", function()
    local input, workflow = relay("bytes", BYTES, BYTES)
    assert.same({ "\255\0", "%FF%00" }, { input, workflow.result })
    must("/v1/command/jobs.push", '{"body":' .. BYTES .. "}")
    local job = value_of("/v1/command/jobs.work", '{"actions":["job"]}').calls[1]
    assert.equal("\255\0", job.input)
  end)

  cluster.it(
    "for NaN is accepted in a worker's answer",
    function() assert.equal("float nan", select(2, relay("nan", "1", NAN)).result) end
  )

  -- A worker's JSON library cannot tell a lookalike from a tag, and would return it as a tag.
  cluster.it("never reaches a workflow, a queue or a worker as a lookalike", function()
    must("/v1/command/flows.start", '{"id":"open","name":"relay"}')
    must("/v1/command/flows.work", '{"actions":["outside"]}')
    for i, tag in ipairs(TAGS) do
      for name, arguments in pairs {
        ["flows.start"] = '{"id":"new","name":"relay","input":[%s]}',
        ["flows.signal"] = '{"id":"open","name":"go","value":[%s]}',
        ["jobs.push"] = '{"body":[%s]}',
      } do
        assert.matches(
          "are reserved",
          rejection("/command/" .. name, arguments:format(tag.text))
        )
      end
      local _, _, reply = relay("lookalike" .. i, "1", (tag.text:gsub("%$", "\\u0024")))
      assert.matches("are reserved", reply.rejected[1].message)
    end
  end)

  -- Runs `check` now, after an export and an import, and after a backup and a restore.
  local function check_copies(check)
    local lines, backup = folder.path .. "/lines", folder.path .. "/backup"
    check()
    run("export", lines, "--table=kept")
    run("backup", backup)
    -- After a restore, the export's ids would count as those of another cluster.
    for _, step in ipairs { { "import", lines }, { "restore", backup } } do
      local command, file = table.unpack(step)
      must("/v1/command/keep", with_x "1")
      run(command, file, "--yes")
      os.remove(file)
      check()
    end
  end

  cluster.it("stays a lookalike in the state, a reply, an export and a backup", function()
    local texts, tables = {}, {}
    for i, tag in ipairs(TAGS) do
      texts[i], tables[i] = tag.text, json.decode_plain(tag.text)
    end
    must("/command/keep", with_x("[" .. table.concat(texts, ",") .. "]"))
    check_copies(
      function()
        assert.same({ x = tables, described = "{1={$bytes=/wA=}}" }, value_of "/v1/query/kept")
      end
    )
  end)

  cluster.it("for the app's own NaN is in a reply, an export and a backup", function()
    must("/keep-nan", "")
    check_copies(
      function()
        assert.equal(
          '{"described":"float nan","x":' .. NAN .. "}",
          must "/v1/query/kept":match "%b{}"
        )
      end
    )
  end)

  describe("in place of a node", function()
    it("is read by the test kit as a node and another service would read it", function()
      local received
      local function service(call)
        received = call:json()
        return { body = NAN }
      end
      local kit <close> = sim.cluster { app = folder.path .. "/app", http = service }
      assert.equal(
        "{$float=nan}",
        kit:request { path = "/undeclared", body = with_x(NAN) }.body
      )
      assert.equal(400, kit:request { path = "/v1/command/any", body = with_x(NAN) }.status)
      kit:request { path = "/command/fetch", json = { id = "w" } }
      kit:run(5)
      assert.equal(
        "{$float=nan}",
        kit:request { path = "/v1/query/flows.get?id=w" }:json().result
      )
      assert.same({ ["$bytes"] = "/wA=" }, received)
    end)

    it("is a table in the responses that `moonclave sim` gives to an action", function()
      shell.write_files(folder.path .. "/simulated", FILES)
      shell.write(
        folder.path .. "/simulated/sim.lua",
        [[return {
          commands = { fetch = function(random) return { id = random:unique() } end },
          modules = { flows = {
            http = function() return { body = '{"$float":"nan"}' } end,
            ended = function(workflow)
              return workflow.status ~= "done", "the action has read " .. tostring(workflow.result)
            end,
          } },
        }]]
      )
      local report = sim.run { app = folder.path .. "/simulated", seed = 1, duration = 5 }
      assert.matches("the action has read {$float=nan}", report.violation.detail, 1, true)
    end)
  end)
end)
