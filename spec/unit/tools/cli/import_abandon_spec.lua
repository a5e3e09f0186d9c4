-- What `moonclave import --abandon` says if the cluster lists no unfinished import.
local channel = require "moonclave.channel"
local import = require "moonclave.cli.command.import"

local function abandon_at(level)
  local cluster = {
    client = { rpc = function() return { index = 2 } end },
    current_status = function() return { level = level, applied_index = 1 } end,
    require_app = function() end,
  }
  return (select(2, import.run({ abandon = true, yes = true }, cluster)))
end

describe("import --abandon", function()
  it("says that no import is unfinished only if the cluster can know", function()
    assert.equal("no import is unfinished", abandon_at(channel.level_min))
    local is_done, err = pcall(abandon_at, channel.level_min - 1)
    assert.is_false(is_done)
    assert.matches("does not run the cluster's level " .. channel.level_min - 1, err.message)
  end)
end)
