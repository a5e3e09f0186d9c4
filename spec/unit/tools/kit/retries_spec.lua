-- Routes that are interrupted, and retried with the same Idempotency-Key.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { applied = {} } end
function fsm.commands.pay(state, payment)
  table.insert(state.applied, copy(payment))
  return { number = #state.applied, payment = payment }
end
function fsm.commands.charge(state) table.insert(state.applied, "charge") end
function fsm.queries.applied(state) return state.applied end
%s
return fsm]]

local API = [[
local cluster, crypto = require "moonclave.cluster", require "moonclave.crypto"
local http = require "moonclave.http"
local api = { routes = {} }
local function pay(arguments, options) return cluster.command("pay", arguments, options) end
%s
return api]]

local function files(api, fsm)
  return { ["fsm.lua"] = FSM:format(fsm or ""), ["api.lua"] = API:format(api) }
end

local function route(body)
  return ('api.routes["POST /r"] = function(request) %s end'):format(body)
end

local function start(api, fsm, http)
  local folder <close> = shell.folder()
  shell.write_files(folder.path, files(api, fsm))
  return sim.cluster { app = folder.path, http = http }
end

local function post(c, node, json, interrupt_after)
  return assert(c:request {
    path = "/r",
    node = node,
    json = json or { to = "ann" },
    headers = { ["idempotency-key"] = "k" },
    interrupt_after = interrupt_after,
  })
end

local function conflict_of(response)
  assert.equal(409, response.status, response.body)
  assert.equal("idempotency_conflict", response:json().error.code)
  return response:json().error
end

describe("a retried route", function()
  local PAYOUT = route [[
    for to, amount in pairs(request:json()) do pay { to = to, amount = amount } end
    return 204]]

  local function payouts(count)
    local amounts = {}
    for i = 1, count do
      amounts["person " .. i] = i
    end
    return amounts
  end

  local function paid(c)
    local sums = {}
    for _, payment in ipairs(c:query "applied") do
      sums[payment.to] = (sums[payment.to] or 0) + payment.amount
    end
    return sums
  end

  it("pays everybody once if another node finishes its loop over pairs", function()
    local c <close> = start(PAYOUT)
    assert.equal(504, post(c, "n1", payouts(600), 300).status)
    assert.equal(300, #c:query "applied")
    assert.equal(204, post(c, "n2", payouts(600)).status)
    assert.same(payouts(600), paid(c))
  end)

  it("is interrupted at each command by request_with_retries", function()
    local c <close> = start(route [[print "attempt"; pay { n = 1 }; return 200, pay { n = 2 }]])
    assert.equal(2, c:request_with_retries { method = "POST", path = "/r" }:json().number)
    assert.same({ { n = 1 }, { n = 2 } }, c:query "applied")
    local nodes = c:log()
    table.sort(nodes)
    assert.same({ "n1 info: attempt", "n2 info: attempt", "n3 info: attempt" }, nodes)
  end)

  it("gets a conflict that names the command if a service answers differently", function()
    local answers = { "bob", "ann" }
    local c <close> = start(
      route [[return 200, pay { to = http.request { url = "https://a.test" }.body }]],
      nil,
      function() return { body = table.remove(answers) } end
    )
    post(c, "n1", nil, 1)
    local err = conflict_of(post(c, "n1"))
    assert.matches("earlier attempt of this request has had an effect.*'pay'", err.message)
    assert.same({ { to = "ann" } }, c:query "applied")
    assert.matches("warn: .*POST /r.*may_differ", c:log()[1])
  end)

  it("fails request_with_retries if may_differ lacks a salt or a time", function()
    for _, value in ipairs { "crypto.token()", "os.time()" } do
      local c <close> = start(route(("pcall(pay, { v = %s }); return 204"):format(value)))
      assert.error_matches(
        function() c:request_with_retries { method = "POST", path = "/r" } end,
        "POST /r is not safe to retry: attempt 2: .*'pay'.*may_differ"
      )
    end
  end)

  it("sends no command after a conflict, even if the handler has caught it", function()
    local c <close> = start(route [[
      if pcall(pay, { salt = crypto.token() }) then return 204 end
      pcall(cluster.command, "charge", {}, { key = false })
      pcall(cluster.command, "charge", {}, { key = "own" })
      return 200, pay({}, { key = false })]])
    post(c, "n1")
    assert.matches("has had an effect.*'pay'", conflict_of(post(c, "n2")).message)
    assert.equal(1, #c:query "applied")
  end)

  it("is not logged as the app's mistake if the key came with another request", function()
    local c <close> = start(route "return 200, pay(request:json())")
    post(c, "n1")
    assert.matches("another request", conflict_of(post(c, "n2", { to = "bob" })).message)
    assert.same({}, c:log())
  end)

  it("gets its result if an upload has a new boundary, but not for another file", function()
    local c <close> = start [[
      api.routes["POST /r"] = { multipart = { file = "bytes" },
        handler = function() return 200, pay {} end }]]
    local FORM = '--@\r\nContent-Disposition: form-data; name="file"\r\n\r\n%s\r\n--@--\r\n'
    local function upload(boundary, content)
      local content_type = "multipart/form-data; boundary=" .. boundary
      return c:request {
        path = "/r",
        headers = { ["idempotency-key"] = "k", ["content-type"] = content_type },
        body = FORM:gsub("@", boundary):format(content),
      }
    end
    assert.equal(1, upload("first", "a"):json().number)
    assert.equal(1, upload("the-second", "a"):json().number)
    conflict_of(upload("first", "b"))
    conflict_of(upload("third", "a--third"))
  end)

  it("catches the rejection of wrong arguments again, and gets its next result", function()
    local c <close> = start(
      route [[pcall(pay, { n = "many" }); return 200, pay { n = 2 }]],
      'fsm.declare.pay = { arguments = { n = "integer" } }'
    )
    assert.equal(1, c:request_with_retries { method = "POST", path = "/r" }:json().number)
    assert.same({ { n = 2 } }, c:query "applied")
  end)

  it("gets a conflict, and not 400, if its command after caught ones is now invalid", function()
    local answers = { "many", "2" }
    local c <close> = start(
      route [[
        for _ = 1, 2 do pcall(pay, { n = "many" }) end
        local text = http.request { url = "https://a.test" }.body
        return 200, pay { n = tonumber(text) or text }]],
      'fsm.declare.pay = { arguments = { n = "integer" } }',
      function() return { body = table.remove(answers) or "2" } end
    )
    local first = post(c, "n1").body
    conflict_of(post(c, "n2"))
    assert.equal(first, post(c, "n3").body)
  end)

  it("gets its result again after catching any number of wrong arguments", function()
    local c <close> = start(
      route [[for _ = 1, 40 do pcall(pay, { n = "many" }) end return 200, pay { n = 2 }]],
      'fsm.declare.pay = { arguments = { n = "integer" } }'
    )
    assert.equal(1, c:request_with_retries { method = "POST", path = "/r" }:json().number)
  end)

  it("applies nothing twice if it skips the command that it finds applied", function()
    local c <close> = start(route [[
      if #cluster.query "applied" == 0 then pay { n = 1 } end
      return 200, pay { n = 2 }]])
    post(c, "n1")
    conflict_of(post(c, "n2"))
    assert.same({ { n = 1 }, { n = 2 } }, c:query "applied")
  end)
end)

describe("a retry after a deploy", function()
  local function declared(body)
    return ([[api.routes["POST /r"] = { body = %s,
      handler = function(request) return 200, pay(request.data) end }]]):format(body)
  end

  local function deploy(c, api, fsm)
    assert(c:deploy(files(api, fsm)))
    c:settle()
  end

  local function send(c, path, key, json)
    return c:request { path = path, json = json, headers = { ["idempotency-key"] = key } }
  end

  it("gets a conflict, and not 400, from a route whose types have become narrower", function()
    local c <close> = start(declared '{ to = "string" }')
    assert.equal(200, post(c).status)
    for _, body in ipairs { '{ to = { type = "string", max = 2 } }', '{ name = "string?" }' } do
      deploy(c, declared(body))
      for _, node in ipairs { "n1", "n2", "n3" } do
        local err = conflict_of(post(c, node))
        assert.matches("an earlier attempt of this request has had an effect", err.message)
      end
    end
    assert.equal(1, #c:query "applied")
  end)

  it("gets 400 if its key is unused, which takes neither the key nor a log entry", function()
    local c <close> = start(declared '{ to = "string" }')
    post(c)
    local before = c:status(c:leader()).commit_index
    assert.equal("to", send(c, "/r", "new", { to = {} }):json().error.fields[1].path)
    assert.equal(assert(before), c:status(c:leader()).commit_index)
    assert.equal(200, send(c, "/r", "new", { to = "bob" }).status)
  end)

  it("does not get 400 from a node that cannot look up the key", function()
    local c <close> = start(declared '{ to = "string" }')
    c:partition({ "n1" }, { "n2" }, { "n3" })
    c:run(10)
    assert.equal(503, post(c, "n1", {}).status)
  end)

  it("gets its result from a command whose types have become narrower", function()
    local api = route "return 200, pay(request:json())"
    local c <close> = start(api)
    local large = { to = ("x"):rep(10000) } -- The leader checks a large command early.
    local paths = { "/r", "/v1/command/pay" }
    for _, path in ipairs(paths) do
      assert.equal(200, send(c, path, path, large).status)
    end
    deploy(c, api, 'fsm.declare.pay = { arguments = { to = { type = "string", max = 2 } } }')
    for number, path in ipairs(paths) do
      assert.equal(number, send(c, path, path, large):json().number)
      conflict_of(send(c, path, path, { to = ("y"):rep(10000) }))
      assert.equal(400, send(c, path, "new" .. path, large).status)
    end
  end)

  it("gets its result after new defaults of the command, but not of the route", function()
    local c <close> =
      start(declared '{ items = { type = "list", items = { sku = "string" } } }')
    local order = { items = { { sku = "a" } } }
    local first = post(c, "n1", order).body
    local TYPE = [[{ unit = { type = "string", default = "EUR" }, items = { type = "list",
      items = { sku = "string", count = { type = "integer", default = 1 } } } }]]
    local declaration = ("fsm.declare.pay = { arguments = %s }"):format(TYPE)
    deploy(c, route "return 200, pay(request:json())", declaration)
    assert.equal(first, post(c, "n2", order).body)
    deploy(c, declared(TYPE), declaration)
    conflict_of(post(c, "n3", order))
  end)
end)

describe("an action", function()
  it("sends no command after a conflict under its own key, but a task does", function()
    local c <close> = start(
      [[local function twice()
        pay({ salt = 1 }, { key = "own" })
        print(select(2, pcall(pay, { salt = 2 }, { key = "own" })).message)
        print((pcall(pay, {})))
      end
      api.actions = { twice = twice }
      api.tasks = { twice = function() sleep(5000); twice(); sleep(1e9) end }]],
      [[local flows = fsm.use("flows", require "moonclave.workflows")
      function flows.define.once(flow) flow:call("twice", {}) end
      function fsm.commands.begin() flows.start { name = "once", id = "a" } end]]
    )
    c:command "begin"
    c:run(10)
    assert.matches(
      "has had an effect[^\n]*'pay'[^\n]*may_differ\n[^\n]*false\n.*true$",
      table.concat(c:log(), "\n")
    )
  end)
end)

describe("pairs in api.lua", function()
  local function result_of(code)
    local c <close> = start(route("local seen = {}\n" .. code .. "\nreturn 200, seen"))
    local response = post(c)
    assert.equal(200, response.status, c:log()[1])
    return response:json()
  end

  it(
    "visits numbers, strings and booleans in order, and then other keys",
    function()
      assert.same(
        { -1, 1, 1.5, 2, 10, "10", "B", "a", "a\0", "b", false, true, "table", "table" },
        result_of [[
        local t = { 0, 0, b = 0, a = 0, B = 0, [{}] = 0, [{}] = 0, [true] = 0, [false] = 0,
          [10] = 0, ["10"] = 0, [1.5] = 0, [-1] = 0, ["a\0"] = 0 }
        for k in pairs(t) do seen[#seen + 1] = type(k) == "table" and "table" or k end]]
      )
    end
  )

  it(
    "works for Penlight, which busted depends on",
    function()
      assert.same(
        { { "a", "b", "c" }, { a = { 1, 2 } }, "{a=1,b={2}}", { "x", "y" }, 3 },
        result_of [[
        local tablex, Set = require "pl.tablex", require "pl.Set"
        seen = { tablex.keys { c = 1, a = 1, b = 1 }, tablex.deepcopy { a = { 1, 2 } },
          require "pl.pretty".write({ b = { 2 }, a = 1 }, ""),
          Set.values(Set { "y" } + Set { "x" }), tablex.size { 1, 2, a = 3 } }]]
      )
    end
  )

  it(
    "sees the changes of its loop, obeys __pairs, and gives an iterator like next",
    function()
      assert.same(
        { 1, 30, "own", "b", "a", "x", true },
        result_of [[
        local t = { a = 1, b = 2, c = 3 }
        for k, v in pairs(t) do seen[#seen + 1], t[k], t.b, t.c = v, nil, nil, 30 end
        local function own() sleep(1); return next, { own = 1 } end
        for k in pairs(setmetatable({}, { __pairs = own })) do seen[#seen + 1] = k end
        local step, u = pairs { a = 1, b = 2 }
        for _, k in ipairs { step(u, "a"), step(u), step { x = 1 }, step(u, "b") == nil } do
          seen[#seen + 1] = k
        end]]
      )
    end
  )
end)

describe("may_differ", function()
  -- The handler sends the arguments that the header names, because headers are not compared.
  local function statuses(paths, attempts, key, fsm)
    local c <close> = start(
      route(([[
      local arguments = load("return " .. request.headers.arguments)()
      return 200, pay(arguments, { may_differ = %s, key = %s })]]):format(paths, key)),
      fsm
    )
    local list = {}
    for i, arguments in ipairs(attempts) do
      local headers = { ["idempotency-key"] = key and "k" .. i or "k", arguments = arguments }
      list[i] = c:request { method = "POST", path = "/r", headers = headers }.status
    end
    assert.is_true(#c:query "applied" <= 1)
    return list, c:log()[1]
  end

  it("lets only the named arguments differ, or be absent", function()
    local attempts = { "{ a = 1, s = 1 }", "{ s = 2, a = 1 }", "{ a = 1 }", "{ a = 2, s = 1 }" }
    assert.same({ 200, 200, 200, 409 }, (statuses('{ "s" }', attempts)))
    assert.same({ 200, 200, 200, 409 }, (statuses('{ "s" }', attempts, '"own"')))
    assert.same(
      { 200, 200, 409, 409 },
      (statuses('{ "s" }', { "{ s = 1 }", "{}", "{ ss = 1 }", "{ a = {} }" }))
    )
  end)

  it(
    "follows dotted paths through records and lists",
    function()
      assert.same({ 200, 200, 200, 409, 409, 409, 409 }, (statuses('{ "m.at", "l.id" }', {
        "{ m = { at = 1 }, l = { { id = 1, n = 1 }, { id = 2, n = 2 } } }",
        "{ m = { at = 2 }, l = { { id = 3, n = 1 }, { n = 2 } } }",
        "{ l = { { n = 1 }, { n = 2 } } }",
        "{ l = { { n = 2 }, { n = 1 } } }",
        "{ l = { { n = 1 }, { n = 2 }, { id = 1 } } }",
        "{ m = { by = 1 }, l = { { n = 1 }, { n = 2 } } }",
        "{ at = 1, l = { { n = 1 }, { n = 2 } } }",
      })))
    end
  )

  it("must name declared arguments, even in a first attempt", function()
    local fsm = [[fsm.declare.pay = { arguments = { s = "string?", x = "any?",
      l = { type = "list?", items = { id = "string" } },
      m = { type = "map?", items = "string" } } }]]
    assert.same({ 200 }, (statuses('{ "s", "x.y.z", "l.id", "m.k" }', { "{}" }, nil, fsm)))
    for _, path in ipairs { "salt", "s.t", "l.di", "m.k.j" } do
      local list, line = statuses(("{ %q }"):format(path), { "{}" }, nil, fsm)
      assert.same({ 500 }, list)
      assert.matches(
        "api.lua:%d+: may_differ names '" .. path .. "', but fsm.declare.pay",
        line
      )
    end
  end)

  it("is suggested by moonclave check for a random value or a time", function()
    local api = [[
local started, OPTIONS = os.time(), { may_differ = { "at" } }
api.routes["POST /r"] = function(request)
  local hash = crypto.hash_password(request.body)
  local account = { hash = hash, started = started, day = os.time { year = 2031 } }
  cluster.command("pay", account)
  cluster.command("pay", { ends = moonclave.time_ms() + 5 }, { timeout_ms = 9 })
  cluster.command("pay", { at = os.time() }, OPTIONS)
  cluster.command("pay", { at = os.time() }, { key = false })
  cluster.command("pay", { at = os.time() }) -- check: ignore
end
function api.tasks.tick() cluster.command("pay", { at = os.time() }) end]]
    local found =
      require "moonclave.cli.check.analyser".apply({ files = files(api) }, "retries")
    for i, one in ipairs(found) do
      found[i] = one.rule == "retry" and one.text:match 'may_differ = { "(%a+)" }' or one.text
    end
    assert.same({ "hash", "ends" }, found)
  end)

  it("must be a list of names", function()
    for _, paths in ipairs { '"s"', "{ s = true }", "{ 1 }", '{ "" }', '{ "a..b" }' } do
      local list, line = statuses(paths, { "{}" })
      assert.same({ 500 }, list)
      assert.matches("may_differ is a list of", line)
    end
  end)
end)
