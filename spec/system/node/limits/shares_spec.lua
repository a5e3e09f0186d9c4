-- A greedy token or user leaves a part of each resource to the others (guide/capacity.md).
local cluster = require "support.cluster"
local pack = require("native.base").pack
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local FSM = [[
local fsm = { commands = {}, queries = {} }
fsm.sql = {
  tables = { rows = { columns = { n = "integer" }, key = { "n" } } },
  queries = {
    short = "SELECT 1 AS n",
    endless = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c) SELECT max(n) n FROM c",
  },
}
fsm.declare = { visits = { access = "user" } }
function fsm.init() return { visits = 0 } end
function fsm.commands.visit(state) state.visits = state.visits + 1 end
function fsm.queries.visits(state) return state.visits end
function fsm.queries.text(_, args) return ("~"):rep(tonumber(args.size)) end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
return {
  authenticate = function(request) return { id = request.headers.authorization } end,
  routes = {
    ["GET /hello"] = function() return 200, "hello" end,
    ["GET /hang"] = function()
      cluster.command "visit"
      sleep(600000)
    end,
  },
}]]

local c, crowd

local function token(name, role)
  return assert(secret.token(c.folder .. "/secret", role or "write", name, 4102444800))
end

local function bearer(...) return "Bearer " .. token(...) end

-- Sends a request on a connection that stays open.
local function open(authorization, path, body)
  local format = "GET %s HTTP/1.1\r\nauthorization: %s\r\ncontent-length: %d\r\n\r\n%s"
  return crowd:open(
    c.nodes.n1.http_port,
    format:format(path, authorization, #(body or ""), body or "")
  )
end

local function get(authorization, path)
  return assert(c:http("n1", "GET", path, nil, { headers = { authorization = authorization } }))
end

local function assert_served(authorization, path)
  local answer = get(authorization, path)
  assert.equal(200, answer.status, answer.body)
end

local function health(role) return get(bearer("monitor", role), "/v1/health").body end

-- Opens streams until one is rejected, and returns their number.
local function fill(authorization, path)
  for count = 0, 200 do
    local _, ended = open(authorization, path:format(count)):read_until "data:"
    if ended then return count end
  end
end

-- Sends calls of the greedy token on a new RPC connection, and waits until the node has read them.
local function pipeline(count, method, params)
  local calls = pack { 0, 1, "auth", { token "greedy" } }
    .. pack({ 0, 2, method, params }):rep(count)
    .. pack { 0, 3, "status", {} }
  return (crowd:open(c.nodes.n1.port, calls):read_until "applied_index")
end

local function scenario(title, flag, body)
  cluster.it(title, function()
    local node <close> = cluster.new { nodes = 1 }
    local connections <close> = sockets.crowd()
    c, crowd = node, connections
    c.app, c.flags = c.folder .. "/app", { "--secret-file=" .. c.folder .. "/secret", flag }
    cluster.write_file(c.folder .. "/secret", secret.make())
    shell.must("chmod 600 '%s/secret' && mkdir '%s'", c.folder, c.app)
    cluster.write_file(c.app .. "/fsm.lua", FSM)
    cluster.write_file(c.app .. "/api.lua", API)
    c:start()
    body()
  end)
end

describe("a greedy user", function()
  scenario(
    "leaves connections to other users, and is named to operators",
    "--clients-max=45",
    function()
      for _ = 1, 5 do -- Idle connections do not count.
        open("mallory", "/v1/query/visits"):read_until "\r\n\r\n"
      end
      assert.equal(3, fill("mallory", "/v1/query/visits?live"))
      assert_served("bob", "/v1/query/visits")
      assert.matches("rejected the user mallory .- its share .- clients_max", health "operate")
      assert.matches("rejected a user", health "read")
      assert.not_matches("mallory", health "read")
    end
  )
end)

describe("a greedy token", function()
  scenario("does not drive out the streams of users", "--clients-max=45", function()
    for i = 1, 20 do
      open("user" .. i, "/v1/query/visits?live"):read_until "data:"
    end
    assert.equal(22, fill(bearer "greedy", "/v1/query/visits?live"))
    assert_served("bob", "/v1/query/visits")
  end)

  scenario(
    "leaves connections to other clients, and is named by health",
    "--clients-max=45",
    function()
      assert.equal(40, fill(bearer "greedy", "/v1/query/visits?live"))
      assert.matches("its share", pipeline(1, "query/visits", {}))
      assert_served(bearer "other", "/v1/query/visits")
      assert_served("bob", "/v1/query/visits")
      assert.matches("rejected the token greedy", health "read")
      crowd:close()
      cluster.eventually(
        "the token is served again",
        function() return get(bearer "greedy", "/hello").status == 200 end
      )
    end
  )

  scenario(
    "cannot fill the node with connections that only authenticate",
    "--clients-max=9",
    function()
      for _ = 1, 30 do
        crowd:open(c.nodes.n1.port, pack { 0, 1, "auth", { token "greedy" } }):read_until "\xc0"
      end
      assert_served(bearer "other", "/hello")
    end
  )

  scenario(
    "is not locked out by connections that it has abandoned #extra",
    "--clients-max=9",
    function()
      for _ = 1, 8 do
        pipeline(1, "query/visits", {})
      end
      cluster.eventually(
        "the token is served",
        function() return get(bearer "greedy", "/hello").status == 200 end
      )
    end
  )

  scenario("leaves subscriptions to events to other tokens", nil, function()
    pipeline(1100, "events", { { wait_ms = 60000, types = { "timer_failed" } } })
    assert.matches("^HTTP/1.1 200", (open(bearer "other", "/v1/events"):read_until "\r\n"))
    assert.matches("greedy .- subscribers", health "operate")
  end)

  scenario(
    "leaves memory for live results to other tokens",
    "--client-memory-max=4MiB",
    function()
      for n = 1, 120 do
        open(bearer "greedy", "/v1/query/text?live&size=20000&n=" .. n):read_until(
          function(text) return text:find '~"\n\n' or text:find "overloaded" end
        )
      end
      assert_served(bearer "other", "/v1/query/text?size=30000&wait=1s")
      assert.matches("greedy .- live queries", health "operate")
    end
  )

  scenario(
    "leaves memory to other tokens when its connections wait for handlers",
    "--client-memory-max=4MiB",
    function()
      -- A connection holds the requests that follow a waiting one, without counting as stalled.
      local waiting = ("GET /hang HTTP/1.1\r\nauthorization: %s\r\n\r\n"):format(
        bearer "greedy"
      )
      local large, visits = "/v1/query/text?size=70000", 0
      local answer = get(bearer "greedy", large)
      while answer.status == 200 do
        crowd:open(c.nodes.n1.http_port, waiting .. ("x"):rep(60000))
        visits = visits + 1
        cluster.eventually(
          "the handler has sent its command",
          function() return tonumber(get(bearer "other", "/v1/query/visits").body) == visits end
        )
        answer = get(bearer "greedy", large)
      end
      assert.matches("its share of client_memory_max", answer.body)
      assert_served(bearer "other", large)
    end
  )

  -- Starts handlers that outlast their connections, until the token is rejected.
  local function hang(body)
    local visits = 0
    while get(bearer "greedy", "/hello").status == 200 do
      local one = open(bearer "greedy", "/hang", body)
      visits = visits + 1
      cluster.eventually(
        "the handler has sent its command",
        function() return tonumber(get(bearer "other", "/v1/query/visits").body) == visits end
      )
      one.stream:close_reset()
    end
    assert_served(bearer "other", "/hello")
  end

  scenario("leaves route handlers to other tokens", "--clients-max=9", function() hang() end)

  scenario(
    "leaves memory for handlers' requests to other tokens #extra",
    "--client-memory-max=4MiB",
    function() hang(("x"):rep(100000)) end
  )

  scenario(
    "does not keep another token's SELECT waiting",
    "--request-timeout-ms=60000",
    function()
      pipeline(2000, "query/endless", {})
      assert_served(bearer "other", "/v1/query/short?timeout=20")
    end
  )
end)
