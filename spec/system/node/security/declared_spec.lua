-- The access that fsm.declare gives, on a real node, over HTTP and msgpack-RPC.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" {}
function fsm.commands.open() return true end
fsm.commands.tick, fsm.commands.wipe = fsm.commands.open, fsm.commands.open
fsm.declare = {
  open = { access = "public" }, tick = { access = "internal" }, wipe = { access = "operate" } }
return fsm]]

local function start(c, api)
  c.app = c.folder .. "/app"
  shell.write_files(c.app, { ["fsm.lua"] = FSM, ["api.lua"] = api })
  shell.write(c.folder .. "/secret", secret.make() .. "\n")
  shell.must("chmod 600 '%s/secret'", c.folder)
  table.insert(c.flags, "--secret-file=" .. c.folder .. "/secret")
  if api then c:found_without_secret() end
  c:launch "n1"
  if not api then c:deploy_first() end
end

local function token(c, role)
  return assert(secret.token(c.folder .. "/secret", role, "the-" .. role, 4102444800))
end

local function status(c, name, role)
  local headers = { authorization = role and "Bearer " .. token(c, role) }
  local answer = c:http("n1", "POST", "/v1/command/" .. name, "{}", { headers = headers })
  return answer and answer.status
end

local function await_admin(c)
  cluster.eventually("a command", function() return status(c, "wipe", "admin") == 200 end)
end

describe("declared access", function()
  cluster.it("applies in an app without api.lua", function()
    local c <close> = cluster.new { nodes = 1 }
    start(c)
    await_admin(c)
    assert.same({ 200, 401, 403, 200, 403 }, {
      status(c, "open"),
      status(c, "wipe"),
      status(c, "wipe", "write"),
      status(c, "wipe", "operate"),
      status(c, "tick", "admin"),
    })
    local client <close> =
      assert(moonclave.connect { addresses = { c:address "n1" }, token = token(c, "write") })
    assert.is_true(client:command "open")
    assert.equal("forbidden", select(2, client:command "wipe").code)
  end)

  cluster.it("admits only admins without workers, and tells the others why", function()
    local c <close> = cluster.new { nodes = 1, flags = { "--api-workers=0" } }
    start(c)
    await_admin(c)
    local headers = { authorization = "Bearer " .. token(c, "write") }
    local answer = c:http("n1", "POST", "/v1/command/open", "{}", { headers = headers })
    assert.equal(503, answer.status)
    assert.matches("--api-workers 0", answer.body, 1, true)
    assert.not_matches("api.lua", answer.body, 1, true)
  end)

  cluster.it(
    "admits only admins, and nobody to what is internal, while api.lua fails",
    function()
      local c <close> = cluster.new { nodes = 1 }
      start(c, 'return { secrets = { "NOT_ON_THIS_NODE" } }')
      await_admin(c)
      assert.same({ 503, 403 }, { status(c, "wipe", "write"), status(c, "tick", "admin") })
    end
  )
end)
