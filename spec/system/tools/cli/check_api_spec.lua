-- The traps that `moonclave check` finds in api.lua, and the ordinary code that it accepts.
-- A line that ends with `-- found` must have a finding, and no other line may have one.
local json = require "moonclave.json"
local shell = require "support.shell"

local folder = shell.folder()

local FSM = [[
local fsm, types = require "moonclave.fsm" { version = 1 }, require "moonclave.types"
for _, name in ipairs { "debit", "notify", "take", "plain", "patch", "nested", "inner" } do
  fsm.commands[name] = function() end
end
function fsm.queries.balance() end
local PHONE = { phone = "string?" }
fsm.declare.plain = { arguments = PHONE }
fsm.declare.patch = { arguments = types.patch(PHONE) }
fsm.declare.nested = { arguments = { changes = PHONE } }
fsm.declare.inner = { arguments = { changes = types.patch(PHONE) } }
%s
return fsm]]
local QUEUE = 'fsm.use("jobs", require "moonclave.queue", { action = "nothing" })'
local WORKFLOW = [[
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.order(flow)
  flow:call("returned", {}, { irreversible = true })
  local reply = flow:call("judged_later", {}, { irreversible = true })
  assert(reply.status == 200)
end]]

local HEAD = 'local cluster, http = require "moonclave.cluster", require "moonclave.http" '
  .. 'local json, types = require "moonclave.json", require "moonclave.types" '
  .. "local api = { routes = {}, actions = { nothing = print } } "
  .. "local routes, actions = api.routes, api.actions "
  .. 'local TO = { url = "http://127.0.0.1:9" } '

local function expect(rule, code, more)
  local files = more or {}
  files["fsm.lua"] = FSM:format(rule == "response" and WORKFLOW or QUEUE)
  files["api.lua"] = HEAD .. code .. "\nreturn api"
  shell.must("rm -rf '%s/app' && mkdir '%s/app'", folder.path, folder.path)
  shell.write_files(folder.path .. "/app", files)
  local _, output =
    shell.run("'%s' check '%s/app' --entries 0 --json", shell.program, folder.path)

  local wanted, found, texts = {}, {}, {}
  for path, text in pairs(files) do
    for number, line in ipairs(shell.lines(text)) do
      if line:find "%-%- found$" then wanted[("%s:%d %s"):format(path, number, rule)] = true end
    end
  end
  for _, one in ipairs(assert(json.decode(output), output).findings) do
    if not one.note then
      found[("%s:%d %s"):format(one.file, one.line, one.rule)] = true
      texts[#texts + 1] = one.text
    end
  end
  assert.same(wanted, found, code .. "\n" .. table.concat(texts, "\n"))
  return texts[1]
end

teardown(function() folder.remove() end)

describe("moonclave check, about the responses of http.request,", function()
  it("finds those whose status is never read", function()
    local code = [[
      function api.actions.asserted() assert(http.request(TO)) end -- found
      function actions.bare() http.request(TO) end -- found
      function actions.tested() local r, err = http.request(TO) if not r then error(err) end end -- found
      function actions.parsed() return assert(assert(http.request(TO)):json()) end -- found
      function actions.text() local r = assert(http.request(TO)) return r.body end -- found
      function actions.returned() return assert(http.request(TO)) end -- found
      function actions.caught() local ok, r = pcall(http.request, TO) assert(ok and r) end -- found
      function actions.second()
        assert(assert(http.request(TO)).status == 200)
        assert(http.request(TO)) -- found
      end
      local function post() return assert(http.request(TO)) end
      function actions.careful() assert(post().status == 200) end
      function actions.careless() post() end -- found
      local request = http.request
      actions.renamed = function() assert(request(TO)) end -- found
      local mail = require "mail"
      function actions.elsewhere() mail.send(TO) end
      actions.member = mail.deliver
      local function logged(f) return function(...) log "called" return f(...) end end
      actions.wrapped = logged(function() assert(http.request(TO)) end) -- found
      routes["POST /pay"] = function()
        assert(http.request(TO)) -- found
        cluster.command "debit"
      end]]
    local mail = [[local M, http = {}, require "moonclave.http"
      function M.send(to) assert(http.request(to)) end -- found
      function M.deliver(to) assert(http.request(to)) end -- found
      function M.ping(to) http.request(to) end
      return M]]
    assert.matches(
      "assert(response.status",
      expect("response", code, { ["mail.lua"] = mail }),
      1,
      true
    )
  end)

  it(
    "accepts those that are checked in any way, or that do not matter",
    function()
      expect(
        "response",
        [[
      function actions.plain() local r = assert(http.request(TO)) assert(r.status == 200) end
      function actions.chained() return assert(http.request(TO)).status end
      function actions.later() local r for _ = 1, 2 do r = http.request(TO) end return r.status end
      function actions.logged() local r = http.request(TO) log(r and r.status) end
      local function checked(r, err) assert(r, err) assert(r.status < 300) return r end
      function actions.helper() return checked(http.request(TO)):json() end
      function actions.field() assert(assert(assert(http.request(TO)):json()).ok) end
      function actions.branch() local data = json.decode_plain(http.request(TO).body) if data.error then error "no" end end
      function actions.text() assert(http.request(TO).body == "OK") end
      function actions.search() assert(http.request(TO).body:find "accepted") end
      function actions.either() return http.request(TO):json().id or error "no id" end
      function actions.protected() local ok, r = pcall(http.request, TO) assert(ok and r.status == 200) end
      function actions.optional() pcall(http.request, TO) end
      function actions.judged_later() return assert(http.request(TO)) end
      function actions.listed() local all = { http.request(TO) } assert(all[1].status == 200) end
      local function twice(f) return f() or f() end
      function actions.callback() assert(twice(function() return http.request(TO) end).status) end
      local client = {}
      function client:post() return http.request(self.to) end
      function actions.method() assert(client:post().status == 200) end
      function actions.ignored() http.request(TO) end -- check: ignore
      routes["GET /proxy"] = function() return 200, assert(http.request(TO)).body end
      api.tasks = { heartbeat = function() while true do http.request(TO) sleep(1000) end end }]]
      )
    end
  )
end)

describe("moonclave check, about json.decode,", function()
  it("finds it on any part of a request", function()
    local code = [[
      routes["POST /a"] = function(r) cluster.command("debit", json.decode(r.body)) end -- found
      routes["POST /b"] = { handler = function(r) local text = r.body json.decode(text) end } -- found
      routes["POST /c"] = function(r) json.decode(r.query.filter or "{}") end -- found
      routes["POST /d"] = function(r) pcall(json.decode, r.body) end -- found
      local base64, decode = require "moonclave.base64", json.decode
      routes["POST /e"] = function(r) decode(base64.decode(r.cookies.cart)) end -- found
      routes["POST /f"] = function(r) for line in r.body:gmatch ".+" do json.decode(line) end end -- found
      routes["POST /g"] = function(r) json.decode(http.parse_query(r.body).payload[1]) end -- found
      local function guarded(f) return function(r) return f(r) end end
      routes["POST /h"] = guarded(function(r) json.decode(r.body) end) -- found
      for _, method in ipairs { "PUT", "POST" } do
        routes[method .. " /i"] = function(r) json.decode(r.body) end -- found
      end
      routes["POST /j"] = function(r) require "wire".parse(r) end
      api.route_middleware = { function(r, next) r.parsed = json.decode(r.body) return next(r) end } -- found
      function api.authenticate(r) return json.decode(r.headers["x-user"]) end -- found]]
    local wire = [[local M = {}
      function M.parse(message) return require "moonclave.json".decode(message.body) end -- found
      return M]]
    assert.matches(
      "json.decode_plain",
      expect("decode", code, { ["wire.lua"] = wire }),
      1,
      true
    )
  end)

  it(
    "accepts it on other text",
    function()
      expect(
        "decode",
        [[
      local DEFAULTS, stored = json.decode "{}", {}
      routes["POST /a"] = function(r) json.decode_plain(r.body) end
      routes["POST /b"] = function(r) return 200, assert(r:json()) end
      routes["POST /c"] = function(r) json.decode(cluster.query("balance", { id = r.query.id })) end
      routes["POST /d"] = function(r) json.decode(stored[r.query.id]) end
      routes["POST /e"] = function(r) json.decode(http.request { url = TO.url, body = r.body }.body) end
      routes["POST /f"] = function(r) json.decode(r.user.settings) end
      routes["POST /g"] = function() json.decode(json.encode(DEFAULTS)) end
      routes["POST /h"] = function(r) json.decode(r.query.all and "[1]" or "[]") end
      routes["POST /i"] = function(r) json.decode(r.body) end -- check: ignore
      local function load(id) return cluster.query("balance", { id = id }) end
      routes["POST /j"] = function(r) json.decode(load(r.query.id)) end
      routes["POST /k"] = function(r) require "json".decode(r.body) end
      function actions.replay(request) return json.decode(request.body) end]],
        { ["json.lua"] = "return setmetatable({}, { __index = { decode = print } })" }
      )
    end
  )
end)

describe("moonclave check, about 429 and 503,", function()
  local TWO_COMMANDS = 'cluster.command "debit" cluster.command "notify"'
  local CATCH = "local ok, a, b, c = pcall(next, r) if ok then return a, b, c end\n"

  local function with_middleware(body, handler)
    local code = [[routes["POST /pay"] = function(r) %s return 204 end
      local function problem(err) return err.status, { title = err.code } end %s
      api.route_middleware = { function(r, next) %s
      end }]]
    local mark = body:find "problem%(" and "-- found" or ""
    return expect("late status", code:format(handler or TWO_COMMANDS, mark, body))
  end

  it("finds middleware that returns them after a command", function()
    local text = with_middleware(CATCH .. "return cluster.http_status(a), {} -- found")
    assert.matches("error(err)", text, 1, true)
    for _, ending in ipairs {
      "return a.status or 500 -- found",
      "local s = cluster.http_status(a) if s >= 500 then error(a) end return s -- found",
      'if type(a) ~= "table" then error(a) end return a.status -- found',
      'if a.code == "exhausted" then return 429 end error(a) -- found',
      'if a.code == "internal" then log(a) end return cluster.http_status(a.code) -- found',
      "return problem(a)",
    } do
      with_middleware(CATCH .. ending)
    end
    with_middleware(
      'if r.path == "/up" then return 204 end ' .. CATCH .. "return a.status -- found"
    )
    with_middleware(CATCH .. "return 503 -- found", 'cluster.command "debit"')
    with_middleware "local s = next(r) if os.time() > 0 then return 429 end return s -- found"
  end)

  it("knows the ways in which a request can follow a command", function()
    for _, handler in ipairs {
      'cluster.command "debit" cluster.query "balance"',
      'for _ = 1, 2 do cluster.command "debit" end',
      'local function step(name) cluster.command(name) end step "debit" step "notify"',
      'if r.query.a then cluster.command "debit" end cluster.command "notify"',
    } do
      with_middleware(CATCH .. "return cluster.http_status(a) -- found", handler)
    end
    for _, handler in ipairs {
      'cluster.command "debit"',
      'cluster.query "balance" cluster.command "debit"',
      'cluster.command("take", {}, { key = false }) cluster.command "debit"',
      'if r.query.a then cluster.command "debit" else cluster.command "notify" end',
      'if r.query.a then cluster.command "debit" return 200 end cluster.command "notify"',
    } do
      with_middleware(CATCH .. "return cluster.http_status(a)", handler)
    end
  end)

  it("accepts middleware that keeps them from the client, or returns them in time", function()
    for _, body in ipairs {
      CATCH .. "log(a) error(a, 0)",
      CATCH .. "return 500, a.message",
      CATCH
        .. "local s = cluster.http_status(a) if s == 429 or s >= 500 then error(a) end return s",
      CATCH
        .. "local s = cluster.http_status(a) if s == 429 or s == 503 then s = 504 end return s",
      CATCH .. "if a.status == 429 or a.status == 503 then a.status = 504 end return a.status",
      CATCH .. 'if a.code == "not_found" then return a.status end error(a)',
      CATCH
        .. "if ({ [429] = true, [503] = true })[a.status] then error(a) end return a.status",
      'if r.method ~= "GET" then return next(r) end ' .. CATCH .. "return a.status",
      "local ok, a, b = moonclave.try(next, r) if ok then return a, b end return a.status",
      "local s, b = next(r) if s == 429 then return 429, {} end return s, b",
      'if os.getenv "CLOSED" then return 503 end return next(r)',
      'if not moonclave.try(cluster.command, "take", {}, { key = false }) then return 429 end '
        .. "return next(r)",
    } do
      with_middleware(body)
    end
  end)

  it(
    "finds a handler that returns them after an earlier command",
    function()
      expect(
        "late status",
        [[
      routes["POST /a"] = function()
        cluster.command "debit"
        local ok, err = pcall(cluster.command, "notify")
        if not ok then return cluster.http_status(err) end -- found
      end
      routes["POST /b"] = function()
        local ok, err = pcall(function() cluster.command "debit" cluster.command "notify" end)
        return ok and 204 or cluster.http_status(err) -- found
      end
      routes["POST /c"] = function()
        cluster.command "debit"
        if not moonclave.try(cluster.command, "take", {}, { key = false }) then return 429 end -- found
      end
      routes["POST /d"] = function()
        local ok, err = pcall(cluster.command, "debit")
        if not ok then return cluster.http_status(err) end
        cluster.command "notify"
      end
      routes["POST /e"] = function()
        cluster.command "debit"
        local ok, err = moonclave.try(cluster.command, "notify")
        if not ok then return cluster.http_status(err) end
      end
      routes["POST /f"] = function()
        if not cluster.command "take" then return 429 end
        cluster.command "debit"
      end]]
      )
    end
  )
end)

it(
  "moonclave check survives names in api.lua that refer to each other",
  function()
    expect(
      "none",
      [[
    local ring, count = {}, nil
    routes["PATCH /a"] = function()
      ring.next, ring.next.next, count = ring.next.next, ring.next.next.next, (count or 0) + 1
      ring.data = assert(ring.data)
      cluster.command("plain", ring.data)
      if not pcall(cluster.command, "notify") and count then return ring.next end
    end]]
    )
  end
)

describe("moonclave check, about PATCH routes,", function()
  local ROUTE = [[local PHONE = { phone = "string?" }
    local function route(body, handler) return { body = body, handler = handler or print } end
    local PATCH = types.patch(PHONE) ]]

  it("finds a body that takes null for an omitted field", function()
    local code = ROUTE
      .. [[
      routes["PATCH /a"] = route(PHONE) -- found
      routes["PATCH /b"] = route { n = { type = "integer", default = 1 } } -- found
      for _, name in ipairs { "c" } do routes["PATCH /" .. name] = route(PHONE) end -- found
      routes["PATCH /d"] = route(PATCH)
      routes["PATCH /e"] = route { phone = "string" }
      routes["PATCH /f"] = route "any"
      routes["PUT /a"] = route(PHONE)]]
    assert.matches("^PATCH /a .*`phone`.*types%.patch", expect("patch", code))
  end)

  it("finds a command that drops the null which its route passes on", function()
    local code = ROUTE
      .. [[
      routes["PATCH /a"] = route(PATCH, function(r) cluster.command("plain", r.data) end) -- found
      routes["PATCH /b"] = route(PATCH, function(r) cluster.command("nested", { changes = r.data }) end) -- found
      routes["PATCH /c"] = route(PATCH, function(r) cluster.command("plain", { phone = r.data.phone }) end) -- found
      routes["PATCH /d"] = function(r) local body = assert(r:json()) cluster.command("plain", body) end -- found
      routes["PATCH /e"] = route(PATCH, function(r) cluster.command("patch", r.data) end)
      routes["PATCH /f"] = route(PATCH, function(r) cluster.command("inner", { changes = r.data }) end)
      routes["PATCH /g"] = route(PATCH, function(r) cluster.command("debit", r.data) end)
      routes["PATCH /h"] = route(types.patch { phone = "string" }, function(r) cluster.command("plain", r.data) end)
      routes["PATCH /i"] = route(PATCH, function(r) cluster.command("plain", { phone = r.query.phone }) end)
      routes["POST /j"] = function(r) cluster.command("plain", assert(r:json())) end]]
    assert.matches("^the command `plain` .*`phone`.*types%.patch", expect("patch", code))
  end)
end)
