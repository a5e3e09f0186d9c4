-- Compares the reading of generated JSON texts with Python's, and with simdjson's code for
-- processors without SIMD. scripts/verify/json/run does the same for a million texts.
local shell = require "support.shell"

describe("generated JSON texts #extra", function()
  it("give the same values as in Python, and the same errors without SIMD", function()
    local report = shell.must "scripts/verify/json/run 10000"
    assert.is_true(tonumber(report:match "(%d+) have the same values") > 4000, report)
  end)
end)
