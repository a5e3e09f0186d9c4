-- Compiled code counts its own steps (src/script/bytecode.c).
local support = require "script.fsm_support"

local function options(steps) return { settings = { command_steps_max = steps } } end

-- The least budget with which the body succeeds, to a thousand steps.
local function steps_of(body)
  local machine, fails, passes = support.machine(support.app(body), options()), 0, 4000
  while passes - fails > 1 do
    local middle = (fails + passes) // 2
    machine:configure { command_steps_max = middle * 1000 }
    if machine:apply({ index = 2 }, "run") == "ok" then passes = middle else fails = middle end
  end
  return passes * 1000
end

local function numbered(format, count, separator)
  local parts = {}
  for i = 1, count do parts[i] = format:gsub("#", i) end
  return table.concat(parts, separator)
end

describe("counted code", function()
  it("ends every kind of endless loop at its line", function()
    for _, body in ipairs {
      "while true do end",
      "repeat until false",
      "::again:: goto again",
      "local x goto b ::a:: x = 1 ::b:: goto a",
      "for _ = 1, math.huge do end",
      "for _ in math.abs, 1 do end",
      "local function f(...) while true do end end f(1)",
      "local function f() return f() end f()",
      "return setmetatable({}, { __index = function(t, n) return n > 0 and (t[n - 1] or t[n - 1]) end })[99]",
      "while true do pcall(function() while true do end end) end",
    } do
      local message, reply = support.failure(body, options(100000))
      assert.matches("^fsm.lua:3: more than 100000 steps", message, body)
      assert.not_matches("'eq'", reply.traceback) -- the metamethod that counted code calls
    end
    assert.matches("more than 100000 steps", (support.failure("load 'while true do end'()", options(100000))))
  end)

  it("ends a command at the same step after any other", function()
    local app = support.app("for _ = 1, command.rounds do end")
    local limit = steps_of("for _ = 1, 5000 do end")
    local function most(before)
      local machine, rounds = support.machine(app, options(limit)), 4000
      repeat
        rounds = rounds + 50
        machine:query("run", { rounds = before })
      until machine:apply({ index = 2 }, "run", { rounds = rounds }) ~= "ok"
      return rounds
    end
    assert.equal(most(0), most(777))
  end)

  it("goes on after an empty loop, whether that runs or not", function()
    assert.equal(4, support.value [[
      local n = 0
      for _ = 1, 0 do end n = n + 1
      for _ = 1, 5000 do end n = n + 1
      for _ in ipairs {} do end n = n + 1
      for _ in ("x"):rep(5000):gmatch "." do end
      return n + 1]])
  end)

  it("refuses a function that has no room for the counter", function()
    local function body(more)
      return ("local %s return (function() local %s return function() return { %s, %s } end end)() ~= nil"):format(
        numbered("a#", 150, ","), numbered("b#", more, ","), numbered("a#", 150, ","), numbered("b#", more, ","))
    end
    assert.is_true(support.value(body(104)))
    assert.error_matches(function() support.value(body(105)) end, "fsm.lua:3: this function has 255 upvalues")
  end)
end)
