-- The numbers that stand for the addresses of tables and functions.
local fsm = require "native.machine"
local support = require "support.units.fsm"
local value = support.value

describe("tostring", function()
  it("numbers values in the order of their first use, like %s and %p", function()
    local body = [[
      local a, b = {}, setmetatable({}, { __name = "Point" })
      return ("%s, %s, %s, %12p, %p"):format(tostring(b), a, print, b, state)]]
    assert.equal(
      "Point: 0x00000001, table: 0x00000002, function: 0x00000003,   0x00000001, 0x00000004",
      value(body)
    )
  end)

  it("returns a string if __tostring returns a number", function()
    local body = "return tostring(setmetatable({}, { __tostring = function() return 5 end }))"
    assert.equal("5", value(body))
  end)

  it("keeps the number of a table of the state while garbage is collected", function()
    local machine = support.machine(support.app [[
      local seen = {}
      for i = 1, 2000 do
        local row = state[i] or { id = i }
        seen[tostring(row)] = i
        state[i] = row
      end
      for _ = 1, 100000 do local _ = {} end
      for i = 2000, 1, -1 do assert(seen[tostring(state[i])] == i) end]])
    assert.equal("ok", (machine:apply({}, "run")))
    assert.equal("ok", (machine:apply({}, "run")))
  end)

  it("continues after the numbers of the load, whatever init or earlier calls did", function()
    local source = [[
      local early, late = {}, {}
      tostring(early)
      return {
        init = function() return { text = tostring(late) } end,
        queries = { fail = function(state) error(tostring(state) .. tostring(late)) end },
        commands = { run = function() return ("%p %p %p"):format({}, late, early) end },
      }]]
    local machine = support.machine(source)
    local function check()
      assert.equal("0x00000002 0x00000003 0x00000001", (select(2, machine:apply({}, "run"))))
    end
    check()
    machine:query "fail"
    check()
    assert.equal("ok", (machine:upgrade(fsm.bundle { ["fsm.lua"] = source }, {})))
    check()
  end)
end)
