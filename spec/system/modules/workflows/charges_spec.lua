-- A short run of `scripts/verify/cluster/run charges`, with more dropped responses.
local depth = require "support.depth"
local shell = require "support.shell"

describe("workflows on three nodes, with a provider that drops responses", function()
  it("finish, refund or list each charge, although leaders are killed #extra", function()
    local report = shell.must(
      "scripts/verify/cluster/run charges charges=%d dropped_percent=30 period_s=%d",
      depth(40, 400),
      depth(2, 10)
    )
    assert.matches("\npassed", report, 1, true)
  end)
end)
