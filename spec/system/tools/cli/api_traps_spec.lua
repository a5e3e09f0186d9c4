-- The traps in api.lua stop a deploy, and the cures that it names give the right results.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

-- Each <A|B> is a trap and its cure.
local FSM = [[
local fsm, types = require "moonclave.fsm" { version = 1 }, require "moonclave.types"
fsm.use("mails", require "moonclave.queue", { action = "send", attempts = 1 })
local quota = fsm.use("quota", require "moonclave.limiter", { limit = 1, window_ms = 3600000 })
fsm.sql.tables.people = { columns = { id = "integer", phone = "string?" }, key = { "id" } }
function fsm.init(_, ctx) ctx.sql.put("people", { id = 1, phone = "555" }) return { balance = 100 } end
function fsm.commands.pay(s, a)
  if a.amount <= 0 or a.amount > s.balance then error { code = "no" } end
  s.balance = s.balance - a.amount
end
function fsm.commands.notify() quota.take { name = "mail" } end
fsm.declare.edit = { arguments = types.patch { phone = "string?" } }
function fsm.commands.edit(_, a, ctx) ctx.sql.update("people", { id = 1 }, a) end
function fsm.queries.all(s, _, ctx) return { balance = s.balance, me = ctx.sql.get("people", { id = 1 }) } end
return fsm]]
local API = [[
local cluster, http = require "moonclave.cluster", require "moonclave.http"
local json, types = require "moonclave.json", require "moonclave.types"
local api = { routes = { ["POST /mail"] = function() return 500, "down" end }, actions = {} }
function api.actions.send(mail)
  local response = assert(http.request { url = mail.url, json = {} }) <|assert(response.status == 200)>
end
api.routes["POST /pay"] = function(r)
  cluster.command("pay", json.<decode|decode_plain>(r.body)) cluster.command "notify" return 204
end
api.routes["PATCH /me"] = { body = <|types.patch> { phone = "string?" },
  handler = function(r) cluster.command("edit", r.data) return 204 end }
api.route_middleware = { function(r, next)
  local ok, a, b, c = pcall(next, r)
  if ok then return a, b, c end
  <return cluster.http_status(a), { problem = a.code }|error(a)>
end }
function api.format_error(err) return err.status, { problem = err.code } end
return api]]

describe("an app with the traps of api.lua", function()
  local folder = shell.folder()
  teardown(function() folder.remove() end)

  cluster.it("deploys only once it is cured, and then gives the right results", function()
    local c <close> = cluster.new { nodes = 1, app = false }
    c:launch()
    cluster.eventually("n1 leads", function()
      local response = c:http("n1", "GET", "/v1/status")
      return response and json.decode(response.body).role == "leader"
    end)
    local function deploy(status, choice)
      local api = API:gsub("<([^|>]*)|([^>]*)>", choice)
      shell.write_files(folder.path, { ["fsm.lua"] = FSM, ["api.lua"] = api })
      local address = "--addr=" .. c:address "n1"
      return expect.exit(
        status,
        cluster.moonclave("deploy", folder.path, "--first", "-y", address)
      )
    end
    local function send(...) return assert(c:http("n1", ...)) end
    local function query(name) return json.decode(send("GET", "/v1/query/" .. name).body) end

    local objections = deploy(1, "%1")
    assert.matches("api.lua:5: [^\n]*response.status", objections)
    assert.matches("api.lua:8: [^\n]*json.decode_plain", objections)
    assert.matches("api.lua:10: [^\n]*types.patch", objections)
    assert.matches("api.lua:15: [^\n]*error%(err%)", objections)
    deploy(0, "%2")

    assert.equal(204, send("PATCH", "/me", '{"phone":null}').status)
    assert.not_equal(204, send("POST", "/pay", '{"amount":{"$float":"nan"}}').status)
    assert.same({ balance = 100, me = { id = 1 } }, query "all")

    assert.equal(204, send("POST", "/pay", '{"amount":1}').status)
    assert.equal(504, send("POST", "/pay", '{"amount":1}').status)
    assert.equal(98, query("all").balance)

    local url = ("http://127.0.0.1:%d/mail"):format(c.nodes.n1.http_port)
    send("POST", "/v1/command/mails.push", json.encode { body = { url = url } })
    cluster.eventually("the job is dead", function() return query("mails.counts").dead == 1 end)
    assert.equal(0, query("mails.counts").done)
  end)
end)
