-- A request is admitted by the rules of the app that runs it, on real nodes. The orders of events
-- that need a virtual clock are in spec/unit/node/host/requests/app_rules_spec.lua.
local base = require "native.base"
local cluster = require "support.cluster"
local expect = require "support.expect"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local FSM = [[
local fsm = require "moonclave.fsm" {}
local VERSION, RULE = %q, %q
fsm.declare = {
  pay = { access = RULE }, look = { access = RULE },
  inner = { access = "internal" }, open = { access = "public" }, own = { access = "user" },
}
local function run() return "ran in " .. VERSION end
for _, name in ipairs { "pay", "inner", "open", "own" } do fsm.commands[name] = run end
fsm.queries.look = run
function fsm.commands.go(state) state.may_go = true end
function fsm.queries.may_go(state) return state.may_go end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
local RULE, PASSWORD, GATE = %q, %q, %q
local api = { routes = {}, access = { ["POST /closed/*"] = RULE, ["POST /open/*"] = "public" } }
function api.authenticate(request)
  return request.headers.authorization == "Bearer " .. PASSWORD and { id = "ann" } or nil
end

-- Waits for a file, because a call of the cluster would be checked.
local function wait(request)
  log("waiting in " .. request.path)
  while not io.open(GATE) do sleep(10) end
end
for _, group in ipairs { "closed", "open" } do
  api.routes["POST /" .. group .. "/now"] = function() return 200, cluster.command "inner" end
  api.routes["POST /" .. group .. "/command"] = function(request)
    wait(request)
    return 200, cluster.command "inner"
  end
  api.routes["POST /" .. group .. "/query"] = function(request)
    wait(request)
    return 200, cluster.query "look"
  end
end
api.routes["POST /closed/second"] = function(request)
  cluster.command "inner"
  wait(request)
  return 200, cluster.command "inner"
end
api.routes["POST /closed/live"] = function(request)
  for may_go in cluster.live "may_go" do
    log("waiting in " .. request.path)
    if may_go == true then return 200, "ran in new" end
  end
end
return api]]

describe("a deploy that closes a call #extra", function()
  local folder, c, leader, follower, crowd

  local function token(role)
    return assert(secret.token(folder .. "/secret", role, role, 4102444800))
  end

  local function app(version, rule, password)
    local path = folder .. "/" .. version
    shell.write_files(path, {
      ["fsm.lua"] = FSM:format(version, rule),
      ["api.lua"] = API:format(rule, password or "old", folder .. "/gate"),
    })
    return path
  end

  local function change(...)
    local words = { ... }
    for _, flag in ipairs { "--yes", "--addr=" .. c:address(leader), c.flags[1] } do
      words[#words + 1] = flag
    end
    expect.exit(0, cluster.execute(cluster.program, words))
  end

  local function send(node, line, password)
    local header = password and "authorization: Bearer " .. password .. "\r\n" or ""
    local text = line .. " HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n" .. header
    return crowd:open(c.nodes[node].http_port, text .. "content-length: 0\r\n\r\n")
  end

  local function outcome(socket)
    local text = socket:read_until()
    return text:match "ran in %a+" or tonumber(text:match "^HTTP/1.1 (%d+)")
  end

  before_each(function()
    cluster.run(function()
      folder, crowd = cluster.folder(), sockets.crowd()
      cluster.write_file(folder .. "/secret", secret.make() .. "\n")
      shell.must("chmod 600 '%s/secret'", folder)
      c = cluster.new {
        app = app("old", "public"),
        flags = {
          "--secret-file=" .. folder .. "/secret",
          "--request-timeout-ms=60000",
          "--user-rate-max=0",
        },
      }
      c.headers = { authorization = "Bearer " .. token "admin" }
      leader = c:start():leader()
      follower = c:others(leader)[1]
    end)
  end)

  after_each(function()
    cluster.run(function()
      crowd:close()
      c:close()
    end)
    shell.remove(folder)
  end)

  cluster.it("holds on a follower that has missed it", function()
    local rpc =
      crowd:open(c.nodes[follower].port, base.pack { 0, 1, "auth", { token "write" } })
    rpc:read_until "\xc0\xc0"
    assert.equal("ran in old", outcome(send(follower, "POST /v1/command/own", "old")))
    c:signal(follower, "sigstop")
    change("deploy", app("new", "admin", "new"))
    cluster.sleep(1100) -- The requests must begin over an election timeout after the deploy.

    rpc.stream:write(base.pack { 0, 2, "command/pay", { {} } })
    local closed = {
      send(follower, "POST /v1/command/pay"),
      send(follower, "GET /v1/query/look"),
      send(follower, "GET /v1/query/look?wait=1s"),
      send(follower, "POST /v1/command/pay", token "write"),
      send(follower, "POST /closed/now"),
      send(follower, "POST /v1/command/own", "old"),
    }
    local open = {
      send(follower, "POST /v1/command/open"),
      send(follower, "POST /v1/command/pay", token "admin"),
    }
    c:signal(follower, "sigcont")

    for i, socket in ipairs(closed) do
      local status = outcome(socket)
      assert(status == 401 or status == 403 or status == 503, i .. ": " .. status)
    end
    for _, socket in ipairs(open) do
      assert.equal("ran in new", outcome(socket))
    end
    local function is_answered(text) return text:find "ran in" or text:find "forbidden" end
    assert.matches("forbidden", (rpc:read_until(is_answered)))
  end)

  cluster.it("fails no request that stays open", function()
    local calls = {
      { "/v1/command/open" },
      { "/v1/command/own", "Bearer old" },
      { "/v1/command/pay", "Bearer " .. token "write" },
      { "/v1/query/look", "Bearer " .. token "read" },
      { "/open/now" },
    }
    local seen = {}
    cluster.with_clients(2 * #calls, function(i, going)
      local client, call = c:client(i > #calls and follower or leader), calls[i % #calls + 1]
      local options = { headers = { authorization = call[2] }, limit_ms = 60000 }
      repeat
        local is_last = not going()
        local response = assert(client:request("POST", call[1], nil, options))
        assert.equal(200, response.status, call[1] .. response.body)
        seen[i] = response.body
      until is_last
      client:close()
    end, function() change("deploy", app("new", "user")) end)
    for i = 1, 2 * #calls do
      assert.matches("ran in new", seen[i])
    end
  end)

  for title, close in pairs {
    ["holds for handlers in progress, unless a command of theirs was applied"] = function()
      return function() change("deploy", app("new", "admin")) end
    end,
    ["holds for handlers in progress if it is a rollback"] = function()
      change("deploy", app("new", "admin"))
      change("deploy", folder .. "/old")
      return function() change "rollback" end
    end,
  } do
    cluster.it(title, function()
      local expected = {
        ["/closed/command"] = 503,
        ["/closed/query"] = 503,
        ["/closed/live"] = 503,
        ["/closed/second"] = "ran in new",
        ["/open/command"] = "ran in new",
        ["/open/query"] = "ran in new",
      }
      local finish, requests = close(), {}
      for _, node in ipairs { leader, follower } do
        requests[node] = {}
        for path in pairs(expected) do
          requests[node][path] = send(node, "POST " .. path)
          cluster.eventually(
            path,
            function() return c:log(node):find("waiting in " .. path) end
          )
        end
      end

      finish()
      cluster.write_file(folder .. "/gate", "")
      assert.equal(200, c:http(leader, "POST", "/v1/command/go").status)
      for node, by_path in pairs(requests) do
        local outcomes = {}
        for path, socket in pairs(by_path) do
          outcomes[path] = outcome(socket)
        end
        assert.same(expected, outcomes, node)
      end
    end)
  end
end)
