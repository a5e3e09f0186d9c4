-- ctx.caller in the tools that make up calls, or repeat them from the log.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP = [[
local function who(_, _, ctx)
  assert(ctx.caller.role ~= "internal", "no caller")
  return ctx.caller.role .. "/" .. ctx.caller.name
end
return { commands = { act = who }, queries = { who = who } }
]]

describe("the caller of a call", function()
  it("is a write token in the test kit and in check, unless the call names another", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP)
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    for expected, options in pairs {
      ["write/test"] = {},
      ["user/ann"] = { user = { id = "ann" } },
      ["anonymous/"] = { caller = { role = "anonymous" } },
      ["admin/eve"] = { user = { id = "ann" }, caller = { role = "admin", name = "eve" } },
    } do
      assert.equal(expected, (c:command("act", {}, options)))
      assert.equal(expected, (c:query("who", {}, options)))
      assert.equal(expected, (c:live("who", {}, options)()))
    end
    assert.error_matches(
      function() c:query("who", {}, { caller = { role = "root" } }) end,
      "one of the roles"
    )
    shell.must("'%s' check '%s' --entries 20", shell.program, folder.path)
  end)

  cluster.it("is kept by the dry run of a deploy, and shown by inspect", function()
    cluster.in_folder(function(folder)
      local file, app = folder .. "/secret", folder .. "/app.lua"
      shell.write(app, APP)
      shell.write(file, secret.make() .. "\n")
      shell.must("chmod 600 '%s'", file)
      local c <close> =
        cluster.new { nodes = 1, app = app, flags = { "--secret-file=" .. file } }
      c.headers =
        { authorization = "Bearer " .. secret.token(file, "write", "billing", 4102444800) }
      c:start()
      c:leader()
      assert.equal(200, c:http("n1", "POST", "/v1/command/act", "{}").status)
      local function printed(...) return (select(2, shell.moonclave { ... })) end
      shell.write(app, APP .. "-- changed")
      assert.matches(
        "last 1 command: 1 succeeded",
        printed("deploy", app, "--dry-run", "--addr", c:address "n1", "--secret-file", file)
      )
      c:kill "n1"
      local data = c.nodes.n1.data
      assert.matches('act {} by "write.billing"', printed("inspect", "log", data))
      assert.matches(
        '"answer":"write/billing".*"caller":"write.billing"',
        printed("inspect", "replay", data, "--json")
      )
    end)
  end)
end)
