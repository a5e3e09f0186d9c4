-- If sim.lua has `http`, the simulator loads api.lua for its actions. That must also work if
-- api.lua authenticates users.
local shell = require "support.shell"
local sim = require "moonclave.sim"

describe("an app with workflows and users", function()
  local function start_with(line)
    local folder <close> = shell.folder()
    shell.must(
      "cp examples/orders/*.lua '%s' && cd '%s' && mv api.lua orders.lua",
      folder.path,
      folder.path
    )
    shell.write(
      folder.path .. "/api.lua",
      ('local api = require "orders"\n%s\nreturn api'):format(line)
    )
    local cluster <close> = sim.cluster { app = folder.path, nodes = 1 }
    assert.is_table((cluster:query("flows.counts", {})))
  end

  it(
    "runs in the simulator",
    function()
      start_with [[api.authenticate = require "moonclave.jwt".verifier { secret = ("k"):rep(32) }]]
    end
  )

  it(
    "can use moonclave.crypto in the simulator",
    function()
      start_with [[
      local crypto = require "moonclave.crypto"
      assert(crypto.hex(crypto.hmac("key", "text")):find "^6afa9046a9579cad143a384c")
      assert(crypto.hex(crypto.hmac(("k"):rep(65), "text")):find "^5b69580123e3d7e788b7e835")
      assert(#crypto.sha256 "x" == 32 and not crypto.equal(crypto.token(), crypto.token()))]]
    end
  )

  it("is told which function the simulator lacks", function()
    assert.error_matches(
      function() start_with 'require "moonclave.jwt".sign {}' end,
      "api.lua calls moonclave.jwt.sign, which the simulator lacks"
    )
  end)
end)
