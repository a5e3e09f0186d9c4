-- What `moonclave dev` reports after it has deployed a saved app.
local reload = require "moonclave.cli.dev.reload"

describe("a reload", function()
  it("is reported if the version is lower and the dry run was inconclusive", function()
    local function deploy() return { deployed = true, version = { from = 2, to = 1 } } end
    local reloader = reload.new("shop", nil, nil, deploy)

    local first_message = coroutine.wrap(reloader.work)(reloader, "", coroutine.yield)
    assert.equal("reloaded version 2 -> 1; the dry run was inconclusive", first_message)
  end)
end)
