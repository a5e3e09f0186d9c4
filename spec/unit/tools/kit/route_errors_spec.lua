-- The form of errors on an app's routes (guide/routes.md).
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[return { commands = { crash = function() error "a secret" end } }]]

local API = [[
local cluster = require "moonclave.cluster"
local api, calls = { routes = {} }, 0
function api.authenticate(request) return request.headers.authorization and { id = "ann" } end
local function route(name, handler, limits)
  api.routes["POST /" .. name] = { access = "public", handler = handler, limits = limits }
end
route("calls", function() return 200, calls end)
route("limited", function() return 200 end, { body_bytes = 1, rate_per_node = 0.01 })
route("raises", function(request) error(request:json()) end)
route("fetches", function() assert(require("moonclave.http").request { url = "http://db" }) end)
route("returns", function() return 409, { error = { code = "mine" } } end)
route("command", function() return 200, cluster.command "crash" end)
route("large", function() return 200, cluster.command("crash", ("x"):rep(9e6)) end)
route("stream", function() return 200, function() error { code = "late" } end end)
api.routes["POST /closed"] = function() return 200, "a secret" end
api.routes["POST /typed"] = { access = "public", body = { n = "integer" }, handler = print }
api.routes["GET /gone"] = { access = "public", handler = function() error { code = "gone" } end }
api.format_error = %s
return api]]

local FORMAT = [[function(err)
  calls = calls + 1
  assert(err.code ~= "breaks")
  return err.status, { problem = err }, { ["x-code"] = err.code }
end]]

local MIDDLEWARE = [[;
api.route_middleware = { function(request, next)
  local ok, status, body, headers = pcall(next, request)
  if ok then return status, body, headers end
  status.seen = true
  error(status)
end }]]

describe("the message of a route's failure", function()
  local READS = [[
local fsm = require "moonclave.fsm" {}
function fsm.commands.write(state) state.n = (state.n or 0) + 1 end
function fsm.commands.crash() error "a bug" end
function fsm.queries.crash() error "a bug" end
function fsm.queries.read() end
return fsm]]
  local STEPS = [[
local cluster, steps = require "moonclave.cluster", {}
function steps.read() cluster.query("read", {}, { timeout_ms = 50 }) end
function steps.write() cluster.command("write", {}, { timeout_ms = 50 }) end
function steps.count() cluster.command("write", {}, { key = false, timeout_ms = 50 }) end
function steps.query_bug() cluster.query "crash" end
function steps.command_bug() cluster.command "crash" end
function steps.handler_bug() error "a bug" end
return { format_error = %s, routes = { ["POST /:first/:last"] = { access = "public",
  handler = function(request) steps[request.params.first]() steps[request.params.last]() end } } }]]

  for _, format in ipairs { "function(err) return err.status, err.message end", "nil" } do
    local form = format == "nil" and "without" or "with"
    it(("warns of an effect only after a command, %s format_error"):format(form), function()
      local folder = shell.folder()
      finally(folder.remove)
      shell.write_files(
        folder.path,
        { ["fsm.lua"] = READS, ["api.lua"] = STEPS:format(format) }
      )
      local c <close> = sim.cluster { app = folder.path, nodes = 1, secret = true }
      c:command "write" -- The election is over.
      for _, last in ipairs { "query_bug", "command_bug", "handler_bug" } do
        for _, first in ipairs { "read", "write", "count" } do
          local path = ("/%s/%s"):format(first, last)
          local response = assert(c:request { method = "POST", path = path })
          assert.equal(500, response.status)
          if first == "read" then
            assert.not_matches("taken effect", response.body)
          elseif form == "with" or last ~= "handler_bug" then
            assert.matches("taken effect", response.body)
            assert.not_matches("changed nothing", response.body)
          end
        end
      end
    end)

    it(
      ("warns of an effect after a timeout only if it is a command's, %s format_error"):format(
        form
      ),
      function()
        local folder = shell.folder()
        finally(folder.remove)
        shell.write_files(
          folder.path,
          { ["fsm.lua"] = READS, ["api.lua"] = STEPS:format(format) }
        )
        for step, warns in pairs { read = false, write = true, count = true } do
          local c <close> = sim.cluster { app = folder.path, nodes = 2, secret = true }
          c:command "write"
          local leader = c:leader()
          c:crash(leader == "n1" and "n2" or "n1")
          local response =
            assert(c:request { method = "POST", path = "/" .. step .. "/read", node = leader })
          assert.same(
            { 504, warns },
            { response.status, response.body:find "taken effect" ~= nil },
            step
          )
        end
      end
    )
  end
end)

describe("an error on a route", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function start(format, http)
    shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = API:format(format) })
    return sim.cluster { app = folder.path, nodes = 1, secret = true, http = http }
  end

  local function post(c, path, body, caller)
    local headers = { authorization = caller }
    return assert(c:request { method = "POST", path = path, headers = headers, body = body })
  end

  local function is_formatted(status, code, response)
    assert.same({ status, code }, { response.status, response.headers["x-code"] })
    assert.equal(status, response:json().problem.status)
    assert.not_matches("_max", response.body)
    assert.not_matches("secret", response.body)
    return response
  end

  it("is formatted in advance if the node rejects the request", function()
    local c <close> = start(FORMAT)
    local calls = post(c, "/calls").body
    is_formatted(400, "bad_request", post(c, "/calls?a=%zz"))
    is_formatted(401, "unauthorized", post(c, "/closed"))
    is_formatted(403, "forbidden", post(c, "/closed", nil, "ann"))
    is_formatted(404, "not_found", post(c, "/missing"))
    assert.equal(
      "POST",
      is_formatted(405, "bad_request", c:request { path = "/calls" }).headers.allow
    )
    is_formatted(413, "too_large", post(c, "/calls", ("x"):rep(70000)))
    is_formatted(413, "too_large", post(c, "/limited", "xx"))
    assert.truthy(is_formatted(429, "overloaded", post(c, "/limited")).headers["retry-after"])
    assert.equal(calls, post(c, "/calls").body)
  end)

  it("is formatted if a handler raises it or crashes", function()
    local c <close> = start(FORMAT)
    is_formatted(400, "bad_request", c:request { path = "/typed", json = { n = "a" } })
    local raised = post(c, "/raises", '{"code":"busy","status":503,"message":"mine","more":1}')
    assert.same(
      { code = "busy", status = 503, message = "mine", more = 1 },
      raised:json().problem
    )
    assert.truthy(
      is_formatted(500, "internal", post(c, "/raises", '"a secret"')):json().problem.id
    )
    for _, caller in ipairs { "ann", "Bearer " .. c:token("admin", "bob") } do
      local failed = is_formatted(500, "internal", post(c, "/command", nil, caller))
      assert.truthy(failed.headers["moonclave-error-id"])
      is_formatted(400, "bad_request", post(c, "/calls?a=%zz", nil, caller))
      is_formatted(413, "too_large", post(c, "/large", nil, caller))
    end
  end)

  it("is not formatted if it is returned, ends a stream, or breaks api.format_error", function()
    local c <close> = start(FORMAT)
    assert.equal("mine", post(c, "/returns"):json().error.code)
    assert.matches("event: failed.*late", post(c, "/stream").body)
    assert.equal("internal", post(c, "/raises", '{"code":"breaks"}'):json().error.code)
    assert.equal("unauthorized", post(c, "/v1/command/crash"):json().error.code)
  end)

  it("passes through middleware before it is formatted, unless the node rejects it", function()
    local c <close> = start(FORMAT .. MIDDLEWARE)
    local function seen(...) return is_formatted(...):json().problem.seen end
    assert.is_true(seen(400, "bad_request", c:request { path = "/typed", json = { n = "a" } }))
    assert.is_true(seen(500, "internal", post(c, "/raises", '"a secret"')))
    assert.is_true(seen(413, "too_large", post(c, "/large")))
    assert.is_nil(seen(413, "too_large", post(c, "/limited", "xx")))
    assert.is_nil(seen(429, "overloaded", post(c, "/limited")))
    is_formatted(500, "internal", post(c, "/command"))
    assert.matches("event: failed.*late", post(c, "/stream").body)
  end)

  it("has no body in a response to HEAD, even if it is formatted as a stream", function()
    local c <close> = start [[function(err)
      return err.status, err.code == "gone" and function(send) send "a" end or nil
    end]]
    local response = assert(c:request { method = "HEAD", path = "/gone" })
    assert.same({ 409, "" }, { response.status, response.body })
    assert.is_nil(response.headers["transfer-encoding"])
  end)

  it("grants no access if api.format_error returns 200", function()
    local c <close> = start "function(err) return 200, '<' .. err.code .. '/>' end"
    local response = post(c, "/closed")
    assert.same({ 200, "<unauthorized/>" }, { response.status, response.body })
  end)

  it("keeps its Retry-After, unless api.format_error sets that header", function()
    local c <close> = start "function(err) return err.status, 'no', err.headers end"
    local function retry_after(headers)
      local err = { code = "exhausted", retry_after_ms = 1001, headers = headers }
      return c:request({ path = "/raises", json = err }).headers["retry-after"]
    end
    assert.equal("2", retry_after())
    assert.equal("9", retry_after { ["Retry-After"] = 9 })
  end)

  it("does not tell a visitor which service the handler could not reach", function()
    for _, format in ipairs { "nil", FORMAT } do
      local c <close> = start(format, function() return { error = "db.internal is down" } end)
      local response = post(c, "/fetches")
      assert.equal(502, response.status)
      assert.matches("http_failed", response.body)
      assert.not_matches("db.internal", response.body)
      assert.matches("db.internal", table.concat(c:log()))
    end
  end)

  it("has advice for operators only if the caller has a token", function()
    local c <close> = start "nil"
    assert.matches("_max", post(c, "/large", nil, "Bearer " .. c:token("write", "bob")).body)
    local plain =
      { error = { code = "too_large", message = "the request is too large: send less" } }
    assert.same(plain, post(c, "/large"):json())
    assert.same(plain, post(c, "/calls", ("x"):rep(70000)):json())
  end)

  it("keeps the app from loading if api.format_error cannot format it", function()
    for format, message in pairs {
      ["{}"] = "format_error is not a function",
      ["function(err) return err end"] = "fails for the status 400: it must return a status",
      ["function() return 400, print end"] = "a function is not plain data",
      ["function() return 400, nil, { a = '\\n' } end"] = "the header a cannot be sent",
    } do
      assert.error_matches(function() start(format) end, message)
    end
  end)
end)
