-- The REPL with an app whose functions are all internal, and have the names of the program's tools.
local cluster = require "support.cluster"
local expect = require "support.expect"
local moonclave = require "moonclave"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local INTERNAL = { access = "internal" }
fsm.declare = { check = INTERNAL, rollback = INTERNAL, config = INTERNAL, add_one = INTERNAL }
function fsm.queries.check() return %d end
function fsm.queries.config() return "the app's config" end
function fsm.commands.rollback() return "the app's rollback" end
function fsm.commands.add_one(state, args) state.n = (state.n or 0) + args.by return state.n end
return fsm]]

local API = [[
local cluster = require "moonclave.cluster"
return { routes = {
  ["POST /n"] = { body = { by = "integer" }, handler = function(request)
    return 201, { n = cluster.command("add_one", request.data) }
  end },
  ["GET /echo/:text"] = function(request) return 200, request.params.text .. (request.headers.x or "") end,
  ["GET /gone"] = function() return 410, { error = { code = "gone", message = "it is gone" } } end,
  ["GET /token"] = function(request) return 200, request.headers.authorization end,
  ["POST /empty"] = { body = { by = "integer?" }, handler = function() return 200, "empty" end },
  ["GET /large"] = function() return 200, ("x"):rep(900000) end,
} }]]

describe("the REPL with an app whose functions are internal", function()
  local c, folder, secret_flag

  local function run(...)
    local words = { "repl", c:address "n1", secret_flag, "-y" }
    for _, input in ipairs { ... } do
      table.move({ "-e", input }, 1, 2, #words + 1, words)
    end
    return shell.moonclave(words)
  end
  local function printed(...) return (expect.exit(0, run(...))) end
  local function complaint(...) return (select(2, expect.exit(1, run(...)))) end

  lazy_setup(function()
    folder = shell.folder()
    local app = folder.path .. "/app"
    shell.write_files(folder.path, { secret = secret.make() .. "\n" })
    shell.must("chmod 600 %s/secret", shell.quote(folder.path))
    shell.write_files(app, { ["fsm.lua"] = FSM:format(1), ["api.lua"] = API })
    secret_flag = "--secret-file=" .. folder.path .. "/secret"
    cluster.run(
      function() c = cluster.started { nodes = 1, app = app, flags = { secret_flag } } end
    )
    shell.write(app .. "/fsm.lua", FSM:format(2))
    printed(("deploy %q"):format(app))
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
    shell.remove(folder.path)
  end)

  it("says that a name is internal, and never runs the tool of that name", function()
    for _, input in ipairs {
      'check{ store = "x" }',
      'query["check"]{}',
      "rollback{}",
      "rollback()",
      "command.rollback{}",
      "config{ clients_max = 5 }",
      "add_one{ by = 1 }",
    } do
      assert.matches("is an internal %l+ of the app", complaint(input), nil, nil, input)
    end
    assert.equal(
      "2\n",
      printed("x = exec 'return query(\"check\", {})'", "x.result"):match "%d\n$"
    )
  end)

  it("advises a transaction that calls the internal function", function()
    local advice = complaint "rollback{}":match "`(transaction .-)`"
    assert.matches("the app's rollback", printed(advice))
  end)

  it("still runs the tool under its other names", function()
    assert.matches("^name +value", printed "config()")
    assert.matches("dry run", printed "repl.rollback{ dry_run = true }")
    assert.matches("dry run", printed "moonclave rollback --dry-run")
  end)

  it("lists the routes, and calls them", function()
    assert.matches(
      '\n  routes: +route "GET /echo/:text"\n.*route "POST /n"\n',
      printed "help()"
    )
    assert.equal("status 201\n{ n = 2 }\n", printed 'route("POST /n", { by = 2 })')
    assert.equal("5\n", printed 'route("POST /n", { by = 3 }).body.n')
    local call = 'route("GET /echo/grün #1", nil, { headers = { X = "!" } }).body'
    assert.equal("grün #1!\n", printed(call))
    assert.equal("900000\n", printed '#route "GET /large".body')
  end)

  it("shows the app only a short token that cannot operate the cluster", function()
    local expires = printed 'route "GET /token".body':match "^Bearer mct1%.write%.repl%.(%d+)%."
    assert.is_true(tonumber(expires) <= os.time() + 300)
    assert.equal("empty\n", printed 'route("POST /empty", {}).body')
  end)

  it("fails for an error of a route, and for a request that it cannot make", function()
    for input, why in pairs {
      ['route "GET /gone"'] = "gone: it is gone (status 410)",
      ['route "GET /none"'] = "no such path (status 404)",
      ['route "GET /echo/:text"'] = "replace :text in the path",
      ['route "/n"'] = "takes a method, a path",
      ['route("GET /gone", nil, { headers = { x = "a\\r\\nb: c" } })'] = "invalid name or value",
    } do
      assert.matches(why, complaint(input), 1, true)
    end
  end)

  it("gives a tunnelled request only the rights that its own headers prove", function()
    local request =
      [[rpc("app/http", { "GET /v1/status HTTP/1.1\r\nconnection: close\r\nhost: a\r\n\r\n" })]]
    assert.matches("^HTTP/1.1 401", printed(request))
  end)

  cluster.it("does not stop a node that has no space for a further connection", function()
    printed "repl.config{ clients_max = 2 }"
    local clients, address = {}, { c:address "n1" }
    local file = secret_flag:match "=(.*)"
    for i = 1, 17 do
      clients[i] =
        moonclave.connect { addresses = address, secret_file = file, session = false }
    end
    local token = assert(secret.token(file, "operate", "guest", os.time() + 600))
    local guest <close> =
      assert(moonclave.connect { addresses = address, token = token, session = false })
    guest:rpc(
      "app/http",
      { "GET /gone HTTP/1.1\r\nconnection: close\r\n\r\n" },
      { timeout = 2 }
    )
    for _, client in pairs(clients) do
      client:close()
    end
    assert.equal("n1\n", printed "status().id")
  end)

  cluster.it("does not run the tool while no node can tell whose name it is", function()
    local fake = { client = { rpc = function() end }, shell = { rollback = error } }
    local fallbacks = { rollback = function() return "the tool" end }
    require "moonclave.cli.repl.internal".guard(fake, { command = {}, query = {} }, fallbacks)
    assert.equal("unavailable", select(2, pcall(fallbacks.rollback)).code)
  end)
end)
