-- api.access on a node with a secret: every kind of caller against every kind of entry point, over
-- HTTP, the public port and msgpack-RPC.
local base = require "native.base"
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local CALLERS = { "anonymous", "user", "read", "write", "operate", "admin" }
-- The token of each role is named "the-ROLE", and the user's id is "ann".

-- For each rule: who may call an entry point that reads, and who may call one that writes.
local ADMITTED = {
  public = {
    "anonymous user read write operate admin",
    "anonymous user read write operate admin",
  },
  user = { "user read write operate admin", "user write operate admin" },
  none = { "read write operate admin", "write operate admin" },
  write = { "write operate admin", "write operate admin" },
  operate = { "operate admin", "operate admin" },
  admin = { "admin", "admin" },
  internal = { "", "" },
  named = { "write admin", "write admin" },
  prefixed = { "read write operate admin", "write operate admin" },
  others = { "admin", "admin" },
}

-- Each rule has a command, a query, a SELECT, a module, two routes and a prefix, named after it.
local FILES = {}
FILES["rules.lua"] = [[
local lists = { named = { callers = { "ann", "the-write" } },
  prefixed = { callers = { "a*", "the-r*", "the-write*", "the-o*" } },
  others = { callers = { "the-", "write", "he-*", "THE-*", "the-writer", "the-reader*" } } }
return { "public", "user", "none", "write", "operate", "admin", "internal",
  "named", "prefixed", "others",
  access_of = function(rule) return lists[rule] or rule ~= "none" and rule or nil end }]]
FILES["fsm.lua"] = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql = { tables = { t = { columns = { k = "string" }, key = { "k" } } }, queries = {} }
local function run() return "ran" end
local function module()
  return { commands = { set = run, tick = run, fix = run }, queries = { get = run }, api = "hooks",
    declare = { tick = { access = "internal" }, fix = { access = "operate" } } }
end
for _, rule in ipairs(require "rules") do
  fsm.commands["set_" .. rule], fsm.queries["get_" .. rule] = run, run
  fsm.sql.queries["select_" .. rule] = "SELECT k FROM t"
  for _, prefix in ipairs { "set_", "get_", "select_" } do
    fsm.declare[prefix .. rule] = { access = require "rules".access_of(rule) }
  end
  fsm.use(rule, module)
end
for _, name in ipairs { "fail", "broken", "who", "me" } do fsm.declare[name] = { access = "public" } end
fsm.use("read", module)
fsm.use("mixed", module)
local function who(_, _, ctx)
  return ("%s/%s/%s"):format(ctx.caller.role, ctx.caller.name, ctx.user and ctx.user.id or "")
end
fsm.commands.who, fsm.queries.me = who, who
function fsm.commands.note(state, _, ctx) state.noted = who(state, _, ctx) end
function fsm.commands.note_soon(_, _, ctx) ctx.after(0, "note") end
function fsm.queries.noted(state) return state.noted end
function fsm.queries.runs(state) return state.runs or 0 end
function fsm.commands.fail() error "private words" end
function fsm.queries.broken() error "private words" end
return fsm]]
FILES["hooks.lua"] = [[
return function(name) return { routes = { ["PUT /hooks/" .. name] = function() return 200 end } } end]]
FILES["api.lua"] = [[
local api = { routes = {}, access = { ["read.*"] = "read",
  ["mixed.*"] = "admin", ["mixed.get"] = "public", ["PUT /*"] = "public",
  ["GET /below/public/staff/*"] = "operate" } }
function api.authenticate(request) return request.headers["x-user"] and { id = "ann" } end
api.token_header = "X-Token"
local function run() return 200 end
for _, rule in ipairs(require "rules") do
  local access = require "rules".access_of(rule)
  for _, route in ipairs { "GET /@/:id", "POST /@/:id" } do
    api.routes[route:gsub("@", rule)] = { access = access, handler = run }
  end
  api.routes[("GET /below/%s/a/:b"):format(rule)] = run
  api.access[rule .. ".*"], api.access[("GET /below/%s/*"):format(rule)] = access, access
end
api.routes["GET /below/public/staff/a"], api.routes["OPTIONS /a"] = run, run
api.routes["POST /search"] = { access = "read", handler = run }
api.routes["GET /below/admin/open"] = { access = "public", handler = run }
api.routes["PUT /who"] = function() return 200, { require("moonclave.cluster").command "who" } end
api.routes["PUT /exec"] = function()
  return 200, { pcall(require("moonclave.cluster").command, "$exec", { code = "state.runs = -1" }) }
end
api.routes["PUT /snapshot"] = function()
  return 200, { select(2, pcall(require("moonclave.cluster").admin, "snapshot")) }
end
api.routes["GET /healthz"] = { access = "public", handler = function() return 200, "the app's" end }
return api]]

local GATHER = "POST /v1/command/$calls"
local c, public_port

local function token(caller)
  if caller == "anonymous" or caller == "user" then return nil end
  return assert(secret.token(c.folder .. "/secret", caller, "the-" .. caller, 4102444800))
end

local function http(caller, request, headers, body, port)
  local method, path = request:match "(%u+) (.*)"
  headers = headers or {}
  headers["x-user"] = caller == "user" and "ann" or nil
  if not headers["x-token"] then
    headers.authorization = token(caller) and "Bearer " .. token(caller)
  end
  local client = cluster.client(port or c.nodes.n1.http_port)
  local answer =
    assert(client:request(method, path, body, { headers = headers, chunked = true }))
  client:close()
  return answer
end

local function public(caller, request, headers, body)
  return http(caller, request, headers, body, public_port)
end

-- Returns the error and the result of one call.
local function rpc(caller, method, options, arguments)
  local socket = uv.new_tcp()
  local function call(...)
    socket:write(base.pack { 0, 1, ... })
    local _, bytes = cluster.await(function(resume) socket:read_start(resume) end)
    socket:read_stop()
    return base.unpack(bytes)
  end
  assert.is_nil(
    cluster.await(function(resume) socket:connect("127.0.0.1", c.nodes.n1.port, resume) end)
  )
  if token(caller) then call("auth", { token(caller) }) end
  local answer = call(method, { arguments or {}, options })
  socket:close()
  return type(answer[3]) == "table" and answer[3].code, answer[4]
end

-- Each of these returns true if the call ran, and fails unless a rejection has the right code.
local ADMITS = {}

function ADMITS.HTTP(caller, request, headers, port)
  local answer = http(caller, request, headers, nil, port)
  if answer.status == 200 then return true end
  assert.equal(caller == "anonymous" and 401 or 403, answer.status, answer.body)
end

ADMITS["HTTP with api.token_header"] = function(caller, request, _, port)
  return ADMITS.HTTP(caller, request, { ["x-token"] = token(caller) }, port)
end

-- Makes the call as one of many. Only a token may do that, and others then send it alone.
ADMITS["HTTP with many calls"] = function(caller, request, headers, port)
  local line = ('["%s","%s",{}]'):format(request:match "/v1/(%a+)/(.*)")
  local answer = http(caller, GATHER, headers, line, port)
  assert.equal(token(caller) and 200 or 403, answer.status, answer.body)
  if not token(caller) then return ADMITS.HTTP(caller, request, headers, port) end
  if answer.body:find "^%[0,200," then return true end
  assert.matches("^%[0,403,", answer.body)
end

function ADMITS.RPC(caller, method)
  local code = rpc(caller, method)
  if not code then return true end
  assert.equal(token(caller) and "forbidden" or "unauthorized", code)
end

local function admitted(protocol, request, port)
  local callers = {}
  for _, caller in ipairs(CALLERS) do
    if ADMITS[protocol](caller, request, nil, port) then callers[#callers + 1] = caller end
  end
  return table.concat(callers, " ")
end

local READS, WRITES = 1, 2
local ENTRY_POINTS = { -- @ stands for the rule
  { "HTTP", WRITES, "POST /v1/command/set_@" },
  { "HTTP", READS, "GET /v1/query/get_@" },
  { "HTTP", READS, "POST /v1/query/get_@" },
  { "HTTP", READS, "GET /v1/query/get_@?wait=1s" },
  { "HTTP", READS, "GET /v1/query/select_@" },
  { "HTTP", READS, "GET /@/1" },
  { "HTTP", READS, "HEAD /@/1" },
  { "HTTP", WRITES, "POST /@/1" },
  { "HTTP", READS, "GET /below/@/a/1" },
  { "HTTP", READS, "GET /%62elow/@/a/1" },
  { "HTTP", WRITES, "POST /v1/command/@.set", in_module = true },
  { "HTTP", READS, "GET /v1/query/@.get", in_module = true },
  { "HTTP", WRITES, "PUT /hooks/@", in_module = true },
  { "HTTP with api.token_header", WRITES, "POST /v1/command/set_@" },
  { "HTTP with api.token_header", READS, "GET /v1/query/get_@" },
  { "HTTP with api.token_header", READS, "GET /@/1" },
  { "HTTP with api.token_header", WRITES, "POST /@/1" },
  { "HTTP with many calls", WRITES, "POST /v1/command/set_@" },
  { "HTTP with many calls", READS, "POST /v1/query/get_@" },
  { "HTTP with many calls", READS, "POST /v1/query/select_@" },
  { "HTTP with many calls", WRITES, "POST /v1/command/@.set", in_module = true },
  { "RPC", WRITES, "set_@" },
  { "RPC", WRITES, "command/set_@" },
  { "RPC", READS, "get_@" },
  { "RPC", READS, "query/select_@" },
  { "RPC", READS, "live/get_@" },
  { "RPC", WRITES, "@.set", in_module = true },
  { "RPC", READS, "@.get", in_module = true },
}

setup(function()
  cluster.run(function()
    c = cluster.new { nodes = 1 }
    c.app, c.flags = c.folder .. "/app", { "--secret-file=" .. c.folder .. "/secret" }
    public_port = cluster.free_port(c.claims)
    table.insert(c.flags, "--public-http=127.0.0.1:" .. public_port)
    cluster.write_file(c.folder .. "/secret", secret.make())
    shell.must("chmod 600 '%s/secret' && mkdir '%s'", c.folder, c.app)
    for name, text in pairs(FILES) do
      cluster.write_file(c.app .. "/" .. name, text)
    end
    c:start()
  end)
end)

teardown(function()
  cluster.run(function() c:close() end)
end)

describe("api.access", function()
  for _, row in ipairs(ENTRY_POINTS) do
    local protocol, kind, request = table.unpack(row)
    cluster.it(
      ("admits exactly the callers of each rule to %s over %s"):format(
        request:gsub("@", "RULE"),
        protocol
      ),
      function()
        for rule in pairs(ADMITTED) do
          local expected =
            ADMITTED[row.in_module and rule == "none" and "operate" or rule][kind]
          if not protocol:find "^HTTP" then expected = expected:gsub("^.*user ", "") end
          assert.equal(expected, admitted(protocol, (request:gsub("@", rule))), rule)
        end
      end
    )
  end

  for _, row in ipairs {
    { "prefers a name to its module", "GET /v1/query/mixed.get", ADMITTED.public[READS] },
    { "prefers a route to a prefix", "GET /below/admin/open", ADMITTED.public[READS] },
    { "prefers the longer of two prefixes", "GET /below/public/staff/a", "operate admin" },
    {
      "keeps the internal names of a public module closed",
      "POST /v1/command/public.tick",
      "",
    },
    {
      "gives no command of a module to the role read",
      "POST /v1/command/read.set",
      "write operate admin",
    },
    {
      "gives no PUT route of a module to the role read",
      "PUT /hooks/read",
      "write operate admin",
    },
    {
      "keeps a module's internal names from its named callers",
      "POST /v1/command/named.tick",
      "",
    },
    {
      "leaves a module's repairs to operators if it has named callers",
      "POST /v1/command/named.fix",
      "operate admin",
    },
    { "can give a POST route to the role read", "POST /search", "read write operate admin" },
  } do
    cluster.it(row[1], function() assert.equal(row[3], admitted("HTTP", row[2])) end)
  end

  cluster.it("tells a caller that it is not listed, and rejects a renamed token", function()
    local path = "/v1/command/set_named"
    assert.matches("does not list the%-operate among", http("operate", "POST " .. path).body)
    local headers =
      { authorization = "Bearer " .. token("operate"):gsub("the%-operate", "ann") }
    assert.equal(401, c:http("n1", "POST", path, nil, { headers = headers }).status)
  end)

  cluster.it("has its named callers in the OpenAPI document", function()
    local document = http("read", "GET /v1/openapi.json").body
    for path, role in pairs {
      ["/v1/command/set_named"] = "write",
      ["/below/named/a/{b}"] = "read",
    } do
      local operation = document:match('"' .. path .. '":%b{}')
      assert.matches('"x-callers":["ann","the-write"]', operation, 1, true)
      assert.matches('"x-role":"' .. role, operation, 1, true)
    end
  end)

  cluster.it("does not open the node's own paths", function()
    for _, request in ipairs { "GET /v1/status", "POST /v1/sessions", "POST /v1/sql" } do
      assert.equal(401, http("anonymous", request).status)
      assert.equal(request:find "sql" and 403 or 401, http("user", request).status)
    end
  end)

  cluster.it("also applies to an OPTIONS request that looks like a preflight", function()
    local headers = { ["access-control-request-method"] = "GET" }
    assert.equal(401, http("anonymous", "OPTIONS /a", headers).status)
  end)

  cluster.it("does not propose a command whose rule the node cannot know", function()
    local before = select(2, rpc("read", "status")).commit_index
    assert.equal("no_such_command", (rpc("write", "command/later.set")))
    assert.equal(assert(before), select(2, rpc("read", "status")).commit_index)
  end)
end)

describe("the public port", function()
  -- Every token counts as at most `write` there, which changes whom these rules admit.
  local NARROWED = { operate = "", admin = "", others = "", named = "write" }

  local function expected(rule, kind)
    if rule == "prefixed" then return (ADMITTED[rule][kind]:gsub(" admin", "")) end
    return NARROWED[rule] or ADMITTED[rule][kind]
  end

  for _, row in ipairs(ENTRY_POINTS) do
    local protocol, kind, request = table.unpack(row)
    local title = "admits the callers of each rule, but none as an operator, to %s over %s"
    if protocol:find "^HTTP" then
      cluster.it(title:format(request:gsub("@", "RULE"), protocol), function()
        for rule in pairs(ADMITTED) do
          local wanted = expected(row.in_module and rule == "none" and "operate" or rule, kind)
          assert.equal(wanted, admitted(protocol, request:gsub("@", rule), public_port), rule)
        end
      end)
    end
  end

  cluster.it("has none of the node's own paths but those that clients need", function()
    local served = " /v1/command/ /v1/command/$calls /v1/query/ /v1/live"
      .. " /v1/sessions /v1/sessions/ /readyz /healthz "
    local requests =
      { "GET /", "GET /ui", "GET /ui/", "GET /ui/main.js", "GET /ui/docs/", "GET /docs/" }
    for verb, path in
      shell.read("src/node/server/operations.c"):gmatch '"(%u+)[%u, ]*",%s+"(/.-)"'
    do
      if not served:find(" " .. path .. " ", 1, true) then
        requests[#requests + 1] = verb .. " " .. path:gsub("/$", "/snapshot")
      end
    end
    assert.is_true(#requests > 30)
    for _, caller in ipairs(CALLERS) do
      for _, request in ipairs(requests) do
        assert.equal(404, public(caller, request).status, caller .. " " .. request)
      end
      assert.equal(200, public(caller, "GET /readyz").status)
      assert.equal(200, public(caller, "GET /v1/client.js").status)
      assert.equal("the app's", public(caller, "GET /healthz").body)
    end
    assert.equal(200, public("write", "POST /v1/sessions").status)
  end)

  cluster.it("lets nobody call a built-in name or a module's repair", function()
    for path in
      ([[command/$exec command/%24exec command/$failures.retry
      command/$failures.dismiss command/public.fix query/$sql query/$failures]]):gmatch "%S+"
    do
      assert.equal("", admitted("HTTP", "POST /v1/" .. path, public_port), path)
      local decoded = "POST /v1/" .. path:gsub("%%24", "$")
      assert.equal("", admitted("HTTP with many calls", decoded, public_port), path)
    end
  end)

  cluster.it("gives an admin's token the role write, also in a handler", function()
    assert.equal('["write/the-admin/"]', public("admin", "PUT /who").body)
    assert.matches("at most the role write", public("admin", "PUT /snapshot").body)
    local as_bob = { ["moonclave-user"] = '{"id":"bob"}' }
    assert.equal(403, public("admin", "GET /v1/query/me", as_bob).status)
  end)
end)

describe("a one-off transaction", function()
  local REQUEST = { code = "state.runs = (state.runs or 0) + 1 return 6 * 7 .. ' ran'" }
  local JSON = ('{"code":"%s"}'):format(REQUEST.code)

  local function post(path, body, user)
    return function(caller)
      return http(caller, "POST " .. path, { ["moonclave-user"] = user }, body or JSON).body
    end
  end
  local function call(method, options)
    return function(caller)
      local code, report = rpc(caller, method, options, REQUEST)
      return code or report.result
    end
  end
  local function runs() return http("read", "GET /v1/query/runs").body end

  -- An entry point, a function that returns its response, and a pattern for an admin's response.
  for _, row in ipairs {
    { "/v1/exec", post "/v1/exec", "42 ran" },
    { "/v1/command", post "/v1/command/$exec", "42 ran" },
    { "an escaped path", post "/v1/command/%24exec", "42 ran" },
    { "RPC", call "command/$exec", "42 ran" },
    { "RPC without a kind", call "$exec", "no_such" },
    { "a query", post "/v1/query/$exec", "no_such_command" },
    { "a long poll", post "/v1/query/$exec?wait=1s", "no_such_command" },
    { "a live query", call "live/$exec", "no_such_command" },
    { "HTTP as a user", post("/v1/exec", JSON, '{"id":"bob"}'), "forbidden" },
    { "RPC as a user", call("command/$exec", { user = { id = "bob" } }), "forbidden" },
    {
      "a handler",
      function(caller) return http(caller, "PUT /exec").body end,
      "only an operator",
    },
  } do
    local name, send, wanted = table.unpack(row)
    local is_open = wanted == "42 ran"
    cluster.it(
      ("runs for %s through %s"):format(is_open and "admins only" or "nobody", name),
      function()
        for _, caller in ipairs(CALLERS) do
          local before, response = runs(), send(caller)
          if caller == "admin" then
            assert.matches(wanted, response)
          else
            assert.not_matches("42 ran", response)
            assert.not_matches("a transaction needs", response) -- It has not reached the log.
          end
          assert.equal(is_open and caller == "admin" and 1 or 0, runs() - before, caller)
        end
      end
    )
  end

  cluster.it("is an event, whose caller and reason are hidden from the role read", function()
    rpc("admin", "command/$exec", nil, { code = "", reason = "ticket 7" })
    rpc("admin", "command/$exec", nil, { code = "", reason = "a preview", dry_run = true })
    rpc("operate", "command/$exec", nil, { code = "", reason = "forbidden" })
    local function newest(caller)
      local _, page = rpc(caller, "events", nil, { after = 0, wait_ms = 0, types = { "exec" } })
      return page.events[#page.events].data
    end
    assert.equal("ticket 7", newest("operate").reason)
    assert.equal("the-admin", newest("operate").identity)
    local hidden = "(needs the role operate)"
    assert.same({ address = hidden, identity = hidden, reason = hidden }, newest "read")
  end)
end)

describe("an anonymous client", function()
  cluster.it("cannot tell a closed name from one that does not exist", function()
    local missing = http("anonymous", "POST /v1/command/missing").body
    assert.equal(missing, http("anonymous", "POST /v1/command/set_internal").body)
    assert.equal(missing, http("anonymous", "POST /v1/command/set_admin").body)
  end)

  cluster.it("does not see the text of a Lua error", function()
    for _, request in ipairs {
      "POST /v1/command/fail",
      "GET /v1/query/broken",
      "GET /v1/query/broken?wait=1s",
    } do
      local body = http("anonymous", request).body
      assert.matches("command_failed", body)
      assert.not_matches("private words", body)
    end
  end)

  cluster.it("cannot use an idempotency key that others could guess", function()
    local answer =
      http("anonymous", "POST /v1/command/set_public", { ["idempotency-key"] = "1" })
    assert.matches("send a random key", answer.body)
  end)
end)

describe("ctx.caller", function()
  cluster.it("names the client in every protocol, also through a handler", function()
    for caller, expected in pairs {
      anonymous = "anonymous//",
      user = "user/ann/ann",
      read = "read/the-read/",
      admin = "admin/the-admin/",
    } do
      for _, request in ipairs {
        "POST /v1/command/who",
        "GET /v1/query/me",
        "GET /v1/query/me?wait=1s",
        "PUT /who",
      } do
        assert.matches('"' .. expected .. '"', http(caller, request).body, 1, true)
      end
      for _, name in ipairs(token(caller) and { "who", "me" } or {}) do
        assert.equal(expected, (select(2, rpc(caller, name))))
      end
    end
  end)

  cluster.it("is the app itself in a timer that a client has set", function()
    rpc("admin", "note_soon")
    cluster.eventually(
      "the timer runs",
      function() return select(2, rpc("read", "noted")) == "internal//" end
    )
  end)
end)

describe("a call as a given user", function()
  local function as_bob(caller, request, json, body)
    return http(caller, request, { ["moonclave-user"] = json or '{"id":"bob"}' }, body)
  end

  cluster.it("has that ctx.user, keeps the admin as its caller, and is audited", function()
    assert.equal('"admin/the-admin/bob"', as_bob("admin", "POST /v1/command/who").body)
    assert.equal(
      '[0,200,"admin/the-admin/bob"]\n',
      as_bob("admin", GATHER, nil, '["command","who",{}]').body
    )
    assert.same(
      { false, "admin/the-admin/bob" },
      { rpc("admin", "me", { user = { id = "bob" } }) }
    )
    cluster.eventually(
      "the log has the call",
      function() return c:log "n1":find "the%-admin at %S+ asks for who as the user bob" end
    )
  end)

  cluster.it("is forbidden to all callers but admins", function()
    for _, caller in ipairs { "anonymous", "user", "read", "write", "operate" } do
      assert.equal(403, as_bob(caller, "GET /v1/query/me").status)
      assert.matches("forbidden", as_bob(caller, GATHER, nil, '["query","me",{}]').body)
    end
    assert.equal("forbidden", (rpc("operate", "who", { user = { id = "bob" } })))
  end)

  cluster.it("is rejected if the user could not make it, or if it is malformed", function()
    assert.equal(403, as_bob("admin", "GET /v1/query/get_none").status)
    assert.equal(400, as_bob("admin", "PUT /who").status)
    for _, json in ipairs { "bob", '"bob"', '{"id":7}', "null" } do
      assert.equal(400, as_bob("admin", "GET /v1/query/me", json).status)
    end
  end)
end)
