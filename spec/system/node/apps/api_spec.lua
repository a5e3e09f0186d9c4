-- How an app behaves towards its clients over every protocol: the app's own errors, large numbers,
-- compressed bodies, size limits, routes beside the built-in paths, and mistakes in requests that
-- must be reported.
local cluster = require "support.cluster"
local expect = require "support.expect"
local moonclave = require "moonclave"
local shell = require "support.shell"

local FSM = [[
local fsm = { commands = {}, queries = {} }
function fsm.commands.buy(_, command)
  local err = { code = "sold_out", status = 410, message = "none left" }
  if command.raise then error(err) end
  return nil, err
end
function fsm.commands.check() error { code = "bad_request", message = "a count is a number" } end
function fsm.commands.reject() error { code = "not today", message = "not today" } end
function fsm.commands.keep(state, command) state.value = command.value end
function fsm.commands.fail() error "a secret" end
function fsm.queries.kept(state) return state.value end
function fsm.queries.range(_, query) return { query.from, math.type(query.from), query.on } end
fsm.declare = { range = { arguments = { from = "integer?", on = "boolean?" } } }
return fsm
]]

local API = [[
local cluster = require "moonclave.cluster"
local routes = {}
routes["GET /*rest"] = function(request) return 200, "all: " .. request.params.rest end
routes["GET /who"] = function(request) return 200, request.address end
routes["GET /page"] = function() return 200, "<!doctype html><p>hello" end
routes["GET /split"] = function() return 200, "", { ["x-a"] = "1\r\nx-b: 2" } end
routes["GET /range"] = function(request) return 200, cluster.query("range", request.query) end
routes["POST /buy"] = function() return 200, cluster.command("buy", { raise = true }) end
return { routes = routes }
]]

describe("an app's clients", function()
  local c, address, client

  lazy_setup(function()
    cluster.run(function()
      local folder = cluster.folder()
      cluster.write_file(folder .. "/fsm.lua", FSM)
      cluster.write_file(folder .. "/api.lua", API)
      c = cluster.new { nodes = 1, app = folder, flags = { "--entry-bytes-max=1MiB" } }:start()
      address = "127.0.0.1:" .. c.nodes.n1.port
      client = assert(moonclave.connect { addresses = { address } })
    end)
  end)
  lazy_teardown(function()
    cluster.run(function()
      client:close()
      c:close()
      cluster.remove(c.app)
    end)
  end)

  -- Calls f(http), where http(method, path, body, headers) returns the response.
  local function ask(f)
    cluster.run(function()
      f(
        function(method, path, body, headers)
          return assert(c:http("n1", method, path, body, { headers = headers }))
        end
      )
    end)
  end

  local function run(...)
    local arguments, code, text = { ... }, nil, nil
    cluster.run(function()
      code, text = cluster.execute(cluster.program, arguments)
    end)
    return code, text
  end

  it("get the status, code and message of an error that the app raises or returns", function()
    ask(function(http)
      for _, path in ipairs { "/v1/command/buy", "/buy" } do
        for _, body in ipairs { "{}", '{"raise":true}' } do
          local answer = http("POST", path, body)
          assert.equal(410, answer.status, answer.body)
          assert.equal(
            '{"error":{"code":"sold_out","message":"none left","status":410}}',
            answer.body
          )
        end
      end
      assert.equal(409, http("POST", "/v1/command/reject").status)
      assert.equal(
        400,
        http("POST", "/v1/command/check").status,
        "a wrong argument is no rejection"
      )
      assert.same({ 400, 404, 500 }, {
        http("POST", "/v1/command/buy", "{").status,
        http("POST", "/v1/command/sell").status,
        http("POST", "/v1/command/fail").status,
      })
    end)
    local _, err = client:command("buy", { raise = true })
    assert.same(
      { "sold_out", 410, true, "sold_out: none left" },
      { err.code, err.status, err.rejected, tostring(err) }
    )
    local text = expect.exit(1, run("repl", address, "-e", "buy{ raise = true }"))
    assert.truthy(text:find("moonclave: repl: sold_out: none left", 1, true), text)
  end)

  it("may send large JavaScript numbers and gzip-compressed bodies", function()
    ask(function(http)
      local numbers = '{"value":[10000000000000000000,1e21,9007199254740993]}'
      assert.equal(200, http("POST", "/v1/command/keep", numbers).status)
      assert.equal("[1e+19,1e+21,9007199254740993]", http("GET", "/v1/query/kept").body)
      cluster.write_file(c.folder .. "/body", '{"value":"packed"}')
      local packed = shell.output("gzip -nc " .. c.folder .. "/body")
      assert.equal(
        200,
        http("POST", "/v1/command/keep", packed, { ["content-encoding"] = "gzip" }).status
      )
      assert.equal('"packed"', http("GET", "/v1/query/kept").body)
      assert.equal(
        415,
        http("POST", "/v1/command/keep", packed, { ["content-encoding"] = "br" }).status
      )
      local latin = http(
        "POST",
        "/v1/command/keep",
        '{"value":1}',
        { ["content-type"] = "text/json; charset=latin1" }
      )
      assert.same({ 400, true }, { latin.status, latin.body:find("latin1", 1, true) ~= nil })
    end)
  end)

  it("have query string arguments converted to the types that the app declares", function()
    ask(function(http)
      for _, path in ipairs { "/v1/query/range", "/range" } do
        assert.equal('[10,"integer",true]', http("GET", path .. "?from=10&on=true").body)
        local answer = http("GET", path .. "?form=10")
        assert.equal(400, answer.status)
        assert.matches(
          [["rule":"unknown"}],"message":"range has no argument 'form': it takes from and on"]],
          answer.body,
          1,
          true
        )
        assert.matches(
          "'from' must be an integer, not a string",
          http("GET", path .. "?from=ten").body
        )
      end
    end)
    assert.same({ 3, "integer", false }, client:query("range", { from = "3", on = false }))
    assert.equal(
      "range: the argument 'on' must be true or false, not an integer",
      select(2, client:query("range", { on = 1 })).message
    )
  end)

  it("get null back unchanged, in lists and in tables", function()
    local json = '{"a":null,"list":[1,null,3]}'
    ask(function(http)
      assert.equal(200, http("POST", "/v1/command/keep", '{"value":' .. json .. "}").status)
      assert.equal(json, http("GET", "/v1/query/kept").body)
    end)
    local null = moonclave.null
    assert.same({ a = null, list = { 1, null, 3 } }, client:query "kept")
    assert.is_nil(select(2, client:command("keep", { value = { null, { null } } })))
    assert.same({ null, { null } }, client:query "kept")
    assert.is_nil(client:status().no_such_field)
  end)

  it("are told which setting to raise when a request is too large", function()
    ask(function(http)
      local answer =
        http("POST", "/v1/command/keep", '{"value":"' .. ("x"):rep(1 << 20) .. '"}')
      assert.equal(413, answer.status)
      assert.truthy(answer.body:find("entry_bytes_max is 1MiB", 1, true), answer.body)
      answer = http("POST", "/v1/command/keep", ("x"):rep(9 << 20))
      assert.equal(413, answer.status)
      assert.truthy(answer.body:find("http_body_bytes_max", 1, true), answer.body)
    end)
    local result, err = client:command(
      "keep",
      { value = ("x"):rep(17 << 20) },
      { timeout = 60 }
    )
    assert.is_nil(result)
    assert.equal("too_large", err.code)
    assert.truthy(err.message:find("frame_bytes_max", 1, true), err.message)
  end)

  it("reach built-in paths beside a catch-all route, and get safe response headers", function()
    ask(function(http)
      assert.truthy(http("GET", "/metrics").body:find("moonclave_info", 1, true))
      assert.equal("application/json", http("GET", "/v1/status").headers["content-type"])
      assert.equal("all: v1/nothing", http("GET", "/v1/nothing").body)
      assert.equal("127.0.0.1", http("GET", "/who").body)
      assert.equal("text/plain; charset=utf-8", http("GET", "/who").headers["content-type"])
      assert.equal("text/plain; charset=utf-8", http("GET", "/page").headers["content-type"])
      local split = http("GET", "/split")
      assert.same({ 500 }, { split.status, split.headers["x-b"] })
      assert.equal("no", http("GET", "/v1/events?after=0").headers["x-accel-buffering"])
    end)
    assert.truthy(c:log("n1"):find("the header x-a cannot be sent", 1, true))
  end)

  it("get an error for an unknown parameter or option", function()
    ask(function(http)
      for path, method in pairs {
        ["/v1/status?x=1"] = "GET",
        ["/v1/members?x=1"] = "GET",
        ["/v1/config?x=1"] = "GET",
        ["/v1/health?x=1"] = "GET",
        ["/v1/command/reject?x=1"] = "POST",
        ["/v1/admin/snapshot?x=1"] = "POST",
        ["/v1/sessions?x=1"] = "POST",
        ["/v1/sessions/9?x=1"] = "DELETE",
        ["/v1/backup?x=1"] = "GET",
      } do
        local answer = http(method, path)
        assert.same(
          { 400, true },
          { answer.status, answer.body:find('\\"x\\"', 1, true) ~= nil },
          path .. answer.body
        )
      end
      assert.equal(400, http("POST", "/v1/query/kept?a=1", "{}").status)
    end)
    local _, err = client:rpc("query/kept", { {}, { consistancy = "stale" } })
    assert.same(
      { "bad_request", true },
      { err.code, err.message:find('no option "consistancy"', 1, true) ~= nil }
    )
  end)

  it("can give the CLI several addresses, and it uses the first that responds", function()
    local several = "127.0.0.1:1, " .. address
    for _, command in ipairs { { "status" }, { "member", "list" }, { "snapshot" } } do
      table.insert(command, "--addr=" .. several)
      local code, text = run(table.unpack(command))
      assert.equal(0, code, command[1] .. text)
    end
    assert.equal(0, (run("config", "list", "--addr", several)))
    assert.equal(0, (run("backup", c.folder .. "/backup", "--addr", several)))
    assert.equal(0, (run("restore", c.folder .. "/backup", "--yes", "--addr", several)))
    assert.equal(0, (run("deploy", c.app, "--yes", "--addr", several)))
    local text = expect.exit(1, run("status", "--addr", "127.0.0.1:1,127.0.0.1:2"))
    assert.truthy(text:find("none of 2 addresses answers", 1, true), text)
  end)
end)
