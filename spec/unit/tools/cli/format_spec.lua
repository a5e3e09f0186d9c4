-- The formats that all tools share.
local format = require "moonclave.base.format"

describe("the tools' formats #extra", function()
  it("show a duration in the longest unit that it reaches", function()
    for text, seconds in pairs {
      ["0 s"] = 0,
      ["250 us"] = 0.00025,
      ["1.0 ms"] = 0.001,
      ["46 ms"] = 0.0456,
      ["10 s"] = 9.96,
      ["1.5 min"] = 90,
      ["23 h"] = 23 * 3600,
      ["400 d"] = 400 * 86400,
    } do
      assert.equal(text, format.duration(seconds))
    end
  end)

  it("use the singular only for a count of one", function()
    assert.equal("0 rows", format.plural(0, "row"))
    assert.equal("1 entry", format.plural(1, "entry", "entries"))
    assert.equal("2 entries", format.plural(2, "entry", "entries"))
  end)
end)
