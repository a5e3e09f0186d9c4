-- api.lua in the test kit: the server of a real node, on virtual time.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = { commands = {}, queries = {}, declare = { add = { arguments = { by = "integer" } } } }
function fsm.init() return { total = 0, ticks = {} } end
function fsm.commands.add(state, command)
  state.total = state.total + command.by
  return state.total
end
function fsm.commands.tick(state, tick) table.insert(state.ticks, tick) end
function fsm.commands.reset(state) state.total = 0 end
function fsm.queries.total(state) return state.total end
function fsm.queries.me(_, _, ctx) return ctx.user.id end
return fsm]]

local API = [[
local cluster, http = require "moonclave.cluster", require "moonclave.http"
local routes, events = {}, {}
routes["POST /add/:by"] = function(r) return 200, cluster.command("add", { by = r.params.by }) end
routes["POST /twice"] = function()
  cluster.command("add", { by = 1 })
  sleep(1000)
  return 201, { total = cluster.command("add", { by = 10 }) }, { ["set-cookie"] = { "a=1; Path=/", "b=2" } }
end
routes["PUT /echo/*rest"] = function(r)
  return 200, { rest = r.params.rest, query = r.query, body = r:json(), x = r.headers.x, address = r.address }
end
routes["PUT /size"] = function(r) return 200, r.body .. r.body end
routes["GET /broken"] = function(r) return 200, r.no.such end
routes["GET /call"] = function()
  local response, err = http.request { url = "https://pay.test/a", json = { n = 1 }, headers = { Key = "k" },
    timeout_ms = 2000, bytes_max = 100 }
  return 200, response and { response.status, response.headers.x, response:json() } or { err.code, err.message }
end
routes["GET /node"] = function()
  return 200, { id = cluster.status().id, time = os.time(), year = os.date "!%Y", random = math.random(1 << 40),
    members = cluster.members() ~= nil, events = events, token = require "moonclave.crypto".token() }
end
routes["GET /admin"] = function() return 200, cluster.admin "snapshot" end
routes["GET /luv"] = function() return 200, require "luv".hrtime() end
routes["GET /total"] = function() return 200, cluster.live "total" end
routes["GET /count"] = function()
  return 200, function(send)
    send("a\nb", { event = "first" })
    sleep(60000)
    send { n = 2 }
  end
end
return { routes = routes,
  on_event = function(event) events[event.type] = true end }]]

local TASKS = [[
local cluster = require "moonclave.cluster"
return { tasks = {
  tick = function(task)
    while true do
      sleep(600 * 1000)
      cluster.command("tick", cluster.status().id)
    end
  end,
  bad = function() error "oops" end,
} }]]

local SIGN_IN = [[
local crypto, jwt = require "moonclave.crypto", require "moonclave.jwt"
local own = { secret = moonclave.secret "KEY", cookie = "who", lifetime_s = 100 }
local hash = crypto.hash_password "right"
return { secrets = { "KEY" }, access = { ["GET /*"] = "public", ["POST /*"] = "public" },
  authenticate = jwt.verifier(own), routes = {
  ["POST /sign-in"] = function(r)
    if not crypto.verify_password(r.body, hash) then return 401 end
    local token = jwt.sign({ sub = "ann" }, own)
    return 200, token, { ["set-cookie"] = moonclave.cookie("who", token) }
  end,
  ["GET /who"] = function(r) return 200, { r.user and r.user.id or (require "guest"), own.secret } end,
} }]]

local ME = 'fsm.declare.me = { access = "user" }'

-- Returns the files of an app whose fsm.lua has these further declarations.
local function declaring(code) return { ["fsm.lua"] = (FSM:gsub("return fsm$", code .. " %0")) } end

describe("api.lua in the test kit", function()
  local folder, apps = nil, 0
  setup(function() folder = shell.folder() end)
  teardown(function() folder.remove() end)

  local function start(api, options, files)
    apps, options = apps + 1, options or {}
    options.app = folder.path .. "/" .. apps
    shell.write_files(options.app, { ["fsm.lua"] = FSM, ["api.lua"] = api or nil })
    shell.write_files(options.app, files or {})
    return sim.cluster(options)
  end

  local function answer(c, request)
    local response = assert(c:request(request))
    return { response.status, response:json() }
  end

  local function rejection(c, request)
    local response = assert(c:request(request))
    return response.status .. " " .. response:json().error.code
  end

  describe("a long poll", function()
    local POLL = [[
      local cluster = require "moonclave.cluster"
      return { routes = { ["POST /poll"] = function(request)
        local count = 0
        for _ in cluster.live("total", {}, request:json()) do
          count = count + 1
          if count < tonumber(request.query.results) then
            sleep(1000)
            cluster.command("add", { by = 1 })
          end
        end
        return 200, count
      end } }]]

    it("ends after total_timeout_ms, however many results it had", function()
      local c <close> = start(POLL)
      local function poll(results, ms)
        return answer(
          c,
          { path = "/poll?results=" .. results, json = { total_timeout_ms = ms } }
        )
      end
      assert.same({ 200, 1 }, poll(1, 0.001))
      assert.same({ 200, 3 }, poll(100, 2800))
      local began = c:now()
      assert.same({ 200, 3 }, poll(3, 8000))
      assert.near(8, c:now() - began, 0.2)
    end)

    it("ends at a deploy only if it is interruptible", function()
      local c <close> = start(POLL)
      local function poll(interruptible)
        return c:start_request {
          path = "/poll?results=1",
          json = { interruptible = interruptible },
        }
      end
      local ending, staying = poll(true), poll(false)
      c:run(1)
      assert.is_false(ending.done)
      local app = folder.path .. "/" .. apps
      shell.write_files(app, { ["api.lua"] = POLL .. " -- changed" })
      assert(c:deploy(app))
      c:run(1)
      assert.same({ 1, false }, { ending.response:json(), staying.done })
    end)
  end)

  it("treats api.token_header like Authorization", function()
    local api = [[
      local cluster = require "moonclave.cluster"
      return { token_header = "x-token", cors = { origins = { "*" } },
        authenticate = function(r) return r.headers["x-token"] and { id = "ann" } end,
        access = { ["POST /*"] = "public" },
        routes = { ["POST /who"] = function(r)
          cluster.command("add", { by = math.random(1 << 30) }, { may_differ = { "by" } })
          return 200, r.caller.name, { ["cache-control"] = r.query.cache }
        end } }]]
    local c <close> = start(api, { secret = true })
    local token = c:token("write", "shop")
    local function post(value, headers, cache)
      headers = headers or {}
      headers["x-token"] = value
      return c:request {
        method = "POST",
        path = "/who",
        headers = headers,
        query = { cache = cache },
      }
    end
    assert.equal("shop", post(token, { authorization = "Basic YTpi" }).body)
    assert.equal("b", post(token, { authorization = "Bearer " .. c:token("write", "b") }).body)
    -- api.authenticate sees only the values that are not the cluster's.
    assert.equal("ann", post("other").body)
    assert.equal(401, post((token:gsub("shop", "shoq"))).status)
    assert.equal(401, post("Bearer " .. token).status)
    for _, renewed in ipairs { token, c:token("operate", "shop") } do
      assert.equal("shop", post(renewed, { ["idempotency-key"] = "k" }).body)
    end
    local function caching(own) return post(token, {}, own).headers["cache-control"] end
    assert.equal("private", caching())
    assert.equal("max-age=9, private", caching "max-age=9")
    assert.equal("max-age=9, public", caching "max-age=9, public")
    local headers = { origin = "https://a.example", ["access-control-request-method"] = "POST" }
    local preflight = c:request { method = "OPTIONS", path = "/who", headers = headers }
    assert.matches("x%-token", preflight.headers["access-control-allow-headers"])
  end)

  it("names the cure when a handler uses a part of the request that is absent", function()
    local api = [[
      return { route_middleware = %s, routes = {
        ["POST /data"] = function(request) return 200, request.data.count end,
        ["POST /parts"] = function(request) return 200, #request.parts end,
        ["POST /user"] = function(request) return 200, request.user.id end,
        ["POST /field"] = function(request) return 200, request.json.count end,
        ["POST /dot"] = function(request) return 200, request.json().count end,
        ["POST /other"] = function(request) return 200, request.other.count end,
        ["POST /nil"] = function(request) return 200, { request.data == nil } end } }]]
    for _, middleware in ipairs { "nil", "{ function(request, next) return next(request) end }" } do
      local c <close> = start(api:format(middleware))
      for path, cure in pairs {
        ["/data"] = "declares `body`: declare it, or call request:json()",
        ["/parts"] = "declares `multipart`",
        ["/user"] = "unless api.authenticate has returned a user",
        ["/field"] = "write request:json().NAME",
        ["/dot"] = "write request:json(), with a colon",
        ["/other"] = "(field 'other') | stack traceback",
      } do
        assert.equal(500, c:request({ path = path, json = { count = 1 } }).status)
        assert.matches(cure, c:log()[#c:log()], 1, true)
      end
      assert.same({ true }, c:request({ path = "/nil", json = { count = 1 } }):json())
    end
  end)

  it("tells a client what to send instead of a body of just null", function()
    local c <close> = start [[
      return { routes = { ["POST /"] = function(request) return 200, request:json() end } }]]
    local response = c:request { method = "POST", path = "/", body = "null" }
    assert.equal(400, response.status)
    assert.matches("null. Send another value, such as {}", response.body, 1, true)
  end)

  it('rejects the form of a site that only the origin "*" allows', function()
    local api = [[
      return { cors = { origins = { "*", "https://own.example" } }, authenticate = function() end,
        routes = { ["POST /login"] = { access = "public", handler = function() return 204 end } } }]]
    local c <close> = start(api, { secret = true })
    local function status(headers)
      headers.origin = headers.origin or "https://other.example"
      return c:request({ method = "POST", path = "/login", headers = headers }).status
    end
    for _, type in ipairs {
      "application/x-www-form-urlencoded",
      "multipart/form-data; boundary=B",
      "TEXT/plain",
    } do
      assert.equal(403, status { ["content-type"] = type })
      assert.equal(204, status { ["content-type"] = type, origin = "https://own.example" })
    end
    assert.equal(403, status {})
    assert.equal(403, status { authorization = "Basic YTpi" })
    -- A load balancer may add a key to a form's request.
    assert.equal(403, status { ["idempotency-key"] = ("k"):rep(36) })
    assert.equal(204, status { authorization = "Bearer a" })
    assert.equal(204, status { ["content-type"] = "application/json" })
  end)

  it("serves users and other origins on a route that replaces a built-in path", function()
    local api = [[
      return { cors = { origins = { "*" } },
        authenticate = function() return { id = "ann" } end,
        routes = { ["GET /v1/members"] =
          { access = "user", handler = function(r) return 200, r.user.id end } } }]]
    local c <close> = start(api, { secret = true })
    local headers = { origin = "https://a.example" }
    local response = c:request { path = "/v1/members", headers = headers }
    assert.equal("ann", response.body)
    assert.equal(headers.origin, response.headers["access-control-allow-origin"])
    assert.equal(401, c:request({ path = "/v1/config" }).status)
    headers["access-control-request-method"] = "GET"
    response = c:request { method = "OPTIONS", path = "/v1/members", headers = headers }
    assert.equal(204, response.status)
  end)

  it("accepts an empty body only if request:json has a default", function()
    local c <close> = start [[return { routes = {
      ["POST /json"] = function(r) return 200, { (assert(r:json(r.query.default))) } end } }]]
    assert.same({ 200, { "a" } }, answer(c, { path = "/json?default=a", body = "" }))
    assert.same({ 200, { 1 } }, answer(c, { path = "/json?default=a", body = "1" }))
    assert.equal("400 bad_request", rejection(c, { path = "/json?default=a", body = "{" }))
    assert.equal("400 bad_request", rejection(c, { path = "/json", body = "" }))
  end)

  it("computes the same signature as sim.crypto does in the test", function()
    local crypto = sim.crypto
    local c <close> = start [[
      local crypto = require "moonclave.crypto"
      return { routes = { ["POST /sign"] = function(request)
        return 200, crypto.hex(crypto.hmac(request.body, "event"))
      end } }]]
    for _, key in ipairs { "short", ("long"):rep(20) } do
      assert.equal(
        crypto.hex(crypto.hmac(key, "event")),
        c:request { path = "/sign", body = key }.body
      )
    end
  end)

  it("routes and decodes a request as a node does", function()
    local c <close> = start(API)
    assert.same(
      {
        200,
        {
          rest = "a b/c",
          query = { k = "1", q = "é&" },
          body = { 1 << 62 },
          x = "5",
          address = "127.0.0.1",
        },
      },
      answer(c, {
        method = "PUT",
        path = "/echo/a%20b/c?k=1",
        query = { q = "é&" },
        json = { 1 << 62 },
        headers = { X = 5 },
      })
    )
    assert.same({ 200, 3 }, answer(c, { method = "POST", path = "/add/3" }))
    assert.equal("400 bad_request", rejection(c, { method = "POST", path = "/add/three" }))
    assert.equal("405 bad_request", rejection(c, { path = "/add/3" }))
    assert.equal("404 not_found", rejection(c, { path = "/nothing" }))
    assert.equal("500 internal", rejection(c, { path = "/broken" }))
    assert.matches("^n%d error: .*GET /broken failed: api.lua:13: ", c:log()[1])
    local large = ("x"):rep(900000)
    assert.is_true(
      c:request { method = "PUT", path = "/size", body = large }.body == large .. large
    )
    assert.equal(413, c:request { method = "PUT", path = "/size", body = large:rep(40) }.status)
  end)

  it("serves commands and queries under /v1/, also without an api.lua", function()
    local c <close> = start(nil)
    for total, node in ipairs { "n1", "n2", "n3" } do
      assert.same(
        { 200, total },
        answer(c, { path = "/v1/command/add", json = { by = 1 }, node = node })
      )
    end
    assert.same({ 200, 3 }, answer(c, { path = "/v1/query/total" }))
    assert.matches(
      "'by' is missing",
      c:request { method = "POST", path = "/v1/command/add" }.body
    )
    assert.is_table(c:request { path = "/v1/openapi.json" }:json().paths["/v1/command/add"])
  end)

  it(
    "rejects a request without a key for the commands and routes of api.require_key",
    function()
      local function with(value)
        return (API:gsub("return { routes", "return { require_key=" .. value .. ", routes"))
      end
      local function statuses(c, headers)
        local list = {
          "POST /v1/command/add",
          "POST /v1/command/reset",
          "POST /add/1",
          "PUT /size",
          "GET /node",
        }
        for i, line in ipairs(list) do
          local method, path = line:match "(%u+) (.*)"
          list[i] = c:request {
            method = method,
            path = path,
            json = i == 1 and { by = 1 } or nil,
            headers = headers and { ["idempotency-key"] = line },
          }.status
        end
        return list
      end
      local some <close>, keyed =
        start(with '{ "add", "POST /add/:by" }'), { 200, 200, 200, 200, 200 }
      assert.same({ 400, 200, 400, 200, 200 }, statuses(some))
      assert.same({ 200, 0 }, answer(some, { path = "/v1/query/total" }))
      assert.same(keyed, statuses(some, true))
      assert.same(
        { 200, 1 },
        answer(some, {
          path = "/v1/command/add",
          json = { by = 0 },
          headers = {
            ["moonclave-session"] = some
              :request { method = "POST", path = "/v1/sessions" }
              :json().session,
            ["moonclave-sequence"] = 1,
          },
        })
      )
      local paths = some:request { path = "/v1/openapi.json" }:json().paths
      assert.is_true(paths["/v1/command/add"].post.parameters[1].required)
      assert.is_true(paths["/add/{by}"].post.parameters[2].required)
      local all <close> = start(with "true")
      assert.same({ 400, 400, 400, 400, 200 }, statuses(all))
      assert.same(keyed, statuses(all, true))
      assert.matches( -- The client libraries recognise the rejection by these words.
        "needs the header Idempotency%-Key",
        all:request { method = "POST", path = "/v1/command/reset" }:json().error.message
      )
      assert.error_matches(
        function() start(with '{ "POST /add" }') end,
        "require_key names `POST /add`, but"
      )
      assert.error_matches(
        function() start(with "{ add = true }") end,
        "require_key is true, or a list"
      )
    end
  )

  it("passes the nulls of a patch from a route to a command, and describes them", function()
    local app <close> = shell.folder()
    shell.write_files(app.path, {
      ["changes.lua"] = [[return require "moonclave.types".patch {
        bio = "string?", size = { type = "string?", one_of = { "s" } } }]],
      ["fsm.lua"] = [[return { declare = { set = { arguments = require "changes" } },
        commands = { set = function(_, args) return args end } }]],
      ["api.lua"] = [[local cluster, changes = require "moonclave.cluster", require "changes"
        return { routes = { ["POST /me"] = { body = changes, result = changes,
          handler = function(request) return 200, cluster.command("set", request.data) end } } }]],
    })
    local c <close> = sim.cluster { app = app.path, nodes = 1 }
    local cleared = { size = sim.null }
    assert.same(cleared, c:request({ path = "/me", json = cleared }):json())
    local schemas = c:request { path = "/v1/openapi.json" }:json().components.schemas
    for _, name in ipairs { "SetCommandArgs", "PostMeRouteBody" } do
      local size = schemas[name].properties.size
      assert.same({ true, { "s", sim.null } }, { size.nullable, size.enum })
    end
  end)

  it("describes declared results in OpenAPI, without their bounds", function()
    local app <close> = shell.folder()
    shell.write_files(app.path, {
      ["fsm.lua"] = [[local function run() end
        local count = { type = "integer", min = 1 }
        return { commands = { add = run, reset = run }, queries = { total = run }, declare = {
          total = { result = count },
          add = { result =
            { type = "record?", fields = { all = { type = "list", items = count } } } },
        } }]],
    })
    local c <close> = sim.cluster { app = app.path, nodes = 1 }
    local description = c:request { path = "/v1/openapi.json" }:json()
    local function schema(path)
      return description.paths[path].post.responses["200"].content["application/json"].schema
    end
    local count = { type = "integer", format = "int64" }
    local properties = { all = { type = "array", items = count } }
    assert.same(count, schema "/v1/query/total")
    assert.same(
      { type = "object", properties = properties, required = { "all" } },
      description.components.schemas.AddCommandResult
    )
    assert.same(
      { { ["$ref"] = "#/components/schemas/AddCommandResult" }, { enum = { sim.null } } },
      schema("/v1/command/add").anyOf
    )
    assert.same({}, schema "/v1/command/reset")
  end)

  it("sends a comment every 15 seconds on an idle live query", function()
    local c <close> = start(nil)
    local stream = c:request { path = "/v1/query/total?live" }
    assert.equal(0, stream:next_event():json())
    assert.is_nil(stream:next_event(46))
    assert.equal(3, select(2, stream.body:gsub("\n:\n", "")))
  end)

  it(
    "applies each command of a request once when its idempotency key is repeated after a crash",
    function()
      local c <close> = start(API)
      local twice =
        { method = "POST", path = "/twice", headers = { ["idempotency-key"] = "k" } }
      local first, leader = c:start_request(twice), c:leader()
      c:run(0.9)
      assert.equal(1, c:query "total")
      c:crash(leader)
      assert.is_true(select(2, c:wait(first)).outcome_unknown)
      assert.equal("unavailable", select(2, c:request { path = "/node", node = leader }).code)
      c:settle()
      local response = assert(c:request(twice))
      assert.same(
        { 201, { total = 11 }, { a = "1", b = "2" } },
        { response.status, response:json(), response.cookies }
      )
      c:restart(leader)
      c:settle()
      twice.node = leader
      assert.same({ 201, { total = 11 } }, answer(c, twice))
      assert.matches(
        "idempotency_conflict",
        rejection(c, { method = "POST", path = "/add/1", headers = twice.headers })
      )
    end
  )

  it("records the commands that handlers send in the cluster's history", function()
    local model = {
      init = function() return 0 end,
      step = function(total, op)
        total = total + (op.arguments.by or 0)
        return op.result == total, total
      end,
    }
    local c <close> = start(API, { model = model })
    c:command("add", { by = 5 })
    c:request { method = "POST", path = "/twice" }
    assert.equal(16, c:query "total")
    assert.linearizable(c:history())
  end)

  it("applies the roles of tokens and the declared access", function()
    local rules =
      'fsm.declare.reset, fsm.declare.tick = { access = "operate" }, { access = "internal" }'
    local c <close> = start(API, { secret = true }, declaring(rules))
    local function status(path, role)
      return c:request { path = path, body = "", token = role and c:token(role) }.status
    end
    assert.same(
      { 401, 403, 200 },
      { status "/add/1", status("/add/1", "read"), status("/add/1", "write") }
    )
    assert.same(
      { 403, 200 },
      { status("/v1/command/reset", "write"), status("/v1/command/reset", "operate") }
    )
    assert.equal(403, status("/v1/command/tick", "admin"))
  end)

  it(
    "runs an app with sign-in, secrets, files and rocks, whose tokens expire in virtual time",
    function()
      local key = ("k"):rep(32)
      local c <close> = start(SIGN_IN, { nodes = 1, secret = true, secrets = { KEY = key } }, {
        ["fsm.lua"] = declaring(ME)["fsm.lua"],
        ["public/index.html"] = "<p>hello",
        ["lua_modules/share/lua/5.4/guest.lua"] = "return 'nobody'",
      })
      assert.equal("<p>hello", c:request { path = "/" }.body)
      assert.same({ 200, { "nobody", key } }, answer(c, { path = "/who" }))
      local signed = assert(c:request { path = "/sign-in", body = "right" })
      local me = { path = "/v1/query/me", token = signed.body }
      assert.same({ 200, "ann" }, answer(c, me))
      assert.equal(
        "ann",
        c:request { path = "/who", headers = { cookie = "who=" .. signed.cookies.who } }
          :json()[1]
      )
      assert.equal(
        "403 forbidden",
        rejection(c, { path = "/v1/query/total", token = signed.body })
      )
      assert.equal("401 unauthorized", rejection(c, { path = "/v1/query/me" }))
      c:run(120)
      assert.equal("401 unauthorized", rejection(c, me))
    end
  )

  it("leaves credentials that are not a JSON Web Token to a public route", function()
    local api = [[return {
      authenticate = require "moonclave.jwt".verifier { secret = ("k"):rep(32) },
      access = { ["GET /*"] = "public" },
      routes = { ["GET /hook"] = function(r) return 200, { r.caller.role, r.headers.authorization } end } }]]
    local c <close> = start(api, { nodes = 1, secret = true }, declaring(ME))
    for _, credentials in ipairs { "Bearer key-of-a-webhook", "Basic YTpi" } do
      local headers = { authorization = credentials }
      assert.same(
        { 200, { "anonymous", credentials } },
        answer(c, { path = "/hook", headers = headers })
      )
      assert.equal(
        "401 unauthorized",
        rejection(c, { path = "/v1/query/me", headers = headers })
      )
    end
    assert.equal("401 unauthorized", rejection(c, { path = "/hook", token = "e30.e30.e30" }))
  end)

  it("answers 400 if a handler passes an invalid JSON body straight to the cluster", function()
    local api = [[local cluster = require "moonclave.cluster"
      return { routes = { ["POST /:verb"] = function(r) return cluster[r.params.verb]("reset", r:json()) end } }]]
    local c <close> = start(api, { nodes = 1 })
    for _, path in ipairs { "/command", "/query" } do
      assert.equal("400 bad_request", rejection(c, { path = path, body = "{" }))
    end
  end)

  it(
    "runs tasks on the leader, on virtual time, and those of a new version after a deploy",
    function()
      local c <close> = start(TASKS)
      local old = c:leader()
      c:run(1250)
      assert.same({ old, old }, c:state(old).ticks)
      assert.matches("task bad failed.*oops", c:log()[1])
      assert.is_true(c:status(old).tasks[1].failures > 40)
      c:isolate(old)
      c:run(10)
      c:heal()
      c:run(650)
      assert.not_equal(old, c:leader())
      assert.same({ old, old, c:leader() }, c:state(c:leader()).ticks)
      assert.same({}, c:status(old).tasks)
      assert(
        c:deploy { ["fsm.lua"] = FSM, ["api.lua"] = TASKS:gsub("cluster.status%(%).id", '"new"') }
      )
      c:run(650)
      assert.same({ "new" }, { table.unpack(c:state(c:leader()).ticks, 4) })
    end
  )

  it(
    "gives a handler the node's reports and events, the virtual clock, "
      .. "and random numbers from the seed",
    function()
      local function seen(seed)
        local c <close> = start(API, { seed = seed })
        local before = c:request { path = "/node", node = "n2" }:json()
        c:run(100)
        assert.near(100, c:request { path = "/node", node = "n2" }:json().time - before.time, 1)
        return before
      end
      local first = seen(1)
      assert.same(
        { "n2", "2023", true, true },
        { first.id, first.year, first.members, first.events.ready }
      )
      assert.same(first, seen(1))
      local second = seen(2)
      assert.not_equal(first.random, second.random)
      assert.not_equal(first.token, second.token)
    end
  )

  it(
    "#extra fails a call with public_only if the spec says that its host is private",
    function()
      local api = [[return { routes = { ["GET /:limited"] = function(request)
      local _, err = require("moonclave.http").request {
        url = "http://a.test", public_only = request.params.limited == "yes" }
      return 200, err and err.code or "sent"
    end } }]]
      local c <close> = start(api, { http = function() return { is_private = true } end })
      assert.equal("http_not_public", c:request { path = "/yes" }.body)
      assert.equal("sent", c:request { path = "/no" }.body)
    end
  )

  it("lets the spec answer the calls of moonclave.http", function()
    local given, call
    local c <close> = start(API, {
      http = function(one)
        call = one
        return given
      end,
    })
    local function outcome(with)
      given = with
      return c:request { path = "/call" }:json()
    end
    assert.same(
      { 402, "y", { ok = false } },
      outcome { status = 402, headers = { X = "y" }, json = { ok = false } }
    )
    assert.same(
      { "POST", "https://pay.test/a", { n = 1 } },
      { call.method, call.url, call:json() }
    )
    assert.same(
      { key = "k", ["content-type"] = "application/json", ["user-agent"] = "moonclave" },
      call.headers
    )
    assert.same({ "http_failed", "refused" }, outcome { error = "refused" })
    assert.equal("http_too_large", outcome { body = ("x"):rep(101) }[1])
    local began = c:now()
    assert.equal("http_timeout", outcome { seconds = 60 }[1])
    assert.near(2, c:now() - began, 0.01)
    assert.error_matches(
      function() outcome(nil) end,
      "calls POST https://pay.test/a, and the spec gives no answer"
    )
    assert.error_matches(function() outcome { stauts = 1 } end, "did you mean status")
    assert.equal(200, outcome { json = 1, headers = { x = "" } }[1])
  end)

  it("delivers the events of live queries and of streams that a handler writes", function()
    local c <close> = start(API)
    for total, path in ipairs { "/total", "/v1/query/total?live" } do
      local stream = assert(c:request { path = path })
      assert.equal(total - 1, stream:next_event():json())
      assert.same({ nil, "timeout" }, { stream:next_event(0.1) })
      c:command("add", { by = 1 })
      assert.equal(total, stream:next_event():json())
    end
    local stream = assert(c:request { path = "/count" })
    assert.same({ event = "first", data = "a\nb" }, stream:next_event())
    c:run(60)
    assert.same({ n = 2 }, stream:next_event():json())
    assert.same({ nil, "ended" }, { stream:next_event() })
  end)

  it("raises a clear error for an operator's route and for a malformed request", function()
    local c <close> = start(API)
    for text, request in pairs {
      ["GET /metrics: the test kit does not serve the routes for operators"] = {
        path = "/metrics",
      },
      ["POST /v1/admin/snapshot: the test kit does not serve"] = {
        path = "/v1/admin/snapshot",
        body = "",
      },
      ['cluster.admin "snapshot", which the test kit does not do'] = { path = "/admin" },
      ["a request has no option heders: did you mean headers"] = { path = "/", heders = {} },
      ["a request needs a path"] = { path = "a b" },
      ["a request: body must be a string"] = { path = "/", body = {} },
      ["there is no node n9"] = { path = "/", node = "n9" },
    } do
      assert.error_matches(function() c:request(request) end, text)
    end
    assert.equal(500, c:request { path = "/luv" }.status)
    assert.matches("the test kit cannot run luv", c:log()[1])
    assert.error_matches(function() c:token "read" end, "secret = true")
    assert.error_matches(
      function() start "return { routes = 1 }" end,
      "api.routes must be a table"
    )
    local without <close> = start("error 'not loaded'", { api = false })
    assert.equal(1, without:command("add", { by = 1 }))
    assert.error_matches(
      function() without:request { path = "/" } end,
      "leave out `api = false`"
    )
  end)
end)

describe("the logged traceback of a task or of api.authenticate", function()
  it("ends with the app's own frames", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", "return { commands = { run = log } }")
    shell.write(
      folder.path .. "/api.lua",
      [[
      local function fail() error "a bug" end
      return { tasks = { bad = fail }, authenticate = fail,
        routes = { ["GET /a"] = { access = "user", handler = fail } } }]]
    )
    local cluster <close> = sim.cluster { app = folder.path, nodes = 1, secret = true }
    cluster:request { path = "/a", token = "ann" }
    cluster:run(1)

    local log = table.concat(cluster:log(), "\n")
    assert.matches("task bad failed[^\n]*| api.lua:1:", log)
    assert.matches("api.authenticate failed[^\n]*| api.lua:1:", log)
    assert.not_matches("moonclave/worker/", log)
  end)
end)
