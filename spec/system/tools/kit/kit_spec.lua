-- The test kit outside of busted: in plain Lua, and in the program.
local shell = require "support.shell"

describe("assert.linearizable", function()
  it("is not registered in plain Lua, where the kit also sets no globals", function()
    local pipe =
      assert(io.popen [[lua5.4 -e 'local before = {} for k in pairs(_G) do before[k] = true end
      require "moonclave.sim"
      for k in pairs(_G) do if not before[k] then print("a global " .. k) end end
      print(package.loaded.luassert)' 2>&1]])
    assert.equal("nil\n", pipe:read "a")
    pipe:close()
  end)
end)

describe("the users of a sim.lua", function()
  it("reach the app and the model, in `sim` and in `check` #extra", function()
    assert.matches(
      " 0 violations",
      shell.must("'%s' sim spec/support/apps/inboxes --seeds 1", shell.program)
    )
    assert.matches(
      " 0 findings",
      shell.must("'%s' check spec/support/apps/inboxes", shell.program)
    )
  end)
end)

describe("the log of a simulated node", function()
  it(
    "reports a hidden failure in a whole sentence, although clients have no address",
    function()
      local folder <close> = shell.folder()
      shell.write_files(folder.path, {
        ["app/fsm.lua"] = [[return { commands = { crash = function() error "a bug" end } }]],
        ["app/api.lua"] = [[return { access = { ["*"] = "public" } }]],
        ["run.lua"] = [[local options = { app = ..., nodes = 1, secret = true }
        local c <close> = require("moonclave.sim").cluster(options)
        c:request { method = "POST", path = "/v1/command/crash" }]],
      })
      local output = shell.must("lua5.4 '%s/run.lua' '%s/app' 2>&1", folder.path, folder.path)
      assert.matches("a command or query for a client failed", output)
    end
  )
end)
