-- Short runs of examples/streams/spec.
local shell = require "support.shell"

local RUN = "lua5.4 examples/streams/spec/run.lua %s"

describe("examples/streams on real nodes #extra", function()
  if not shell.has "build/streams/node_modules/.bin/vitest" then
    return pending "needs the packages that scripts/deps --streams installs"
  end

  it("passes some parts of the conformance suite that have no short deadlines", function()
    local parts = "^(HTTP Protocol|JSON Mode|Idempotent Producer|Fork - Creation)"
    local code, output = shell.run(RUN, "conformance " .. shell.quote(parts))
    assert.equal(0, code, output)
    assert.matches("Tests +%d%d+ passed", output)
  end)

  it("gives the official client the exact bytes through a kill of the leader", function()
    local code, output = shell.run(RUN, "kills 1")
    assert.equal(0, code, output)
    assert.matches("6 readers got", output)
  end)
end)
