-- An administrator calls as a user of the app: with the Lua client, the REPL and the dashboard.
local browser = require "support.clients.browser"
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local FSM = [[
local function who(_, _, ctx) return ctx.user and ctx.user.id .. (ctx.user.team or "") or "nobody" end
return { commands = { act = who, wipe = who }, queries = { who = who },
  declare = { act = { access = "user" }, who = { access = "user" } } }]]
local API = "return { authenticate = function() end }"

local function with_node(body)
  cluster.in_folder(function(folder)
    local file = folder .. "/secret"
    shell.must("mkdir %s/app", shell.quote(folder))
    shell.write(folder .. "/app/fsm.lua", FSM)
    shell.write(folder .. "/app/api.lua", API)
    shell.write(file, secret.make() .. "\n")
    shell.must("chmod 600 '%s'", file)
    local token = assert(secret.token(file, "admin", "admin", 4102444800))
    local c <close> =
      cluster.new { nodes = 1, app = folder .. "/app", flags = { "--secret-file=" .. file } }
    c.headers = { authorization = "Bearer " .. token }
    c:start()
    c:leader()
    body(c, token)
  end)
end

describe("a call as a user", function()
  cluster.it("can be made with the client and in the REPL", function()
    with_node(function(c, token)
      local client <close> =
        assert(moonclave.connect { addresses = { c:address "n1" }, token = token })
      local user = { id = "ann" }
      assert.same({ "ann" }, { client:command("act", {}, { user = user }) })
      assert.same({ "ann" }, { client:command("act", {}, { user = user, session = false }) })
      assert.same({ "nobody" }, { client:command "act" })
      assert.equal("forbidden", select(2, client:command("wipe", {}, { user = user })).code)
      assert.error_matches(
        function() client:query("who", {}, { user = "ann" }) end,
        "string id"
      )

      local input =
        [[print(as("ann", "act{}"), as({ id = "bob", team = "/red" }, "who{}"), who{})
        as("cy", function() live("who", {}, 1) on("n1", "print(act{})") end)]]
      local _, text = shell.run(
        "MOONCLAVE_TOKEN=%s '%s' repl %s -e %s",
        token,
        shell.program,
        c:address "n1",
        shell.quote(input)
      )
      assert.matches("^ann%s+bob/red%s+nobody%W+cy%W+cy", text)
    end)
  end)

  local in_browser = browser.exists() and cluster.it or pending
  in_browser("can be made in the dashboard #extra", function()
    with_node(function(c, token)
      local site = ("http://127.0.0.1:%d/ui/#/app/"):format(c.nodes.n1.http_port)
      local page <close> = browser.open(c.folder, site .. "command/act")
      page:sees("#login", "needs a token")
      page:type(token)
      page:press "Enter"
      page:sees("#call", "^act command access: user")
      page:reach "Call as user"
      page:type "łucja"
      page:choose "Run"
      page:sees("#result", '^"łucja"$')
      page:sees("#call", "%-H 'Moonclave%-User: ")
      page:go(site .. "query/who")
      page:sees("#call", "^who query")
      page:reach "Call as user"
      page:type '{"id":"bob","team":"/red"}'
      page:choose "Watch"
      page:sees("#result", '^"bob/red"$')
      page:go(site .. "command/wipe")
      page:sees("#call", "^wipe command access: write Run")
      page:choose "Run"
      page:sees("#result", '^"nobody"$')
    end)
  end)
end)
