-- The `audit` events of a node with a secret, for every way in which a request can arrive.
local base = require "native.base"
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local FILES = {}
FILES["fsm.lua"] = [[
local fsm = require "moonclave.fsm" { version = 1 }
local function run() return "ran" end
fsm.sql = { tables = { t = { columns = { k = "string" }, key = { "k" } } },
  queries = { rows = "SELECT k FROM t" } }
fsm.commands.wipe, fsm.commands.put = run, run
fsm.queries.report, fsm.queries.ledger, fsm.queries.get = run, run, run
for name, access in pairs { wipe = "admin", report = "operate", ledger = "operate",
  rows = "operate", get = "public" } do
  fsm.declare[name] = { access = access }
end
for _, name in ipairs { "plain", "closed" } do
  fsm.use(name, function()
    return { commands = { set = run, fix = run }, queries = { get = run, list = run },
      api = "hooks", declare = { fix = { access = "operate" } } }
  end)
end
return fsm]]
FILES["hooks.lua"] = [[
return function(name)
  return { routes = { ["PUT /hooks/" .. name] = function() return 200 end } }
end]]
FILES["api.lua"] = [[
local cluster = require "moonclave.cluster"
local function run() return 200 end
return {
  access = { ["closed.*"] = "operate", ["plain.list"] = "operate", ["GET /staff/*"] = "operate" },
  routes = {
    ["GET /staff/list"] = run,
    ["GET /open"] = run,
    ["POST /wipe"] = { access = "admin",
      handler = function() return 200, cluster.command "wipe" end },
    ["POST /snapshot"] = function() return 200, cluster.admin "snapshot" end,
  },
}]]

local c

local function token(name)
  return assert(secret.token(c.folder .. "/secret", "admin", name, 4102444800))
end

-- Sends each message on one new connection, and returns the first bytes of the last response.
local function exchange(port, ...)
  local socket, bytes = uv.new_tcp(), nil
  assert.is_nil(cluster.await(function(resume) socket:connect("127.0.0.1", port, resume) end))
  for _, message in ipairs { ... } do
    socket:write(message)
    bytes = select(2, cluster.await(function(resume) socket:read_start(resume) end))
    socket:read_stop()
  end
  socket:close()
  return bytes
end

-- Each of these returns a function that sends the request under a token's name. It must succeed.
local function http(line, body, header)
  return function(name)
    local request = ("%s HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer %s\r\n%s"):format(
      line,
      token(name),
      header and header .. "\r\n" or ""
    ) .. ("content-length: %d\r\n\r\n%s"):format(#(body or ""), body or "")
    assert.matches("^HTTP/1.1 200", exchange(c.nodes.n1.http_port, request))
  end
end

local function rpc(method, arguments, options)
  return function(name)
    local auth = base.pack { 0, 1, "auth", { token(name) } }
    local call = base.pack { 0, 2, method, { arguments or {}, options } }
    assert.matches("^\x94\1\2\xc0", exchange(c.nodes.n1.port, auth, call))
  end
end

local SELECT, SELECT_JSON = { sql = "SELECT k FROM t" }, '{"sql":"SELECT k FROM t"}'
local DRY_RUN = { code = "return 1", reason = "a test", dry_run = true }
local DRY_RUN_JSON = '{"code":"return 1","reason":"a test","dry_run":true}'
local AS_BOB = 'moonclave-user: {"id":"bob"}'

-- The title, the request, and the `asked` of its events. The request is sent twice, which is a
-- series unless the row says `each`.
local WAYS = {
  { "/v1/sql", http("POST /v1/sql", SELECT_JSON), "/v1/sql" },
  { "/v1/query/$sql", http("POST /v1/query/$sql", SELECT_JSON), "query/$sql" },
  { "$sql in a URL", http "GET /v1/query/%24sql?sql=SELECT+1", "query/$sql" },
  { "query/$sql over RPC", rpc("query/$sql", SELECT), "query/$sql" },
  { "live/$sql over RPC", rpc("live/$sql", SELECT), "query/$sql" },
  { "/v1/exec", http("POST /v1/exec", DRY_RUN_JSON), "/v1/exec" },
  { "/v1/command/$exec", http("POST /v1/command/$exec", DRY_RUN_JSON), "command/$exec" },
  { "command/$exec over RPC", rpc("command/$exec", DRY_RUN), "command/$exec" },
  { "/v1/failures", http "GET /v1/failures", "/v1/failures" },
  { "/v1/query/$failures", http "GET /v1/query/$failures", "query/$failures" },
  { "a page of the state", http("POST /v1/state", "{}"), "/v1/state" },

  { "a declared command", http "POST /v1/command/wipe", "command/wipe" },
  {
    "a command with a key",
    http("POST /v1/command/wipe", "", "idempotency-key: k"),
    "command/wipe",
  },
  { "a declared command over RPC", rpc "command/wipe", "command/wipe" },
  { "a command's bare name over RPC", rpc "wipe", "command/wipe" },
  { "a declared query", http "GET /v1/query/report", "query/report" },
  { "a declared query with HEAD", http "HEAD /v1/query/report", "query/report" },
  { "a declared SELECT", http "GET /v1/query/rows", "query/rows" },
  { "a declared query over RPC", rpc "query/report", "query/report" },
  { "a query's bare name over RPC", rpc "report", "query/report" },
  { "a long poll", http "GET /v1/query/report?wait=1s", "query/report" },
  { "a stream", http "GET /v1/query/report?live", "query/report" },
  { "a live query over RPC", rpc "live/report", "query/report" },
  {
    "a batch of live queries",
    http("POST /v1/live", '[{"query":"report"},{"query":"get"},{"query":"ledger"}]'),
    "query/report, query/ledger",
  },

  { "a declared route", http "POST /wipe", "/wipe", each = true },
  { "a route below a restricted prefix", http "GET /staff/list", "/staff/list", each = true },
  { "a command that its module restricts", rpc "plain.fix", "command/plain.fix" },
  { "a module's query that api.access names", rpc "plain.list", "query/plain.list" },
  { "a command of a module that api.access names", rpc "closed.set", "command/closed.set" },
  {
    "a route of a module that api.access names",
    http "PUT /hooks/closed",
    "/hooks/closed",
    each = true,
  },

  {
    "a call as a user",
    http("GET /v1/query/get", "", AS_BOB),
    "get as the user bob",
    each = true,
  },
  {
    "a call as a user over RPC",
    rpc("get", {}, { user = { id = "bob" } }),
    "get as the user bob",
    each = true,
  },
  { "an admin action", http "POST /v1/admin/snapshot", "/v1/admin/snapshot", each = true },
  { "an admin action over RPC", rpc "admin/snapshot", "admin/snapshot", each = true },
  { "an admin action of a route", http "POST /snapshot", "admin/snapshot", each = true },

  { "an ordinary command", http "POST /v1/command/put" },
  { "an ordinary query", rpc "get" },
  { "an ordinary route", http "GET /open" },
  { "a command under a module's default", http "POST /v1/command/plain.set" },
  { "a query under a module's default", rpc "plain.get" },
  { "a route under a module's default", http "PUT /hooks/plain" },
}

-- Returns what this identity has asked for, according to the log.
local function recorded(name)
  local last, asked = ("marker-%d"):format(uv.hrtime()), {}
  http("POST /v1/state", "{}")(last)
  cluster.eventually(
    "the log is complete",
    function() return c:log "n1":find(last, 1, true) end
  )
  for what in c:log "n1":gmatch(" " .. name .. " at %S+ asks for ([^\n]*)") do
    asked[#asked + 1] = what
  end
  return table.concat(asked, ", ")
end

local function start(...)
  c = cluster.new { nodes = 1 }
  c.app, c.flags = c.folder .. "/app", { "--secret-file=" .. c.folder .. "/secret", ... }
  cluster.write_file(c.folder .. "/secret", secret.make())
  shell.must("chmod 600 '%s/secret' && mkdir '%s'", c.folder, c.app)
  for name, text in pairs(FILES) do
    cluster.write_file(c.app .. "/" .. name, text)
  end
  c:start()
end

local function stop()
  cluster.run(function() c:close() end)
end

describe("a node with a secret", function()
  setup(function() cluster.run(start) end)
  teardown(stop)

  for number, way in ipairs(WAYS) do
    local title, send, asked = table.unpack(way)
    local claim = way.each and "records each request for "
      or asked and "records one audit event for a series of requests for "
      or "records no audit event for "
    cluster.it(claim .. title, function()
      local name = "caller" .. number
      send(name)
      assert.equal(asked or "", recorded(name))
      send(name)
      assert.equal(way.each and asked .. ", " .. asked or asked or "", recorded(name))
    end)
  end
end)

describe("a node that cannot read the access rules", function()
  teardown(stop)

  cluster.it("records an admin's call of a command that fsm.lua declares for admins", function()
    start "--api-workers=0"
    rpc "put" "ann"
    rpc "wipe" "ann"
    assert.equal("command/wipe", recorded "ann")
  end)
end)
