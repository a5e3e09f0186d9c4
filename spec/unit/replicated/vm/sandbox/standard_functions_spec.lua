-- Less common uses of standard functions, which give Lua's results.
local fsm = require "support.units.fsm"

describe("load", function()
  it("reads on after its reader has returned a number", function()
    local body = [[
      local pieces = { "return 1", 2, "+", 0.5 }
      return load(function() return table.remove(pieces, 1) end)()]]
    assert.equal(load(body)(), fsm.value(body))
  end)
end)

describe("os.time", function()
  it(
    "normalises a date in the state, without adding fields",
    function()
      assert.same(
        { year = 1971, month = 1, day = 1, wday = 6 },
        fsm.value [[
        state.due = { year = 1970, month = 12, day = 31, wday = 5 }
        state.due.day = state.due.day + 1
        os.time(state.due)
        return state.due]]
      )
    end
  )

  it(
    "assigns through __newindex",
    function()
      assert.same(
        os.date("!*t", 2721600),
        fsm.value [[
        local date = { year = 1970, month = 1, day = 32 }
        os.time(setmetatable({}, { __index = date, __newindex = date }))
        return date]]
      )
    end
  )

  it("fails if it must normalise a read-only date", function()
    local options = { before = "local DATE = { year = 1970, month = 1, day = 32 }" }
    assert.matches("outside the state", (fsm.failure("os.time(DATE)", options)))
  end)
end)
