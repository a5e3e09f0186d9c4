-- Many calls in one request, and the sessions that the client libraries use for them. Who may make
-- such calls is tested in security/rules_spec.lua.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local PATH = "/v1/command/$calls"
local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.declare.typed = { arguments = { n = "integer" } }
local function echo(_, args) return args end
local function reject(_, args) error { code = "no", status = args.status, retry_after_ms = 5 } end
local function fail() error("broken", 0) end
for _, kind in ipairs { fsm.commands, fsm.queries } do
  kind.echo, kind.typed, kind.reject, kind.fail = echo, echo, reject, fail
end
fsm.commands.pay = echo
function fsm.commands.add(state) state.count = (state.count or 0) + 1 return state.count end
function fsm.queries.count(state) return state.count or 0 end
function fsm.queries.large(_, args) return ("x"):rep(args.n) end
return fsm]]
local API =
  [[return { require_key = { "pay" }, routes = { ["POST /*rest"] = function() return 418 end } }]]

local function started(nodes, ...)
  local c = cluster.new { nodes = nodes, flags = { ... } }
  c.app = c.folder .. "/app"
  shell.must("mkdir '%s'", c.app)
  cluster.write_file(c.app .. "/fsm.lua", FSM)
  cluster.write_file(c.app .. "/api.lua", API)
  return c:start()
end

local function post(c, path, body, headers)
  return assert(c:http("n1", "POST", path, body, { headers = headers, chunked = true }))
end

-- Returns the status and the JSON text of each line's outcome, in the order of the lines.
local function gather(c, lines, headers)
  local answer, outcomes = post(c, PATH, table.concat(lines, "\n"), headers), {}
  assert.equal(200, answer.status, answer.body)
  assert.equal("application/x-ndjson", answer.headers["content-type"])
  local rest = answer.body:gsub("%[(%d+),(%d+),([^\n]*)%]\n", function(position, status, body)
    assert.is_nil(outcomes[position + 1])
    outcomes[position + 1] = status .. " " .. body
    return ""
  end)
  assert.equal("", rest)
  assert.equal(#lines, #outcomes)
  return outcomes
end

local function alone(c, kind, name, arguments, headers)
  local answer = post(c, ("/v1/%s/%s"):format(kind, name), arguments, headers)
  local body = answer.status == 200 and answer.body or answer.body:match '^{"error":(.*)}$'
  return answer.status .. " " .. body
end

local function open_session(c, query)
  local answer = post(c, "/v1/sessions" .. (query or ""))
  return answer.body:match '"session":(%d+)' or answer.status
end

local function add(c, session, sequence)
  local key = ("$session.%s.%d"):format(session, sequence)
  return alone(c, "command", "add", "{}", { ["idempotency-key"] = key })
end

local function nested(depth) return ("["):rep(depth) .. ("]"):rep(depth) end

describe("a request with many calls", function()
  local c
  setup(function()
    cluster.run(function() c = started(1, "--access-log") end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("gives each call the outcome that it gets alone", function()
    local names = { "echo", "typed", "reject", "fail", "pay", "missing", "$exec", "$sql" }
    local arguments = {
      "{}",
      "null",
      '{"n":1}',
      '{"n":"one","list":[1,null,2.5]}',
      '{"status":429}',
      '{"status":503}',
      '{"a":{"$bytes":"/w=="},"b":{"\\u0024bytes":"/w=="},"c":"\\n"}',
      '{"a":1,"a":2}',
      '{"a":{"$float":"nan"}}',
      "{,",
      nested(128),
      nested(129),
    }
    local function without_place(text) return (text:gsub("the %a+, read as JSON: line.-: ", "")) end
    for _, kind in ipairs { "command", "query" } do
      local lines, expected = {}, {}
      for _, name in ipairs(names) do
        for _, text in ipairs(arguments) do
          lines[#lines + 1] = ('["%s","%s",%s]'):format(kind, name, text)
          expected[#lines] = without_place(alone(c, kind, name, text))
        end
      end
      for i, outcome in ipairs(gather(c, lines)) do
        assert.equal(expected[i], without_place(outcome), lines[i])
      end
    end
  end)

  cluster.it("rejects a line of the wrong form, and runs the others", function()
    local lines = {
      "",
      "{}",
      '["command","echo"]',
      '["call","echo",{}]',
      '["command",7,{}]',
      '["command","echo",{},"key",1]',
      '["command","echo",{},""]',
      '["command","echo",{},0]',
      '["command","echo",{},1]',
      '["command","echo",{},["key"]]',
      '["query","echo",{},1]',
      '["query","echo",{},"fresh"]',
      ('["query","%s",{}]'):format(("n"):rep(2000)),
      '["query","echo",[7],"stale"]\r',
    }
    local outcomes = gather(c, lines)
    assert.equal("200 [7]", table.remove(outcomes))
    for i, outcome in ipairs(outcomes) do
      assert.matches('^400 {"code":"bad_request"', outcome, lines[i])
    end
  end)

  cluster.it("shares its keys and sequence numbers with single requests", function()
    local session = open_session(c)
    local lines = { '["command","add",{},"k"]', '["command","add",{},5]' }
    local first = gather(c, lines, { ["moonclave-session"] = session })
    assert.are_not.equal(first[1], first[2])
    assert.same(first, gather(c, lines, { ["moonclave-session"] = session }))
    assert.equal(first[1], alone(c, "command", "add", "{}", { ["idempotency-key"] = "k" }))
    assert.equal(first[2], add(c, session, 5))
  end)

  cluster.it("applies each command once under a key that a proxy gives the request", function()
    local lines = { '["command","add",{}]', '["command","add",{}]', '["command","pay",{}]' }
    local first = gather(c, lines, { ["idempotency-key"] = "whole" })
    assert.are_not.equal(first[1], first[2])
    assert.matches("^200", first[3])
    assert.same(first, gather(c, lines, { ["idempotency-key"] = "whole" }))
    -- A proxy adds no key to a request with a session, so each command needs its number.
    assert.matches("^400", gather(c, lines, { ["moonclave-session"] = 1 })[1])
  end)

  cluster.it("runs no call if the whole request is wrong", function()
    local line, before = '["command","add",{}]\n', alone(c, "query", "count")
    assert.equal(400, post(c, PATH, "").status)
    assert.equal(413, post(c, PATH, line:rep(1025)).status)
    assert.equal(400, post(c, PATH .. "?wait=1s", line).status)
    assert.equal(400, post(c, PATH, line, { ["moonclave-sequence"] = 1 }).status)
    assert.equal(before, alone(c, "query", "count"))
  end)

  cluster.it("returns 1,024 outcomes, large ones too, and also over HTTP/1.0", function()
    local lines = {}
    for i = 1, 1024 do
      lines[i] = ('["query","large",{"n":%d}]'):format(i % 100 == 0 and 70000 or i)
    end
    for i, outcome in ipairs(gather(c, lines)) do
      assert.equal(#'200 ""' + (i % 100 == 0 and 70000 or i), #outcome)
    end
    local crowd <close>, body = sockets.crowd(), table.concat(lines, "\n")
    local request = ("POST %s HTTP/1.0\r\ncontent-length: %d\r\n\r\n%s"):format(
      PATH,
      #body,
      body
    )
    local text = crowd:open(c.nodes.n1.http_port, request):read_until()
    assert.equal(1024, select(2, text:gsub('\n%[%d+,200,"x+"%]', "")))
  end)

  cluster.it("has each call in the access log and in the metrics", function()
    local function queries()
      local metrics = c:http("n1", "GET", "/metrics").body
      return tonumber(metrics:match 'moonclave_http_request[%w_]*_count{kind="query"} (%d+)')
    end
    local before = queries()
    local body = '["command","add",{}]\n["query","reject",{}]\n["query","a secret",{}]'
    local id = post(c, PATH, body).headers["x-request-id"]
    assert.equal(before + 2, queries())
    local logged = cluster.eventually("the log has the request", function()
      local found = {}
      for text in c:log("n1"):gmatch("id " .. id .. ": request ([^\n]*)\n") do
        local line = json.decode(text)
        found[line.route .. (line.name or "")] =
          { line.status, line.role, #(line.indexes or {}) }
      end
      return found[PATH] and found["/v1/command/add"] and found
    end)
    assert.same({
      [PATH] = { 200, "admin", 0 },
      ["/v1/command/add"] = { 200, "admin", 1 },
      ["/v1/query/reject"] = { 409, "admin", 0 },
      ["/v1/query/"] = { 404, "admin", 0 },
    }, logged)
  end)

  cluster.it("is rejected by an app whose route replaces the path of a command", function()
    local headers = { ["moonclave-session"] = open_session(c), ["moonclave-sequence"] = 1 }
    cluster.write_file(
      c.app .. "/api.lua",
      [[return { routes = { ["POST /v1/command/add"] = function()
        return 418, { require("moonclave.cluster").command "add" } end } }]]
    )
    expect.exit(
      0,
      cluster.moonclave("deploy", c.app, "--addr", c:address "n1", "--yes", "--force")
    )
    local first = post(c, "/v1/command/add", "{}", headers)
    assert.equal(418, first.status)
    assert.equal(
      first.body,
      post(c, "/v1/command/add", "{}", headers).body,
      "a session's retry"
    )
    assert.equal(404, post(c, PATH, '["command","add",{}]').status)
    assert.equal(404, open_session(c, "?spare"))
  end)
end)

describe("a call that has to wait", function()
  cluster.it(
    "delays no other call of its request, and is logged if its client leaves",
    function()
      local c <close> = started(3, "--access-log")
      c:signal("n2", "sigstop")
      c:signal("n3", "sigstop")
      local body = '["command","add",{}]\n["query","echo",[7],"stale"]'
      local head =
        "POST %s?timeout=600 HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: %d\r\n\r\n"
      local request = head:format(PATH, #body) .. body
      local crowd <close> = sockets.crowd()
      local stays = crowd:open(c.nodes.n1.http_port, request)
      assert.is_nil(stays:read_until("[1,200,[7]]\n"):find "%[0,")
      do
        local others <close> = sockets.crowd()
        others:open(c.nodes.n1.http_port, request):read_until "[1,200,[7]]\n"
      end
      c:signal("n2", "sigcont")
      c:signal("n3", "sigcont")
      assert.matches("\n%[0,%d+,", (stays:read_until "\r\n0\r\n\r\n"))
      cluster.eventually(
        "the log has both commands",
        function() return select(2, c:log("n1"):gsub('"name":"add"', "")) == 2 end
      )
    end
  )
end)

describe("a session of a client library", function()
  cluster.it("is spare only while it would evict none that a retry may need", function()
    local c <close> = started(1, "--sessions-max=4")
    assert.is_string(open_session(c, "?spare"))
    assert.is_string(open_session(c, "?spare&timeout=5"))
    assert.equal(429, open_session(c, "?spare"))
    assert.is_string(open_session(c))
    assert.equal(400, open_session(c, "?sparse"))
  end)

  cluster.it("is not spare while a node of 1.2.0 could take its key for a new one", function()
    local c <close> = started(1, "--initial-level=7")
    assert.equal(429, open_session(c, "?spare"))
    expect.exit(0, cluster.moonclave("upgrade", "finalize", "--addr", c:address "n1", "--yes"))
    assert.is_string(open_session(c, "?spare"))
  end)

  cluster.it("calls a command unused only if it has certainly not been applied", function()
    local c <close> = started(1)
    local function is_unused(session, sequence)
      local outcome = add(c, session, sequence)
      assert.matches(
        '^409 {"code":"session_expired","message":"session %d+ is not open',
        outcome
      )
      return outcome:find '"unused":true' ~= nil
    end
    local closed, saved, backup = open_session(c), open_session(c), c.folder .. "/backup"
    assert.same({ "200 1", "200 2" }, { add(c, closed, 7), add(c, saved, 7) })
    assert.equal(200, c:http("n1", "DELETE", "/v1/sessions/" .. closed).status)
    assert.same({ false, true }, { is_unused(closed, 7), is_unused(closed, 8) })
    assert.is_true(is_unused(1, 1), "a session of another cluster")

    expect.exit(0, cluster.moonclave("backup", backup, "--addr", c:address "n1"))
    local later = open_session(c)
    expect.exit(0, cluster.moonclave("restore", backup, "--addr", c:address "n1", "--yes"))
    assert.same({ false, true }, { is_unused(saved, 7), is_unused(saved, 8) })
    assert.is_true(is_unused(later, 1))
    assert.is_false(is_unused(closed, 8), "the backup does not tell how far it came")
    assert.is_false(
      is_unused(1, 1),
      "a backup may have the effects of another cluster's session"
    )
  end)
end)
