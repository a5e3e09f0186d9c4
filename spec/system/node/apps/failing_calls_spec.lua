-- Calls that keep failing, as real nodes count them and tell each other.
local cluster = require "support.cluster"
local json = require "dkjson"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return {} end
function fsm.commands.broken(state) return state.no.field end
function fsm.queries.wrong(state) return state.no.field end
function fsm.commands.reject() error { code = "sold_out", message = "sold out" } end
fsm.sql = {
  tables = { items = { columns = { n = "integer" }, key = { "n" } } },
  queries = { malformed = "SELECT json('{' || count(*)) AS value FROM items" },
}
return fsm]]
local API = [[
return { routes = {
  ["GET /status/:code"] = function(request) return tonumber(request.params.code), "" end,
  ["GET /users/:name"] = function(request) return 200, assert(request.params.name ~= %q) end,
  ["GET /stream"] = function(request)
    return 200, moonclave.raw_stream(function(write)
      write "begun"
      error "broken"
    end)
  end,
} }]]
local BROKEN_LOGIN = [[
local function handler() return 204 end
return {
  routes = { ["GET /denied"] = handler, ["GET /profile"] = handler },
  authenticate = function(request)
    error(request.path == "/denied" and { code = "unauthorized" } or "a bug")
  end,
}]]

local function call_five_times(c, node, method, path, status)
  for _ = 1, 5 do
    local response = c:http(node, method, path, method == "POST" and "{}" or nil)
    assert.equal(status, response and response.status, path)
  end
end

local function expect_everywhere(c, calls)
  for _, node in ipairs(c.names) do
    cluster.eventually(node .. " names exactly the failing calls", function()
      local response, found = c:http(node, "GET", "/v1/health"), {}
      for _, problem in ipairs(json.decode(response.body).problems) do
        local call = problem.call
        found[#found + 1] = call and call.name .. " on " .. table.concat(call.nodes, " ")
      end
      return response.status == 200 and table.concat(found, ",") == table.concat(calls, ","),
        response.body
    end)
  end
end

describe("a call that keeps failing", function()
  cluster.it("is named by every node until a rollback, and blocks no operation", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM)
    shell.write(folder.path .. "/api.lua", API:format "")
    local c <close> = cluster.started { app = folder.path }
    local function run(...)
      local arguments = { ... }
      table.insert(arguments, "--addr=" .. c:address "n1")
      return cluster.moonclave(table.unpack(arguments))
    end
    shell.write(folder.path .. "/api.lua", API:format "ann")
    assert.equal(0, run("deploy", folder.path, "--yes"))
    cluster.eventually(
      "n2 has the bug",
      function() return c:http("n2", "GET", "/users/ann").status == 500 end
    )

    call_five_times(c, "n2", "POST", "/v1/command/reject", 409)
    for _, status in ipairs { 404, 503, 504 } do
      call_five_times(c, "n2", "GET", "/status/" .. status, status)
    end
    call_five_times(c, "n2", "GET", "/users/ann", 500)
    call_five_times(c, "n2", "GET", "/users/bob", 200)
    call_five_times(c, "n2", "POST", "/v1/command/broken", 500)
    call_five_times(c, "n2", "GET", "/v1/query/malformed?consistency=stale", 500)
    call_five_times(c, "n2", "GET", "/v1/query/wrong?consistency=stale", 500)
    for _ = 1, 5 do
      assert.is_nil(c:http("n2", "GET", "/stream", nil, { chunked = true }))
    end
    local calls = {
      "GET /users/:name on n2",
      "broken on n1 n2 n3",
      "malformed on n2",
      "wrong on n2",
      "GET /stream on n2",
    }
    expect_everywhere(c, calls)
    local series = 'moonclave_app_failing_calls{kind="route",name="GET /users/:name"} 6\n'
    assert.matches(series, c:http("n3", "GET", "/metrics").body, 1, true)
    cluster.eventually("only the app is degraded", function()
      local code, text = run "health"
      return code == 4 and text:find "the route GET /users/:name keeps failing %(6 times", text
    end)
    assert.equal(200, c:http("n2", "GET", "/readyz").status)

    -- The failed commands that n3 replays from its log are not new failures.
    assert.equal(0, run("member", "transfer"))
    c:kill "n3"
    c:start "n3"
    calls[2] = "broken on n1 n2"
    expect_everywhere(c, calls)

    assert.equal(0, run("rollback", "--yes"))
    expect_everywhere(c, {})
  end)

  cluster.it("is named if api.authenticate has the bug, but not if it rejects", function()
    local folder <close> = shell.folder()
    shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = BROKEN_LOGIN })
    local c <close> = cluster.started { app = folder.path, nodes = 1 }
    call_five_times(c, "n1", "GET", "/denied", 401)
    call_five_times(c, "n1", "POST", "/v1/command/reject", 500)
    expect_everywhere(c, { "api.authenticate on n1" })
    assert.matches(
      "the function api.authenticate keeps failing %(5 times",
      c:http("n1", "GET", "/v1/health").body
    )
    call_five_times(c, "n1", "GET", "/profile", 500)
    expect_everywhere(c, { "api.authenticate on n1", "GET /profile on n1" })
    assert.matches(
      "unless the handler itself returns 500",
      c:http("n1", "GET", "/v1/health").body
    )
  end)
end)
