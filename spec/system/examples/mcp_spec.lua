-- Runs of examples/mcp/spec.
local depth = require "support.depth"
local shell = require "support.shell"

local RUN = "lua5.4 examples/mcp/spec/run.lua %s"

describe("examples/mcp on real nodes #extra", function()
  if not shell.has "build/mcp/node_modules/.bin/conformance" then
    return pending "needs the packages that scripts/deps --mcp installs"
  end

  it("passes the whole conformance suite", function()
    local code, output = shell.run(RUN, "conformance")
    assert.equal(0, code, output)
    assert.matches("Total: 46 passed, 0 failed", output)
  end)

  it("finishes the official SDK's calls through kills of the leader and a rollback", function()
    local kills = depth(1, 2)
    local code, output = shell.run(RUN, "kills " .. kills)
    assert.equal(0, code, output)
    assert.matches(6 * (kills + 1) .. " calls got each message once", output)
    assert.matches("resumed [1-9]", output)
  end)
end)
