-- Live queries over real connections. spec/search/sim/live_spec.lua covers read sets and update
-- intervals.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local open = require("support.clients.streams").open
local secret = require "moonclave.secret"
local shell = require "support.shell"

local A = "/v1/query/get?key=a"
local FAST = { "--heartbeat-ms=20", "--election-timeout-ms=300" }

local function put(c, name, value)
  cluster.eventually(
    "a put is done",
    function() return c:http(name, "PUT", "/kv/a", value).status == 200 end
  )
end

local function metric(c, name)
  return tonumber(
    c:http("n1", "GET", "/metrics").body:match("\nmoonclave_" .. name .. " (%d+)")
  )
end

-- A copy of the kv example with another api.lua.
local function app_with(c, api)
  shell.must("mkdir -p '%s/app' && cp examples/kv/fsm.lua '%s/app'", c.folder, c.folder)
  cluster.write_file(c.folder .. "/app/api.lua", api)
  return c.folder .. "/app"
end

local function must(c, ...)
  local arguments = { ... }
  arguments[#arguments + 1] = (... == "repl" and "" or "--addr=") .. c:address "n1"
  local code, output = cluster.execute(cluster.program, arguments)
  assert.equal(0, code, output)
  return output
end

describe("a live query", function()
  cluster.it("works as an event stream, as a long poll and in the REPL", function()
    local c <close> = cluster.started {
      nodes = 1,
      exact_indexes = true,
      flags = { "--http-origins=http://shop.test" },
    }
    do
      local stream <close> = open(c, "n1", A .. "&live", "origin: http://shop.test")
      stream:sees "^HTTP/1.1 200 .*text/event%-stream.*allow%-origin: http://shop.test"
      local tag = stream:sees "\nid: (%d+%.%x+)\ndata: null\n\n"
      assert.matches(
        '^{"changed":false,"cluster":"%x+","index":%d+,"tag":',
        c:http("n1", "GET", A .. "&wait=10ms&after=" .. tag).body
      )
      local poll <close> = open(c, "n1", A .. "&wait=5m&after=" .. tag)
      cluster.eventually("both wait", function() return metric(c, "waiting_requests") == 2 end)
      put(c, "n1", "1")
      stream:sees 'data: {"revision":%d+,"value":"1"}\n\n'
      poll:sees(
        '{"changed":true,"cluster":"%x+","index":%d+,'
          .. '"result":{"revision":%d+,"value":"1"},"tag":'
      )
      assert.equal(2, metric(c, "live_query_runs_total"))
      for path, status in pairs {
        ["/v1/query/no?live"] = 404,
        [A .. "&live&x=1"] = 400,
        [A .. "&wait=11m"] = 400,
        [A .. "&wait=1s&after=7"] = 400,
        [A .. "&wait=30&after=" .. tag] = 400,
        ["/v1/query/list?after=a"] = 200,
      } do
        assert.equal(status, c:http("n1", "GET", path).status, path)
      end
    end
    cluster.eventually("all is freed", function() return metric(c, "live_queries") == 0 end)
    assert.matches('value.*"1"', must(c, "repl", "-e", 'live get({ key = "a" }, 1)'))
  end)

  cluster.it("skips results while a client does not read, and then sends the newest", function()
    local c <close> = cluster.started { nodes = 1 }
    local stream <close> = open(c, "n1", A .. "&live")
    stream:sees "data: null"
    stream.socket:read_stop()
    cluster.eventually("the stream asks no more", function()
      if metric(c, "waiting_requests") > 0 then put(c, "n1", ("~"):rep(900000)) end
      return metric(c, "live_queries") == 0
    end)
    put(c, "n1", "skipped")
    put(c, "n1", "newest")
    stream:read()
    stream:sees "newest"
    assert.is_nil(stream.text:find "skipped")
  end)

  cluster.it(
    "reports temporary errors inside its stream, and is not closed as idle #extra",
    function()
      local c <close> =
        cluster.new { nodes = 2, flags = { "--request-timeout-ms=100", table.unpack(FAST) } }
      c:launch "n1"
      cluster.eventually("n1 listens", function() return c:http("n1", "GET", "/healthz") end)
      local alone <close> = open(c, "n1", A .. "&live")
      alone:sees '^HTTP/1.1 200 .*retry: 1000\n\n: {"code":"unavailable".*unavailable.*<end>'
      c:stop "n1"
      c.flags = {
        "--clients-max=1",
        "--http-idle-ms=500",
        "--request-timeout-ms=60000",
        table.unpack(FAST),
      }
      c:launch "n1"
      cluster.eventually(
        "n1 listens",
        function() return c:log("n1"):find "HTTP on.*HTTP on" end
      )
      local early <close> = open(c, "n1", A .. "&live")
      early:sees "^HTTP/1.1 200 "
      c:start "n2"
      early:sees "data: null"
      local extra <close> = open(c, "n1", A .. "&live")
      extra:sees '^HTTP/1.1 200 .*\n: {"code":"overloaded".*<end>'
      cluster.sleep(700)
      c:stop "n1"
      early:sees '\n: {"code":"shutting_down".*<end>'
    end
  )

  cluster.it("keeps the nulls of its result in the RPC client", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      "return { commands = {}, queries = { list = function() return { 1, null, 3 } end } }"
    )
    local c <close> = cluster.started { nodes = 1, app = folder.path }
    local client <close> =
      assert(moonclave.connect { addresses = { c:address "n1" }, loop = "luv", timeout = 30 })

    assert.same({ 1, moonclave.null, 3 }, client:query "list")
    assert.same({ 1, moonclave.null, 3 }, client:live "list"())
  end)

  cluster.it("resumes on another node, and continues across a restore #extra", function()
    local c <close> = cluster.started { flags = FAST }
    local first = c:leader()
    local other = c:others(first)[1]
    local client <close> =
      assert(moonclave.connect { addresses = { c:address(first) }, loop = "luv", timeout = 30 })
    local next_item = client:live("get", { key = "a" })
    assert.equal(moonclave.null, next_item())
    put(c, first, "1")
    assert.equal("1", next_item().value)
    must(c, "backup", c.folder .. "/backup")
    local before <close> = open(c, first, A .. "&live")
    local after <close> =
      open(c, other, A .. "&live", "last-event-id: " .. before:sees "id: (%S+)\n")
    cluster.all {
      function() assert.equal("2", next_item().value) end,
      function()
        c:kill(first)
        put(c, other, "2")
      end,
    }
    assert.equal("2", after:sees '"value":"(%d)"')
    c:start(first)
    must(c, "restore", c.folder .. "/backup", "--yes")
    assert.equal("1", next_item().value)
    after:sees '"value":"2".*"value":"1"'
    -- This event id comes from a cluster with a longer log.
    local foreign <close> =
      open(c, first, A .. "&live", "last-event-id: 999999." .. ("1"):rep(24))
    assert.equal("1", foreign:sees '"value":"(%d)"')
  end)

  cluster.it(
    "delivers a change that arrives in a snapshot, and later changes #extra",
    function()
      local c <close> = cluster.started {
        flags = { "--trailing-entries=0", "--request-timeout-ms=60000", table.unpack(FAST) },
      }
      local behind = c:others(c:leader())[1]
      local others = c:others(behind)
      local stream <close> = open(c, behind, A .. "&live")
      stream:sees "data: null"
      c:signal(behind, "sigstop")
      -- Write more than the leader sends without an acknowledgement.
      for _ = 1, 100 do
        c:http(others[1], "PUT", "/kv/b", ("x"):rep(200000))
      end
      put(c, others[1], "1")
      for _, name in ipairs(others) do
        c:http(name, "POST", "/v1/admin/snapshot")
      end
      c:signal(behind, "sigcont")
      stream:sees '"value":"1"'
      assert.matches('"snapshots_installed":[1-9]', c:status(behind))
      put(c, behind, "2")
      stream:sees '"value":"2"'
    end
  )

  cluster.it("works in a handler, and ends when its client loses permission", function()
    local c <close> = cluster.new { nodes = 1 }
    local file = c.folder .. "/secret"
    cluster.write_file(file, secret.make())
    shell.must("chmod 600 '%s'", file)
    local function bearer(role, name)
      return "Bearer " .. assert(secret.token(file, role, name, 4102444800))
    end
    local function write(value)
      c:http("n1", "POST", "/v1/command/put", '{"key":"a","value":"' .. value .. '"}')
    end
    c.flags, c.headers =
      { "--secret-file=" .. file }, { authorization = bearer("admin", "root") }
    c.app = app_with(
      c,
      [[return { routes = { ["GET /first"] = function()
      for item in require("moonclave.cluster").live("get", { key = "a" }) do
        if item ~= null then return 200, item.value end
      end
    end } }]]
    )
    c:start()
    local handler <close> = open(c, "n1", "/first", "authorization: " .. bearer("read", "cy"))
    local ann <close> = open(c, "n1", A .. "&live", "authorization: " .. bearer("read", "ann"))
    local bob <close> = open(c, "n1", A .. "&live", "authorization: " .. bearer("read", "bob"))
    cluster.eventually("all wait", function() return metric(c, "waiting_requests") == 3 end)
    ann:sees "data: null"
    c:http("n1", "POST", "/v1/admin/revoke", '{"name":"ann"}')
    write "one"
    handler:sees "^HTTP/1.1 200 .*one"
    bob:sees '"one"'
    ann:sees 'data: null\n\nevent: failed\ndata: {"code":"unauthorized"[^\n]*\n\n<end>'
    must(
      c,
      "deploy",
      app_with(c, 'return { routes = {}, access = { ["*"] = "admin" } }'),
      "--yes",
      c.flags[1]
    )
    write "two"
    bob:sees '"one"}\n\nevent: failed\ndata: {"code":"forbidden"[^\n]*\n\n<end>'
  end)

  cluster.it("of a SELECT with watch follows an import and a restore #extra", function()
    local c <close> = cluster.new { nodes = 1 }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(
      c.app,
      [[return { commands = {}, sql = {
      tables = { t = { columns = { id = "integer", b = "string" }, key = { "id" } } },
      queries = { q = "SELECT id FROM t WHERE b = :b" } } }]]
    )
    c:start()
    local stream <close> = open(c, "n1", "/v1/query/q?live&b=x")
    local function shows(rows)
      stream:sees("data: %[" .. rows .. "%]\n")
      stream.text = ""
    end
    local function import(b)
      local path = c.folder .. "/rows.jsonl"
      cluster.write_file(path, ('{"table":"t","row":{"id":1,"b":%q}}\n'):format(b))
      must(c, "import", path, "--mode=replace", "--yes")
    end
    shows ""
    import "x"
    shows '{"id":1}'
    must(c, "backup", c.folder .. "/backup")
    import "y"
    shows ""
    must(c, "restore", c.folder .. "/backup", "--yes")
    shows '{"id":1}'
  end)
end)
