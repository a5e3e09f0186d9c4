-- From script_level 5 on, compiled code counts its own steps (src/script/bytecode.c). Below, Lua's hook does.
local support = require "script.fsm_support"

local function options(level, steps) return { settings = { script_level = level, command_steps_max = steps } } end

-- The least budget with which the body succeeds, to a thousand steps.
local function steps_of(body, level)
  local machine, fails, passes = support.machine(support.app(body), options(level)), 0, 4000
  while passes - fails > 1 do
    local middle = (fails + passes) // 2
    machine:configure { script_level = level, command_steps_max = middle * 1000 }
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
  for level = 4, 5 do
    it("ends every kind of endless loop at its line, at level " .. level, function()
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
        local message, reply = support.failure(body, options(level, 100000))
        assert.matches("^fsm.lua:3: more than 100000 steps", message, body)
        assert.not_matches("'eq'", reply.traceback) -- the metamethod that counted code calls
      end
      assert.matches("more than 100000 steps", (support.failure("load 'while true do end'()", options(level, 100000))))
    end)
  end

  it("takes at least the steps that it runs, and less than three times as many", function()
    local long = numbered("x = x + #", 400, " ")
    local branches = numbered("elseif i % 40 == # then x = { i, i, i }", 39, " ")
    for _, body in ipairs {
      "for _ = 1, 100000 do end",
      "local x = 0 for _ = 1, 300 do " .. long .. " end",
      "local function f(x) " .. long .. " end for _ = 1, 300 do f(0) end",
      "local x for i = 1, 2000 do if i < 0 then " .. branches .. " end end",
      "local x = 0 for _ = 1, 100 do for j = 1, 100 do while x < j do x = x + 1 end end x = 0 end",
      "local function f(n, x) while n > 0 do n = n - 1 end " .. long .. " end f(20000, 0)",
      "local function f(...) local x = 0 repeat x = x + 1 until x > 20000 " .. long .. " end f()",
      "local x, n = 0, 0 for i = 1, 2 do while n < i * 10000 do n = n + 1 end " .. long .. " end",
      "local n = 0 while n < 20000 do n = n + 1 if " .. numbered("n ~= -#", 20, " and ") .. " then n = n + 0 end end",
      "local x = 0 for _ = 1, 100 do " .. long:rep(5, " ") .. " end",
      "local function f(x) " .. long:rep(200, " ") .. " end for _ = 1, 20 do f(0) end",
      "local t = {} for i = 1, 20000 do t.a, t.b, t.c, t.d = i, i, i, i end",
      "local function f(n) if n < 2 then return n end return f(n - 1) + f(n - 2) end f(20)",
      "for _ = 1, 1000 do for _, v in ipairs { 1, 2, 3, 4, 5, 6, 7, 8 } do if v > 6 then break end end end",
    } do
      local run, counted = steps_of(body, 4), steps_of(body, 5)
      assert.is_true(counted >= run - 1000 and counted < 3 * run, ("%d for %d: %s"):format(counted, run, body))
    end
  end)

  it("ends a command at the same step after any other", function()
    local app = support.app("for _ = 1, command.rounds do end")
    local limit = steps_of("for _ = 1, 5000 do end", 5)
    local function most(before)
      local machine, rounds = support.machine(app, options(5, limit)), 4000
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
    assert.is_true(support.value(body(105), options(4)))
    assert.error_matches(function() support.value(body(105)) end, "fsm.lua:3: this function has 255 upvalues")
  end)
end)
