-- An object's metamethods work when the other operand is a table of the state.
local support = require "support.units.fsm"

local CLASS = [[
  local Class = {}
  for name in ("eq lt le"):gmatch "%a+" do
    Class["__" .. name] = function(a, b) return a.n < b.n and "yes" or nil end
  end
  for name in ("add sub mul div mod pow idiv band bor bxor shl shr concat"):gmatch "%a+" do
    Class["__" .. name] = function(a, b) return name .. a.n .. b.n end
  end
  local object = setmetatable({ n = 1 }, Class)
]]

-- Returns the result of the body, for a `state.price` that an earlier command has stored.
local function run(body)
  local store = "if not state.price then state.price = { n = 2 } return end "
  local _, _, machine = support.run(store .. CLASS .. body)
  local code, reply = machine:apply({ index = 3, term = 1 }, "run")
  assert.equal("ok", code)
  return reply
end

describe("an object and a table of the state", function()
  for operator in ("== ~= < <= > >= + - * / % ^ // & | ~ << >> .."):gmatch "%S+" do
    it("give Lua's result on either side of " .. operator, function()
      local body = ("return { object %s state.price, state.price %s object }"):format(
        operator,
        operator
      )
      assert.same(load("local state = ... " .. CLASS .. body) { price = { n = 2 } }, run(body))
    end)
  end

  it(
    "are compared in a function with many variables",
    function()
      assert.is_true(run(("local _ "):rep(180) .. "local p = state.price return object == p"))
    end
  )

  it("differ without an __eq, and for rawequal", function()
    local body = "local p = state.price return p == {} or p == state or rawequal(object, p)"
    assert.is_false(run(body))
  end)
end)
