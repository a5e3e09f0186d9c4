-- api.route_middleware, behind the server of a simulated node.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
return { commands = { bug = function() error "secret of a command" end },
  queries = { role = function(_, _, ctx) return ctx.caller.role end } }]]

local API = [[
local cluster = require "moonclave.cluster"
local routes, SHARED = {}, { trail = { "handler" } }
routes["GET /plain"] = function() sleep(1) return 200, "plain", SHARED end
routes["GET /crash"] = function() sleep(1) error "secret of a handler" end
routes["GET /bug"] = function() return 200, cluster.command "bug" end
routes["GET /gone"] = function() error { code = "gone", status = 410, message = "none left" } end
routes["GET /role"] = function() return 200, cluster.query "role" end
routes["GET /live"] = function() return 200, cluster.live "role" end
routes["GET /events"] = function() return 200, function(send) send "hi" end end
routes["GET /a@b/*rest"] = function(request) return 200, { request.route, request.path } end
routes["GET /closed"] = { access = "admin", handler = function() return 200 end }
routes["GET /keyed"] = function() return 200 end

local function outer(request, next)
  if request.query.skip then return 202, "skipped" end
  if request.query.forge then request.caller.role = "admin" end
  if not request.query.catch then return next(request) end
  return 200, { caught = select(2, pcall(next, request)) }
end
local function mark(name)
  return function(request, next)
    if request.query.crash then error "secret of middleware" end
    local status, body, headers = next(request)
    headers.trail = headers.trail or {}
    table.insert(headers.trail, name)
    return status, body, headers
  end
end
return { routes = routes, require_key = { "GET /keyed" },
  route_middleware = { outer, mark "second", mark "third" } }]]

describe("route middleware", function()
  local folder, cluster

  local function start(api)
    shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = api })
    return sim.cluster { app = folder.path, secret = true }
  end

  lazy_setup(function()
    folder = shell.folder()
    cluster = start(API)
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster:close()
  end)

  -- Returns the response, and the lines that were logged meanwhile.
  local function get(path, role)
    local before = #cluster:log()
    local response =
      assert(cluster:request { path = path, token = cluster:token(role or "write", "t") })
    return response, { table.unpack(cluster:log(), before + 1) }
  end

  it("runs in order, and changes the headers of only its own response", function()
    get "/plain"
    assert.equal("handler, third, second", get("/plain").headers.trail)
  end)

  it("adds headers to a stream, and to a live query", function()
    local response = get "/events"
    assert.same(
      { "hi", "third, second" },
      { response:next_event().data, response.headers.trail }
    )
    assert.equal("third, second", get("/live").headers.trail)
  end)

  it("can respond without running the handler", function()
    local response, lines = get "/crash?skip"
    assert.same({ 202, {} }, { response.status, lines })
  end)

  it("cannot hide a bug from the log, or show it to the client", function()
    for _, path in ipairs { "/crash?catch", "/bug?catch", "/plain?catch&crash" } do
      local response, lines = get(path)
      assert.equal(1, #lines)
      assert.matches(response:json().caught.id .. ": GET /.*secret of.*%.lua:%d", lines[1])
      assert.not_matches("secret", response.body)
    end
  end)

  it("leaves the responses to uncaught errors as they are", function()
    local response, lines = get "/crash"
    assert.same({ 500, "internal", 1 }, { response.status, response:json().error.code, #lines })
    assert.matches(response:json().error.id, lines[1])
    assert.equal(response.headers["x-request-id"], response:json().error.id)
    response, lines = get "/gone"
    assert.same({ 410, {} }, { response.status, lines })
    assert.equal(500, get("/bug").status)
    assert.matches("secret of a command", get("/bug", "operate").body)
  end)

  it("cannot bypass an access rule or require_key, or change ctx.caller", function()
    assert.equal(403, get("/closed?skip&forge").status)
    assert.equal(400, get("/keyed?skip").status)
    assert.equal("write", get("/role?forge").body)
  end)

  it(
    "sees the route, and a path that escapes do not disguise",
    function()
      assert.same(
        { "GET /a@b/*rest", "/a@b/x//y%2541/@%C3%A9" },
        get("/%61%40b/%78%2F/%79%2541%2f%40%c3%a9"):json()
      )
    end
  )

  it("keeps the app from loading if a function would not run", function()
    for fields, wanted in pairs {
      ["middleware = { print }"] = "not run for /v1/command",
      ["route_middleware = print"] = "a list of functions",
      ["route_middleware = false"] = "a list of functions",
      ["route_middleware = { nil, print }"] = "a list of functions",
      ["route_middleware = { guard = print }"] = "a list of functions",
      ["start = function() api.route_middleware = { print } end"] = "outside start",
    } do
      local api = ("local api api = { %s } return api"):format(fields)
      assert.error_matches(function() local _ <close> = start(api) end, wanted)
    end
  end)
end)
