-- The rest of a background task after its work (src/base/duty_cycle.h).
local rest = require("native.base").duty_cycle_rest

describe("the rest in a duty cycle", function()
  it("is proportional to the duration of the work", function()
    assert.equal(0, rest({ work = 1, rest = 3 }, 0))
    assert.equal(3000, rest({ work = 1, rest = 3 }, 1000))
    assert.equal(250, rest({ work = 4, rest = 1 }, 1000))
  end)

  it("is rounded down once, after the multiplication", function()
    assert.equal(0, rest({ work = 4, rest = 1 }, 3))
    assert.equal(7, rest({ work = 2, rest = 3 }, 5))
  end)

  it("is lengthened by the extra time, even if the work took no time", function()
    assert.equal(20, rest({ work = 1, rest = 3, extra = 20 }, 0))
    assert.equal(50, rest({ work = 1, rest = 3, extra = 20 }, 10))
  end)

  it("never exceeds the maximum, which includes the extra time", function()
    local cycle = { work = 1, rest = 3, extra = 20, max = 51 }
    assert.same({ 50, 51, 51 }, { rest(cycle, 10), rest(cycle, 11), rest(cycle, 1 << 50) })
  end)
end)
