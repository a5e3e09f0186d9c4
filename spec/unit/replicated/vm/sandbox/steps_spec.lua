-- How steps are counted: by Lua's hook, and by charges before the instructions that can take much
-- memory.
local support = require "unit.replicated.vm.sandbox.twice_support"

local function options(steps) return { settings = { command_steps_max = steps } } end

-- Returns the lowest step limit with which the body succeeds, rounded up to a thousand.
local function steps_of(body)
  local machine, fails, passes = support.machine(support.app(body)), 0, 4000
  while passes - fails > 1 do
    local middle = (fails + passes) // 2
    machine:configure { command_steps_max = middle * 1000 }
    if machine:apply({ index = 2 }, "run") == "ok" then
      passes = middle
    else
      fails = middle
    end
  end
  return passes * 1000
end

local function numbered(format, count, separator)
  local parts = {}
  for i = 1, count do
    parts[i] = format:gsub("#", i)
  end
  return table.concat(parts, separator)
end

describe("counting steps", function()
  it("ends every kind of endless loop at its line", function()
    for _, body in ipairs {
      "while true do end",
      "repeat until false",
      "::again:: goto again",
      "local x goto b ::a:: x = 1 ::b:: goto a",
      "for _ = 1, math.huge do end",
      "for _ in math.abs, 1 do end",
      "local function f(...) while true do end end f(1)",
      "local function f(...) while true do select(1, ...) end end f(table.unpack({}, 1, 9000))",
      "local function f() return f() end f()",
      "return setmetatable({}, { __index = function(t, n) return n > 0 and (t[n - 1] or "
        .. "t[n - 1]) end })[99]",
      "while true do pcall(function() while true do end end) end",
    } do
      local message, reply = support.failure(body, options(100000))
      assert.matches("^fsm.lua:3: more than 100000 steps", message, body)
      assert.not_matches("'mode'", reply.traceback) -- the metamethod that charges
    end
    assert.matches(
      "more than 100000 steps",
      (support.failure("load 'while true do end'()", options(100000)))
    )
  end)

  it("charges a search for each position that lacks the pattern's first byte", function()
    local found = {}
    for i, call in ipairs { "match 'x%d'", "gsub('%.+', '')", "gmatch 'b'()", "find 'x?y'" } do
      found[i] = steps_of("local found = (('a'):rep(100000) .. 'b.'):" .. call)
    end
    assert.same({ 228000, 240000, 228000, 428000 }, found) -- the counts of release 1.1.0
  end)

  it("charges nothing for a branch that is not taken", function()
    local loop = "local t = {} for i = 1, 200000 do if i < 0 then %s end end return 'done'"
    assert.equal("done", support.value(loop:format(numbered("t.x# = t.y + i * #", 60, " "))))
    assert.equal(
      steps_of(loop:format "t.x = 1"),
      steps_of(loop:format(numbered("t.x# = i", 60, " ")))
    )
  end)

  it("charges for the slots of `...`, of a large constructor and of a closure", function()
    local names = numbered("a#", 100, ", ")
    for _, body in ipairs {
      "local function f(...) for _ = 1, 1000 do local _ = { ... "
        .. "} end end f(table.unpack({}, 1, 200))",
      "for _ = 1, 1000 do local _ = { " .. ("nil, "):rep(100) .. "} end",
      "for _ = 1, 100 do local _ = { " .. ("nil, "):rep(1000) .. "} end",
      "for _ = 1, 1000 do local "
        .. names
        .. " local _ = function() return "
        .. names
        .. " end end",
    } do
      local steps = steps_of(body)
      assert.is_true(steps > 100000 and steps < 500000, ("%d: %s"):format(steps, body))
    end
  end)

  it("charges for each scan of a long set or pattern", function()
    for _, search in ipairs { "'[a' .. long .. ']c'", "'%f[a' .. long .. ']c'", "long .. '$'" } do
      local body =
        "local long = ('b'):rep(20000) local p = %s for _ = 1, 100 do ('aa'):find(p, 2) end"
      assert.matches(
        "more than 100000 steps",
        (support.failure(body:format(search), options(100000)))
      )
    end
  end)

  it("charges string.unpack for the size of its data only if the format searches it", function()
    local body =
      "local data = ('b'):rep(80000) for _ = 1, 100 do pcall(string.unpack, %q, data) end"
    assert.is_true(steps_of(body:format "i4") < 20000)
    assert.is_true(steps_of(body:format "z") > 1000000)
  end)

  it("ends a command at the same step, whatever call ran before it", function()
    local app = support.app "for _ = 1, command.rounds do end"
    local function maximum(before)
      local machine, rounds = support.machine(app, options(5000)), 4000
      repeat
        rounds = rounds + 50
        machine:query("run", { rounds = before })
      until machine:apply({ index = 2 }, "run", { rounds = rounds }) ~= "ok"
      return rounds
    end
    assert.equal(maximum(0), maximum(777))
  end)
end)

describe("rewritten bytecode", function()
  it(
    "continues after an empty loop, whether or not the loop iterates",
    function()
      assert.equal(
        4,
        support.value [[
      local n = 0
      for _ = 1, 0 do end n = n + 1
      for _ = 1, 5000 do end n = n + 1
      for _ in ipairs {} do end n = n + 1
      for _ in ("x"):rep(5000):gmatch "." do end
      return n + 1]]
      )
    end
  )

  it(
    "closes to-be-closed variables at a backward goto",
    function()
      assert.same(
        { 1, 2, 3 },
        support.value [[
      local closed, n = {}, 0
      do
        ::again::
        local guard <close> = setmetatable({}, { __close = function() closed[#closed + 1] = n end })
        local next = n + 1
        n = next
        if n < 3 then goto again end
      end
      return closed]]
      )
    end
  )

  it("supports a function with 255 upvalues", function()
    local outer, inner = numbered("a#", 150, ","), numbered("b#", 105, ",")
    assert.is_true(
      support.value(
        (
          "local %s return (function() local %s return function() return { %s, %s } end end)()"
          .. " ~= nil"
        ):format(outer, inner, outer, inner)
      )
    )
  end)
end)
