-- The commands that change a cluster's data or keep its log reject a release that is too old.
local channel = require "moonclave.channel"
local levels = require "moonclave.cli.deploy.cluster.level"

local ADVICE =
  "nothing was sent: the cluster runs 1.0.0%-rc1, which is too old .* use the release"
local OLD = { version = "1.0.0-rc1", level = channel.level_max }

local function message_of(...)
  local is_done, err = pcall(...)
  assert.is_false(is_done)
  return err.message
end

describe("a cluster whose release is too old", function()
  it("gets no deploy, unlike a cluster of 1.1.0 with the same level", function()
    assert.matches(ADVICE, message_of(levels.check, "", OLD))
    levels.check("", { version = "1.1.0", level = channel.level_max })
  end)

  it("gets no exec and no import", function()
    local function status() return OLD end
    local cluster = {
      client = { rpc = function() return { index = 2 } end },
      rpc = status,
      current_status = status,
      require_app = function() end,
    }
    for name, options in pairs { exec = { code = "" }, import = { abandon = true, yes = true } } do
      local command = require("moonclave.cli.command." .. name)
      assert.matches(ADVICE, message_of(command.run, options, cluster))
    end
  end)
end)
