-- What a node's log and statistics say about requests, and what they must never say.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local uv = require "luv"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql = {
  tables = { notes = { columns = { id = "string" }, key = { "id" } } },
  queries = {
    series = "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 100000) "
      .. "SELECT count(*) AS n FROM s WHERE i <> :value",
  },
}
function fsm.init() return {} end
function fsm.commands.put(state, args) state.value = args.value end
function fsm.commands.bug(state, args) return args.value + state.missing end
fsm.declare = {
  put = { access = "user" },
  bug = { access = "user" },
  typed = { access = "user", arguments = { value = "integer?" } },
  one = { access = "public" },
  spin = { access = "public" },
  series = { access = "public", arguments = { value = "string?" } },
}
function fsm.commands.typed() end
function fsm.queries.one() return 1 end
function fsm.queries.spin()
  for _ = 1, 2000000 do end
  return 1
end
return fsm
]]

local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {}, access = { ["GET /*"] = "public" } }
function api.authenticate(request)
  local session = request.cookies.session or ""
  if session:find "bug" then return session + 1 end
  if session:find "good" then return { id = "ann" } end
  if session ~= "" then error { code = "unauthorized", message = "unknown session" } end
end
api.routes["POST /run"] = {
  access = "public",
  operations = { "Send", "Receive" },
  handler = function(request)
    assert(load("local request, cluster = ... " .. request.body))(request, cluster)
    return 200, "done"
  end,
}
api.routes["GET /stream"] = function()
  return 200, function(send)
    sleep(300)
    send "late"
  end
end
api.routes["POST /call/:name/:code"] = {
  access = "user",
  handler = function(request)
    return 200, cluster.command(request.params.name, assert(request:json()))
  end,
}
api.routes["POST /bug/:code"] = { access = "user", handler = function(r) return r.body + 1 end }
api.routes["POST /typed/:code"] =
  { access = "user", body = { value = "integer" }, handler = function() return 204 end }
api.routes["POST /decode"] = function(r) return 200, require("moonclave.json").decode(r.body) end
api.routes["POST /admin/:code"] = { access = "admin", handler = function() return 204 end }
return api
]]

local function node(...)
  local c = cluster.new { nodes = 1, flags = { ... } }
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, 448))
  cluster.write_file(c.app .. "/fsm.lua", FSM)
  cluster.write_file(c.app .. "/api.lua", API)
  return c
end

local function run(c, code) return assert(c:http("n1", "POST", "/run", code)) end

-- Returns the value of an app_ metric for each route and operation.
local function metric(c, name)
  local values, text = {}, c:http("n1", "GET", "/metrics").body
  for label, value in text:gmatch("_app_" .. name .. '{kind="route",name="([^"]*)"} (%S+)') do
    values[label] = tonumber(value)
  end
  return values
end

describe("log in api.lua", function()
  cluster.it("writes a table as text in a plain log", function()
    local c <close> = node()
    local id = run(c:start(), "log('paid', { order = 7 })").headers["x-request-id"]
    assert.matches("id " .. id .. ": paid { order = 7 }\n", c:log "n1", 1, true)
  end)

  cluster.it("writes a final table as fields in a JSON log, or else as text", function()
    local c <close> = node "--log-json"
    c:start()
    local function logged(code)
      local id = run(c, code).headers["x-request-id"]
      local last
      for line in c:log("n1"):gmatch '{[^\n]*"component":"app"[^\n]*' do
        last = json.decode(line)
      end
      assert.equal(assert(id), last.request_id)
      return { last.level, last.text, last.data }
    end
    assert.same(
      { "warn", "paid 7", { level = 'a\n"', token = "mct1.***" } },
      logged [[log("warning: paid", 7, { level = 'a\n"', token = "mct1.abc" })]]
    )
    assert.same({ "info", "list { 1, 2 }" }, logged "log('list', { 1, 2 })")
    assert.matches("^{ f = function", logged("log { f = log }")[2])
    assert.matches('^{ large = "xxx', logged("log { large = ('x'):rep(2000) }")[2])
    assert.matches('"escaped":', logged("log { escaped = ('\\1'):rep(900) }")[2])
  end)
end)

describe("the statistics of a route", function()
  cluster.it("count declared operations separately, and any other name as the route", function()
    local c <close> = node()
    local client = c:start():client "n1"
    for _, code in ipairs {
      "request:set_operation 'Send'",
      "request:set_operation 'Send' sleep(1) error 'bug'",
      "error 'bug'",
      "request:set_operation 'Junk'",
      "request:set_operation {}",
    } do
      assert(client:request("POST", "/run", code))
    end
    client:close()
    local calls, errors = metric(c, "calls_total"), metric(c, "errors_total")
    assert.same({ 2, 1 }, { calls["POST /run Send"], errors["POST /run Send"] })
    assert.same({ 3, 1 }, { calls["POST /run"], errors["POST /run"] })
    assert.equal(0, calls["POST /run Receive"])
    assert.is_nil(calls["POST /run Junk"])
  end)

  cluster.it("leave out the time for which a long poll or a stream waits", function()
    local c <close> = node()
    c:start()
    local function uncounted_s(label, ...)
      local before, began = metric(c, "call_seconds_total")[label], uv.hrtime()
      assert.equal(200, c:http("n1", ...).status)
      return (uv.hrtime() - began) / 1e9 - (metric(c, "call_seconds_total")[label] - before)
    end
    -- cluster.status() returns when the node has read the handler's earlier messages.
    for _, code in ipairs {
      "for _ in cluster.live('one', {}, { timeout_ms = 50 }) do end cluster.status() sleep(300)",
      "request:mark_long_poll() cluster.status() sleep(300)",
    } do
      assert.is_true(uncounted_s("POST /run", "POST", "/run", code) >= 0.29, code)
    end
    assert.is_true(
      uncounted_s("GET /stream", "GET", "/stream", nil, { chunked = true }) >= 0.29
    )
  end)
end)

describe("slow calls", function()
  cluster.it("are logged by name, at a limited rate", function()
    local c <close> = node "--slow-call-ms=1"
    c:start()
    local began = uv.hrtime()
    for _, slow in ipairs { "query spin", "SELECT series" } do
      cluster.eventually(slow .. " is logged", function()
        run(c, "request:set_operation 'Send' sleep(2)")
        local answer =
          c:http("n1", "GET", "/v1/query/" .. slow:match "%l+$" .. "?value=PLANTED")
        assert.equal(200, answer.status, answer.body)
        return c:log("n1"):find("the " .. slow .. " is slow: %d+ ms")
      end)
    end
    local text = c:log "n1"
    assert.matches("id %x+: the route POST /run Send is slow", text)
    assert.not_matches("PLANTED", text)
    local _, lines = text:gsub("slow_call_ms%)", "")
    assert.is_true(lines <= 2 * (1.1 + (uv.hrtime() - began) / 1e9), text)
  end)
end)

describe("tokens, cookies, paths, bodies and arguments of requests", function()
  local PATHS = {
    "/call/put/PLANTED-path",
    "/call/bug/PLANTED-path",
    "/call/typed/PLANTED-path",
    "/bug/PLANTED-path",
    "/bug/PLANTED-path%zz",
    "/typed/PLANTED-path",
    "/admin/PLANTED-path",
    "/unknown/PLANTED-path",
    "/decode",
    "/v1/command/put",
    "/v1/command/bug",
    "/v1/command/typed",
  }

  -- Sends the request to a path with each body, and adds the responses' statuses to a set.
  local function send(c, path, credentials, statuses)
    for _, body in ipairs { '{"value":"PLANTED-argument"}', '{"value":PLANTED-body' } do
      local headers = { ["x-api-key"] = "PLANTED-header", [credentials[1]] = credentials[2] }
      local query = path:find "^/v1" and "" or "?key=PLANTED-query"
      statuses[c:http("n1", "POST", path .. query, body, { headers = headers }).status] = true
    end
  end

  for format, flags in pairs { plain = {}, JSON = { "--log-json" } } do
    cluster.it("do not appear in a " .. format .. " log", function()
      local c <close> = node("--log-level=debug", "--slow-call-ms=1", table.unpack(flags))
      local file, statuses = c.folder .. "/secret", {}
      cluster.write_file(file, secret.make())
      assert(uv.fs_chmod(file, tonumber("600", 8)))
      table.insert(c.flags, "--secret-file=" .. file)
      table.insert(c.flags, "--access-log")
      local token = secret.token(file, "admin", "root", 4102444800)
      c:start()
      for _, credentials in ipairs {
        { "cookie", "session=PLANTED-good" },
        { "cookie", "session=PLANTED-wrong" },
        { "cookie", "session=PLANTED-bug" },
        { "authorization", "Bearer " .. token },
        { "authorization", "Bearer PLANTED-token" },
        { "content-length", "PLANTED-malformed" },
      } do
        for _, path in ipairs(PATHS) do
          send(c, path, credentials, statuses)
        end
      end
      c.headers = { authorization = "Bearer " .. token }
      local errors = c:http("n1", "GET", "/v1/errors").body
      assert.matches("POST /bug/:code", errors, 1, true)
      c:stop "n1"
      for _, status in ipairs { 200, 204, 400, 401, 403, 404, 500 } do
        assert.is_true(statuses[status], status)
      end
      local text, leaks = c:log "n1" .. errors, {}
      assert.matches('"route":"POST /bug/:code"', text, 1, true)
      assert.matches("POST /bug/:code failed", text, 1, true)
      for line in text:gmatch "[^\n]+" do
        if line:find "PLANTED" or line:find(token:sub(-16), 1, true) then
          leaks[#leaks + 1] = line
        end
      end
      assert.equal("", table.concat(leaks, "\n"))
    end)
  end
end)
