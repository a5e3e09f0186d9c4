-- Request ids, trace contexts and the access log, on real nodes.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"

local TRACE = ("1a"):rep(16)
local PARENT = "00-" .. TRACE .. "-" .. ("2b"):rep(8) .. "-01"
local APP = {
  ["fsm.lua"] = [[return { commands = {
    note = function() return true end,
    broken = function() error "a bug" end,
  }, declare = { note = { access = "public" } } }]],
  ["api.lua"] = [[
local cluster, http = require "moonclave.cluster", require "moonclave.http"
local routes, released = {}, false
routes["GET /id"] = function(request) return 200, request.id, { date = "its own" } end
routes["GET /own"] = function() return 200, "", { ["X-Request-ID"] = "its own" } end
routes["GET /broken"] = function() error "a bug" end
routes["GET /command"] = function() return 200, cluster.command("broken", {}) end
routes["GET /context"] = function(request)
  return 200, ("%s %s"):format(request.headers.traceparent, request.headers.tracestate)
end
routes["GET /call/:port"] = function(request)
  local url = "http://127.0.0.1:" .. request.params.port .. "/context"
  return 200, assert(http.request { url = url, headers = { TraceParent = request.query.own } }).body
end
routes["POST /notes/:count"] = function(request)
  for i = 1, tonumber(request.params.count) do
    cluster.command("note", { text = request.body .. i })
    while request.query.pause and not released do
      print "paused"
      sleep(50)
    end
  end
  return 201
end
routes["POST /release"] = function() released = true return 200 end
return {
  routes = routes,
  access = { ["GET /*"] = "public", ["POST /*"] = "public" },
  authenticate = function(request)
    assert(not request.headers.broken, "a bug")
    if request.headers.binary then return { id = "ann\255x" } end
    return request.headers.cookie and { id = request.headers.cookie:match "=(.*);" }
  end,
}]],
}
local USER = { headers = { cookie = 'name=a"n\\n; password=private' } }

describe("a request over HTTP", function()
  local c, leader, follower
  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 2, flags = { "--log-json", "--access-log", "--api-workers=1" } }
      c.app = c.folder .. "/app"
      shell.write_files(c.app, APP)
      c:start()
      leader = c:leader()
      follower = c:others(leader)[1]
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  local function get(path, options) return assert(c:http(leader, "GET", path, nil, options)) end
  local function await_log(name, pattern)
    return cluster.eventually(
      pattern,
      function() return c:log(name):match(pattern), c:log(name) end
    )
  end

  cluster.it("gets a new id from its node, whatever the response is", function()
    local seen, forged = {}, { headers = { ["x-request-id"] = ("0"):rep(16) } }
    for _, name in ipairs(c.names) do
      for _, path in ipairs { "/id", "/id", "/missing", "/readyz", "/not valid" } do
        local id = c:http(name, "GET", path, nil, forged).headers["x-request-id"]
        assert.matches("^" .. ("%x"):rep(16) .. "$", id)
        assert.is_nil(seen[id])
        seen[id] = true
      end
    end
    local response = get("/id", USER)
    assert.equal(response.body, response.headers["x-request-id"])
    assert.equal("its own", get("/own").headers["x-request-id"])
  end)

  cluster.it("has the same id in the header, in the body of a 500, and in the log", function()
    for path, options in pairs { ["/broken"] = {}, ["/command"] = USER } do
      local response = get(path, options)
      local id = response.headers["x-request-id"]
      assert.equal(id, json.decode(response.body).error.id)
      await_log(leader, "id " .. id .. ": [^\n]*a bug")
    end
    local id = get("/id", { headers = { broken = "1" } }).headers["x-request-id"]
    await_log(leader, "id " .. id .. ": api.authenticate failed")
  end)

  cluster.it("passes on its trace context only if that is valid", function()
    local function passed(parent, query)
      local path = "/call/" .. c.nodes[leader].http_port .. (query or "")
      return get(path, { headers = { traceparent = parent, tracestate = "a=1" } }).body
    end
    local later = "01" .. PARENT:sub(3) .. "-more"
    assert.equal(PARENT .. " a=1", passed(PARENT))
    assert.equal(later .. " a=1", passed(later))
    assert.equal("nil nil", passed(nil))
    assert.equal("mine nil", passed(PARENT, "?own=mine"))
    for _, parent in ipairs {
      PARENT:upper(),
      PARENT:sub(1, -2),
      PARENT .. "-more",
      "ff" .. PARENT:sub(3),
      (PARENT:gsub("1a", "00")),
      (PARENT:gsub("2b", "00")),
    } do
      assert.equal("nil nil", passed(parent), parent)
    end
  end)

  local function await_line(name, pattern)
    await_log(name, pattern)
    for line in c:log(name):gmatch "[^\n]+" do
      if line:find(pattern) then return json.decode(line) end
    end
  end
  local function about(id, text)
    return ('"access","request_id":"%s"[^\n]*"text":"%s"'):format(id, text)
  end
  local function logged(name, response, text)
    return await_line(name, about(response.headers["x-request-id"], text or "request")).data
  end
  local function entry(index)
    local node = "--addr=" .. c:address(leader)
    return select(
      2,
      cluster.moonclave("inspect", "replay", node, "--from=" .. index, "--to=" .. index)
    )
  end

  cluster.it("is logged with its route and caller, but without its URL or cookies", function()
    local client = c:client(leader)
    local function send(path, options)
      return logged(leader, client:request("GET", path, nil, options))
    end
    local line = send("/id?key=private", USER)
    assert.is_true(line.duration_us > 0)
    line.duration_us = nil
    assert.same({
      method = "GET",
      route = "GET /id",
      address = "127.0.0.1",
      caller = 'a"n\\n',
      role = "user",
      status = 200,
    }, line)
    line = send "/private and not valid"
    assert.same({ 400 }, { line.status, line.caller })
    client:close()
    local admin = { headers = { authorization = "Bearer mct1.admin.dev" } }
    for _, path in ipairs { "/private", "/v1/query/private" } do
      assert.equal(404, logged(leader, get(path, admin)).status)
    end
    assert.not_matches("private", c:log(leader))
  end)

  cluster.it("leads from its id to its log entries, also through a follower", function()
    for _, name in ipairs { leader, follower } do
      local line = logged(name, c:http(name, "POST", "/v1/command/note", '{"text":"direct"}'))
      assert.equal("note", line.name)
      assert.matches("direct", entry(line.indexes[1]))
      for _, headers in ipairs { {}, { ["idempotency-key"] = name, cookie = "name=ann;" } } do
        local response = c:http(name, "POST", "/notes/9", "routed", { headers = headers })
        assert.equal(201, response.status, response.body)
        assert.matches("routed8", entry(logged(name, response).indexes[8]))
        assert.matches("routed9", entry(logged(name, response, "command").indexes[1]))
      end
    end
  end)

  cluster.it("is not logged under a part of its caller's id without a mark", function()
    local function caller(headers)
      return logged(leader, get("/id", { headers = headers })).caller
    end
    assert.equal("ann...", caller { binary = "1" })
    assert.equal(("a"):rep(128), caller { cookie = "name=" .. ("a"):rep(128) .. ";" })
    assert.equal(("\\"):rep(64) .. "...", caller { cookie = "name=" .. ("\\"):rep(65) .. ";" })
  end)

  cluster.it("is logged if its client leaves, and so are its later commands", function()
    local socket = require("luv").new_tcp()
    cluster.await(
      function(resume) socket:connect("127.0.0.1", c.nodes[leader].http_port, resume) end
    )
    socket:write "POST /notes/2?pause=1 HTTP/1.1\r\nhost: localhost\r\n"
    socket:write "content-length: 4\r\n\r\nleft"
    await_log(leader, "paused")
    socket:close_reset()
    local line = await_line(leader, ':count"[^\n]*"status":499')
    assert.matches("left1", entry(line.data.indexes[1]))
    c:http(leader, "POST", "/release", "")
    line = await_line(leader, about(line.request_id, "command"))
    assert.matches("left2", entry(line.data.indexes[1]))
  end)

  cluster.it("continues a trace of the OpenTelemetry SDK #extra", function()
    local code, output = cluster.execute("env", {
      "NODE_PATH=build/opentelemetry/node_modules",
      "node",
      "spec/support/external/opentelemetry/call.js",
      tostring(c.nodes[follower].http_port),
    })
    assert.equal(0, code, output)
    local result = json.decode(output)
    assert.equal(result.client.trace, logged(follower, result).trace_id)
    assert.equal(result.client.trace, result.service.trace)
    assert.equal(result.client.span, result.service.parent)
  end)
end)

describe("--access-log", function()
  cluster.it("is rejected with a log level that would hide its lines", function()
    local c <close> = cluster.new { nodes = 1, flags = { "--access-log", "--log-level=warn" } }
    c:launch "n1"
    assert.equal(2, (cluster.wait(c.nodes.n1.process)))
  end)
end)
