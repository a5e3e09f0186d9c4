-- The short cut between a node and its worker keeps the order of the socket, and trusts nothing.
local box = require "native.box"

local WATCH, FOR_EVER, FULL = true, 1 << 40, ("x"):rep(8192)

describe("a box", function()
  it("takes one message while it is watched", function()
    assert.same({ FULL, true, false }, { box(0, FOR_EVER, WATCH, FULL, "next") })
  end)

  it("takes nothing after its receiver has given up", function()
    assert.same({ "" }, { box(0, 1, WATCH) })
    assert.same({ "", false }, { box(0, FOR_EVER, WATCH, 0, "late") })
  end)

  it("sends its receiver to the socket for a message that does not fit", function()
    assert.same({ "", false, false }, { box(0, FOR_EVER, WATCH, FULL .. "x", "next") })
  end)

  it("lets no message overtake those in the socket", function()
    assert.same({ "", false, false }, { box(4, FOR_EVER, "first", WATCH, "second") })
    assert.same({ "second", false, true }, { box(5, FOR_EVER, "first", WATCH, "second") })
  end)

  it("ignores a forged size", function()
    assert.same({ "" }, { box(0, FOR_EVER, WATCH, #FULL + 1) })
  end)
end)
