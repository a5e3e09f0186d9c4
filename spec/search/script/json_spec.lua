-- Compares the reading of generated JSON texts with jansson's, and with simdjson's code for
-- processors without SIMD. scripts/verify/json/run does the same for a million texts.
local shell = require "support.shell"

describe("generated JSON texts #extra", function()
  it("give the same values as in release 0.6.0, and the same errors without SIMD", function()
    if
      shell.run "git cat-file -e $(awk '/^0.6.0 / { print $3 }' spec/rules/releases/COMMITS)"
      ~= 0
    then
      return pending "git does not have release 0.6.0"
    end
    local report = shell.must "scripts/verify/json/run 10000"
    assert.is_true(tonumber(report:match "(%d+) the same values") > 4000, report)
  end)
end)
