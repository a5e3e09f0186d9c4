-- GET /v1/errors and `moonclave errors`, on real nodes.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.commands.pay(state) return state.missing.field end
function fsm.queries.total() error "no total" end
function fsm.commands.reject() error { code = "sold_out" } end
fsm.declare.reject = { arguments = { seat = "string?" } }
fsm.sql = {
  tables = { items = { columns = { id = "integer" }, key = { "id" } } },
  queries = { overflow = "SELECT abs(-9223372036854775807 - 1) AS n" },
}
fsm.declare.book = { arguments = { seat = { type = "integer", max = 9 } } }
function fsm.commands.book() end
return fsm]]

local API = [[
local cluster, api = require "moonclave.cluster", { routes = {}, tasks = {} }
api.routes["POST /echo/:id"] = function(request) error(request.body, 0) end
function api.tasks.sync() error "no sync" end
function api.authenticate() error "no user" end
api.routes["POST /caught"] = function() pcall(cluster.command, "pay") return 200, "fine" end
api.routes["GET /reject"] = function() error { code = "sold_out" } end
api.routes["POST /fail"] = function() error "broken" end
api.routes["GET /tail"] = function() return 200, "", "no headers" end
api.routes["GET /table"] = function() error { message = "no stock" } end
api.routes["POST /typo"] = function() return 200, cluster.command "pya" end
api.routes["POST /saet"] = function() return 200, cluster.command("reject", { saet = "a" }) end
api.routes["POST /book"] = { body = { seat = "integer?" }, handler = function(request)
  return 200, cluster.command("book", request.data)
end }
return api]]

local CATCH_ALL = [[
api.route_middleware = { function(request, next) pcall(next, request) return 200, "fine" end }
return api]]

local function report_of(c, node) return json.decode(c:http(node, "GET", "/v1/errors").body) end

-- Returns the groups of one call, newest first.
local function groups_of(c, node, name)
  local found = {}
  for _, group in ipairs(report_of(c, node).errors) do
    if group.name == name then found[#found + 1] = group end
  end
  return found
end

local function expect_group(c, name, wanted)
  local groups = groups_of(c, "n1", name)
  assert.are.equal(1, #groups, name)
  for field, value in pairs(wanted) do
    assert.are.same(value, groups[1][field], name .. ": " .. field)
  end
  return groups[1]
end

describe("the app's recent errors", function()
  local folder, c, secret_flag
  local function moonclave(...)
    local words = { ... }
    table.insert(words, (... == "repl" and "" or "--addr=") .. c:address "n1")
    table.insert(words, secret_flag)
    return cluster.moonclave(table.unpack(words))
  end

  lazy_setup(function()
    local secret = require "moonclave.secret"
    folder = cluster.folder()
    shell.must("mkdir '%s/app'", folder)
    shell.write(folder .. "/app/fsm.lua", FSM)
    shell.write(folder .. "/app/api.lua", API)
    shell.write(folder .. "/secret", secret.make() .. "\n")
    shell.must("chmod 600 '%s/secret'", folder)
    secret_flag = "--secret-file=" .. folder .. "/secret"
    cluster.run(function()
      c = cluster.new { app = folder .. "/app", flags = { secret_flag } }
      local token = assert(secret.token(folder .. "/secret", "operate", "operate", 4102444800))
      c.headers = { authorization = "Bearer " .. token }
      c:start()
    end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)

  cluster.it("count a command's bug once, even if a handler catches it", function()
    assert.are.equal(500, c:http("n2", "POST", "/v1/command/pay", "{}").status)
    expect_group(c, "pay", { kind = "command", file = "fsm.lua", line = 2, app_version = 1 })
    assert.are.equal(200, c:http("n3", "POST", "/caught", "").status)
    expect_group(c, "pay", { count = 2, nodes = { "n2", "n3" } })
  end)

  cluster.it(
    "include queries, SELECTs, api.authenticate and tasks, but no rejections",
    function()
      c:http("n2", "GET", "/v1/query/total")
      c:http("n2", "GET", "/v1/query/total?wait=1s")
      expect_group(c, "total", { kind = "query", line = 3, count = 2 })
      c:http("n2", "GET", "/v1/query/overflow")
      expect_group(c, "overflow", { kind = "select", count = 1 })
      c:http("n2", "GET", "/reject", nil, { headers = { authorization = "Bearer user" } })
      expect_group(c, "api.authenticate", { kind = "authenticate", line = 4, count = 1 })
      cluster.eventually("the task fails", function() return groups_of(c, "n1", "sync")[1] end)
      expect_group(c, "sync", { kind = "task", file = "api.lua", line = 3 })
      assert.are.equal(409, c:http("n2", "GET", "/reject").status)
      assert.are.equal(409, c:http("n2", "POST", "/v1/command/reject", "{}").status)
      assert.are.same(
        { {}, {} },
        { groups_of(c, "n1", "reject"), groups_of(c, "n1", "GET /reject") }
      )
    end
  )

  cluster.it("explain a table that is raised without a code", function()
    c:http("n2", "GET", "/table")
    expect_group(c, "GET /table", { message = "an error table without a `code`: no stock" })
  end)

  cluster.it("include a handler's call of a missing command, but not a client's", function()
    assert.are.equal(404, c:http("n2", "POST", "/typo", "").status)
    assert.are.equal(404, c:http("n2", "POST", "/v1/command/pya", "{}").status)
    assert.matches("pya", expect_group(c, "POST /typo", { line = 10, count = 1 }).message)
    assert.are.same({}, groups_of(c, "n1", "pya"))
  end)

  cluster.it("include a handler's unknown argument, but not a client's", function()
    assert.are.equal(400, c:http("n2", "POST", "/saet", "").status)
    assert.are.equal(400, c:http("n2", "POST", "/v1/command/reject", '{"saet":1}').status)
    assert.matches("saet", expect_group(c, "POST /saet", { line = 11, count = 1 }).message)
    assert.are.same({}, groups_of(c, "n1", "reject"))
  end)

  cluster.it("include an argument that a route with declared input omits", function()
    assert.are.equal(400, c:http("n2", "POST", "/book", '{"seat":10}').status)
    assert.are.equal(400, c:http("n2", "POST", "/book", '{"seat":"a"}').status)
    assert.are.same({}, groups_of(c, "n1", "POST /book"))
    assert.are.equal(400, c:http("n2", "POST", "/book", "{}").status)
    assert.matches("'seat' is missing", expect_group(c, "POST /book", { count = 1 }).message)
  end)

  cluster.it("have the id of the latest request", function()
    for _, path in ipairs { "/v1/command/pay", "/caught", "/fail" } do
      local id = assert(c:http("n2", "POST", path, "{}").headers["x-request-id"])
      expect_group(c, path == "/fail" and "POST /fail" or "pay", { request_id = id })
    end
  end)

  cluster.it(
    "keep one group for a line whatever a client sends, and one per version",
    function()
      local forged = "x.lua:1: a\nstack traceback:\n\tx.lua:1: in f"
      for i, text in ipairs { forged, ("x"):rep(9000), "\27\255 mct1.abc" } do
        c:http("n2", "POST", "/echo/" .. i, text)
      end
      local wanted =
        { kind = "route", file = "api.lua", line = 2, count = 3, message = " ? mct1.***" }
      local old = expect_group(c, "POST /echo/:id", wanted)

      shell.write(folder .. "/app/api.lua", "\n" .. API:gsub("return api$", CATCH_ALL))
      local code, text = moonclave("deploy", folder .. "/app", "--yes")
      assert.are.equal(0, code, text)
      c:catch_up "n2"
      assert.are.equal(200, c:http("n2", "POST", "/echo/1", "again").status)
      local new, kept = table.unpack(groups_of(c, "n3", "POST /echo/:id"))
      assert.are.same({ 3, 1, old }, { new.line, new.count, kept })
      assert.are_not.equal(old.app_hash, new.app_hash)
      c:http("n2", "GET", "/tail")
      assert.is_nil(
        expect_group(c, "GET /tail", { count = 1 }).line,
        "the middleware is blamed"
      )
    end
  )

  cluster.it(
    "do not blame the app if a node lacks a report, as an older release does",
    function()
      local _, text = moonclave("repl", "-e", 'rpc "cluster/later"')
      assert.matches("does not know `cluster/later`.*older release", text)
    end
  )

  cluster.it("are printed by the command line and the REPL, with any silent node", function()
    c:http("n1", "GET", "/v1/query/total")
    for _, words in ipairs { { "errors" }, { "repl", "-e", "errors()" } } do
      local code, text = moonclave(table.unpack(words))
      assert.are.equal(0, code, text)
      assert.matches(
        "fsm.lua:3 in query total\n  error      fsm.lua:3: no total",
        text,
        1,
        true
      )
    end
    c:signal("n2", "sigstop")
    c:kill "n3"
    local code, text = moonclave "errors"
    assert.matches("no total.*incomplete: n2, n3 did not answer.*older release", text)
    assert.are.equal(1, code)
  end)
end)

describe("the bug of an action that ends after a deploy", function()
  local WORKFLOW = [[
local fsm = require "moonclave.fsm" {}
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("jobs", require "moonclave.queue", { action = "job" })
function flows.define.order(flow, action) flow:call(action, {}, { attempts = 1, irreversible = true }) end
function fsm.init() return { begun = 0 } end
function fsm.commands.begin(state) state.begun = state.begun + 1 end
function fsm.commands.release(state) state.is_released = true end
function fsm.queries.begun(state) return state.begun end
function fsm.queries.is_released(state) return state.is_released end
fsm.sql = {
  tables = { items = { columns = { id = "integer" }, key = { "id" } } },
  queries = { total = "SELECT abs(-9223372036854775807 - %d) AS n" },
}
return fsm]]
  local OLD_ACTIONS = [[
local cluster = require "moonclave.cluster"
local function wait()
  cluster.command "begin"
  while not cluster.query "is_released" do sleep(20) end
end
return { actions = {
  charge = function() wait() error "old bug" end,
  sum = function() wait() return cluster.query "total" end,
  job = function() wait() cluster.command("jobs.retry", { id = 99 }) end,
} }]]
  local NEW_ACTIONS = [[
local function succeed() end
return { actions = { charge = succeed, sum = succeed, job = succeed } }]]

  local folder, c, old, new
  local function ask(path, body)
    local response = c:http("n1", "POST", "/v1/" .. path, json.encode(body or {}))
    assert.are.equal(200, response.status, response.body)
    return json.decode(response.body)
  end
  local function moonclave(command, ...)
    local code, text = cluster.moonclave(command, "--addr=" .. c:address "n1", ...)
    assert.are.equal(0, code, text)
    return text
  end
  local function app_hash() return json.decode(c:http("n1", "GET", "/v1/status").body).app.hash end

  -- The deploy corrects the actions of api.lua while they run, and breaks the SELECT.
  local function deploy_during_actions()
    for _, action in ipairs { "charge", "sum", "external" } do
      ask("command/flows.start", { id = action, name = "order", input = action })
    end
    ask "command/jobs.push"
    cluster.eventually("the actions run", function() return ask "query/begun" == 3 end)
    local call = ask("command/flows.work", { actions = { "external" } }).calls[1]
    old = app_hash()
    shell.write(folder .. "/fsm.lua", WORKFLOW:format(1))
    shell.write(folder .. "/api.lua", NEW_ACTIONS)
    moonclave("deploy", folder, "--yes")
    new = app_hash()
    ask "command/release"
    local answer = { key = call.key, token = call.token, failure = "its own bug", status = 500 }
    ask("command/flows.work", { answers = { answer } })
    for _, id in ipairs { "charge", "sum", "external" } do
      cluster.eventually(
        "the workflow is suspended",
        function() return ask("query/flows.get", { id = id }).status == "suspended" end
      )
    end
    cluster.eventually("the job fails", function() return groups_of(c, "n1", "jobs.job")[1] end)
  end

  lazy_setup(function()
    folder = cluster.folder()
    shell.write(folder .. "/fsm.lua", WORKFLOW:format(0))
    shell.write(folder .. "/api.lua", OLD_ACTIONS)
    cluster.run(function()
      c = cluster.new { nodes = 1, app = folder }
      c:start()
      deploy_during_actions()
    end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)

  cluster.it("counts once, for the version that has run the action", function()
    expect_group(c, "flows.charge", { kind = "action", count = 1, app_hash = old })
    assert.are.same({}, groups_of(c, "n1", "order"))
  end)

  cluster.it("counts for no version if an external worker has reported it", function()
    assert.is_nil(expect_group(c, "flows.external", { kind = "action", count = 1 }).app_hash)
    assert.matches(
      "its own bug\n[^\n]*\n[^\n]*\n[^\n]*\n  app +version unknown\n",
      moonclave "errors"
    )
  end)

  cluster.it(
    "counts for no version if it is a job's unexpected rejection",
    function()
      assert.is_nil(expect_group(c, "jobs.job", { kind = "action", count = 1 }).app_hash)
    end
  )

  cluster.it("counts only for the new version if that version's SELECT has failed", function()
    expect_group(c, "total", { kind = "select", count = 1, app_hash = new })
    assert.is_nil(expect_group(c, "flows.sum", { kind = "action", count = 1 }).app_hash)
  end)

  cluster.it(
    "is in the warning of a rollback only if the old version is at fault",
    function()
      assert.matches("had 1 error,", (moonclave("rollback", "--dry-run"):gsub("%s+", " ")))
    end
  )
end)
