-- A call from api.lua returns its result or raises (guide/routes.md).
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local jobs = fsm.use("jobs", require "moonclave.queue")
local locks = fsm.use("locks", require "moonclave.locks")
local leases = fsm.use("leases", require "moonclave.leases")
local quota = fsm.use("quota", require "moonclave.limiter", { limit = 9 })
fsm.use("cron", require "moonclave.scheduler", { commands = { "guesses" } })
fsm.use("flows", require "moonclave.workflows").define.wait = function(flow) flow:wait "end" end
fsm.declare.pay = { arguments = { amount = "integer" } }
fsm.declare.paid = { arguments = { code = "string?" } }
function fsm.init() return { paid = 0 } end
function fsm.commands.pay(state, args)
  if args.amount > 9 then error { code = "too_much" } end
  state.paid = state.paid + args.amount
  return false
end
function fsm.queries.paid(state, args) return args.code and error(args) or state.paid end
function fsm.commands.guess() quota.take { name = "a" } error { code = "wrong" } end
function fsm.commands.guesses() return (moonclave.try(fsm.command, "guess")) end
function fsm.commands.nested(_, args) fsm.command("pay", args) end
function fsm.commands.crash() error "broken" end
function fsm.commands.is_idle() return jobs.take {} == nil end
function fsm.commands.order(state) state.paid = 1 jobs.push { boddy = 1 } end
function fsm.commands.locked(state) locks.check { name = "a", token = 1 } state.paid = 1 end
function fsm.commands.leased(state) leases.check { id = 1 } state.paid = 1 end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
local routes = {}
routes["POST /plain"] = function(request)
  cluster.command("pay", request:json())
  return 204
end
routes["POST /try/:name"] = function(request)
  local ok, result = moonclave.try(cluster.command, request.params.name, request:json())
  return 200, { ok = ok, result = not ok and result.code or result }
end
routes["POST /own"] = function() return 200, { moonclave.try(error, { code = "own" }) } end
routes["POST /bug"] = function() moonclave.try(function() return routes.a.b end) return 204 end
routes["GET /live"] = function(request)
  for paid in cluster.live("paid", request.query) do return 200, { paid } end
end
routes["POST /typo"] = {
  body = { amount = "integer" },
  handler = function(request)
    moonclave.try(cluster.command, "pay", { amount = 1, amuont = request.data.amount })
    return 204
  end,
}
routes["POST /returned"] = {
  result = { paid = "integer" },
  status = 201,
  handler = function() return 200, moonclave.try(cluster.command, "pay", { amount = 10 }) end,
}
local function forward(request) return 200, cluster.command("pay", request:json().payment) end
routes["POST /free"] = { body = { payment = "any" }, handler = forward }
routes["POST /raw"] = { body = "bytes", handler = function(request)
  return 200, cluster.command("pay", require("moonclave.json").decode(request.data))
end }
routes["POST /partly/:id"] = { params = { id = "integer" }, handler = forward }
routes["POST /leak"] = function() return 200, cluster.command("pay", { amount = "a-secret" }) end
return { routes = routes }]]

describe("a call", function()
  local folder, c
  setup(function()
    folder = shell.folder()
    shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = API })
    c = sim.cluster { app = folder.path, nodes = 1 }
  end)
  teardown(function()
    c:close()
    folder.remove()
  end)

  local function post(path, body)
    local response = c:request { method = "POST", path = path, body = body or "{}" }
    return response.status, response.status ~= 204 and response:json() or nil
  end

  it("of a module stops the command that ignores its result", function()
    local CODES = { order = "command_failed", locked = "not_held", leased = "not_held" }
    for name, code in pairs(CODES) do
      assert.equal(code, select(2, c:command(name)).code)
    end
    assert.equal(0, c:query "paid")
  end)

  it("of the limiter still counts if moonclave.try catches a later rejection", function()
    assert.is_false(c:command "guesses")
    assert.equal(1, c:query("quota.used", { name = "a" }))
  end)

  it("of a module accepts any bytes as a name, and 255 characters of any size", function()
    local function call(method, name, arguments)
      local result, err = c[method](c, name, arguments)
      assert(not err, err and err.message)
      return result
    end
    for _, name in ipairs { "a\0\xff", ("\u{1F600}"):rep(255) } do
      call("command", "locks.acquire", { name = name, owner = name })
      assert.equal(name, call("query", "locks.holder", { name = name }).owner)
      call("command", "quota.take", { name = name })
      call("command", "flows.start", { id = name, name = "wait" })
      call("command", "flows.signal", { id = name, name = "go\0" })
      assert.equal(name, call("query", "flows.list", { prefix = name }).workflows[1].id)
      call("command", "cron.set", { name = name, cron = "0 0 1 1 *", command = "guesses" })
      call("command", "cron.delete", { name = name })
    end
    local job = call("command", "jobs.push", { group = "a\0\xff" })
    call("command", "jobs.delete", { id = job })
    local lease = call("command", "leases.grant", {}).id
    call("command", "leases.put", { lease = lease, name = "a\0b", value = 1 })
    assert.equal(1, call("query", "leases.get", { name = "a\0b" }).value)
  end)

  it("of an empty queue returns nil", function() assert.is_true(c:command "is_idle") end)

  it("stops the handler that ignores its result", function()
    assert.equal(204, post("/plain", '{"amount":0}'))
    assert.equal(409, post("/plain", '{"amount":10}'))
    assert.equal(400, post("/plain", '{"amount":"x"}'))
  end)

  it("through moonclave.try returns a result or a rejection", function()
    for body, expected in pairs {
      ['{"amount":0}'] = { ok = true, result = false },
      ['{"amount":10}'] = { ok = false, result = "too_much" },
    } do
      assert.same({ 200, expected }, { post("/try/pay", body) })
    end
    assert.same({ 200, { false, { code = "own" } } }, { post "/own" })
  end)

  it("through moonclave.try sends its rejection if the handler returns both values", function()
    assert.equal(409, post "/returned")
    assert.not_matches("/returned", table.concat(c:log(), "\n"))
  end)

  it("through moonclave.try raises arguments that do not match their declaration", function()
    for _, body in ipairs { "{}", '{"amount":"x"}' } do
      assert.equal(400, post("/try/pay", body))
      assert.equal(400, post("/try/nested", body))
    end
  end)

  it("through moonclave.try still raises a bug", function()
    assert.equal(500, post "/try/crash")
    assert.equal(500, post "/bug")
    assert.equal(404, post "/try/pya")
    assert.equal(400, post("/try/pay", '{"amount":1,"amuont":1}'))
  end)

  it("of a live query raises its rejection", function()
    assert.same({ 0 }, c:request({ path = "/live" }):json())
    assert.equal(404, c:request({ path = "/live?code=not_found" }).status)
    assert.equal(400, c:request({ path = "/live?cdoe=1" }).status)
  end)

  it("with a wrong value does not show that value to the client", function()
    local message = select(2, post "/leak").error.message
    assert.equal("pay: the argument 'amount' must be an integer, not a string", message)
  end)

  it("with an unknown argument is a 500 only if the client cannot have chosen it", function()
    assert.equal(500, post("/typo", '{"amount":1}'))
    assert.matches("no argument 'amuont'[^\n]*api.lua:19:", table.concat(c:log(), "\n"))
    assert.equal(400, post("/plain", '{"amuont":1}'))
    assert.equal(400, post("/free", '{"payment":{"amuont":1}}'))
    assert.equal(400, post("/raw", '{"amuont":1}'))
    assert.equal(400, post("/partly/1", '{"payment":{"amuont":1}}'))
  end)
end)
