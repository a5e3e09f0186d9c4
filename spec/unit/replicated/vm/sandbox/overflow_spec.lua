-- Integer arithmetic in the app's own files fails where it would wrap around.
local fsm = require "native.machine"
local support = require "unit.replicated.vm.sandbox.twice_support"

local MAX, MIN = math.maxinteger, math.mininteger

local function at_level(level, files)
  local machine = fsm.new(nil, level)
  assert.equal(
    "ok",
    (machine:load(fsm.bundle(type(files) == "table" and files or { ["fsm.lua"] = files })))
  )
  return machine
end

local function run(machine, arguments) return machine:apply({ index = 2 }, "run", arguments) end

-- ---- exact arithmetic, on lists of digits in base 2^16 with two's complement ----

local function digits(n)
  local list = {}
  for i = 1, 8 do
    list[i] = i <= 4 and n >> 16 * (i - 1) & 0xffff or n < 0 and 0xffff or 0
  end
  return list
end

-- Returns the integer that these uncarried digits stand for, or false if it needs more bits.
local function fitted(list)
  local carry, n = 0, 0
  for i = 1, 8 do
    local sum = list[i] + carry
    carry = sum // 0x10000
    if i <= 4 then n = n | (sum & 0xffff) << 16 * (i - 1) end
    if i > 4 and sum & 0xffff ~= (n < 0 and 0xffff or 0) then return false end
  end
  return n
end

local function exact(operator, a, b)
  if operator == "//" then return not (a == MIN and b == -1) and a // b end
  local x, y, list = digits(a), digits(b), {}
  for i = 1, 8 do
    list[i] = operator == "+" and x[i] + y[i] or operator == "-" and x[i] - y[i] or 0
    for j = 1, operator == "*" and i or 0 do
      list[i] = list[i] + x[j] * y[i + 1 - j]
    end
  end
  return fitted(list)
end

local EDGES = { 0, 1, 2, 127, 128, 3037000499, 3037000500, 1 << 31, 1 << 32, 1 << 62, MAX, MIN }

local function random_integer()
  local n = math.random(2) == 1 and EDGES[math.random(#EDGES)] + math.random(-2, 2)
    or math.random(0) >> math.random(0, 63)
  return math.random(2) == 1 and n or -n
end

-- Lua has other instructions for a variable, a small constant and a large one, on either side.
-- Each form is { code, operator, left, right }, where a missing operand is the variable.
local function random_forms()
  local forms = { { "-b", "-", 0 }, { "-(b .. '')", "-", 0 } }
  for operator in ("+ - * //"):gmatch "%S+" do
    local constants = { 1, -1, 127, -127, 128, -128, MAX, MIN, random_integer() | 1 }
    for _, k in ipairs(constants) do
      table.insert(forms, { ("a %s 0x%x"):format(operator, k), operator, nil, k })
      table.insert(forms, { ("0x%x %s b"):format(k, operator), operator, k })
    end
    for _, format in ipairs { "a %s b", "t.a %s t.b", "(a or b) %s (b or a)", "a %s (b .. '')" } do
      for _ = 1, 4 do
        table.insert(forms, { format:format(operator), operator })
      end
    end
    table.insert(forms, { ("(a .. '') %s b"):format(operator), operator })
  end
  return forms
end

local function compare_with_exact(seed, rounds)
  math.randomseed(seed)
  local forms, functions, overflows = random_forms(), {}, 0
  for i, form in ipairs(forms) do
    functions[i] = ("function(a, b) local t = { a = a, b = b } return %s end"):format(form[1])
  end
  local machine = support.machine(support.app(
    [[local results = {}
      for i, call in ipairs(command) do
        local done, result = pcall(FORMS[call[1] ], call[2], call[3])
        results[i] = (done or assert(result:find "integer overflow$", result) == 0) and result
      end
      return results]],
    "local FORMS = {" .. table.concat(functions, ",\n") .. "}"
  ))

  for _ = 1, rounds do
    local calls, expected = {}, {}
    for i = 1, 1000 do
      local number, a, b = math.random(#forms), random_integer(), random_integer()
      local _, operator, left, right = table.unpack(forms[number], 1, 4)
      if operator == "//" and b == 0 then b = -1 end
      calls[i], expected[i] = { number, a, b }, exact(operator, left or a, right or b)
      overflows = overflows + (expected[i] and 0 or 1)
    end
    local _, results = run(machine, calls)
    for i, call in ipairs(calls) do
      if results[i] ~= expected[i] then
        error(
          ("%s of %d and %d gives %s"):format(forms[call[1]][1], call[2], call[3], results[i])
        )
      end
    end
  end
  assert.is_true(overflows > rounds * 100)
end

describe("integer arithmetic", function()
  it("is exact, or fails because it overflows", function() compare_with_exact(1, 20) end)

  it("is so in a million random operations #deep", function()
    for seed = 1, 10 do
      compare_with_exact(seed, 100)
    end
  end)

  it("fails the command at its line, and changes nothing", function()
    local message, reply, machine =
      support.failure "state.n = math.maxinteger state.n = state.n + 1"
    assert.matches("^fsm.lua:3: integer overflow", message)
    assert.not_matches("'gc'", reply.traceback)
    assert.equal(support.machine(support.app ""):hash(), machine:hash())
    assert.matches("integer overflow", (support.failure "return math.abs(math.mininteger)"))
  end)

  it("has the results and errors of level 7 for all other values", function()
    local values = "local values = { 7, math.maxinteger + 0.0, -65535.0, 0.5, -0.0, 1 / 0, 0, '3', "
      .. "'0.5', 'x', true, {}, setmetatable({}, { __add = rawequal, __sub = type, __mul = type, "
      .. "__idiv = type, __unm = type, __eq = error, __len = function() return 'n' end }) }"
    local function results(level, expression)
      local body = ([[%s local out = {}
        for _, a in ipairs(values) do for _, b in ipairs(values) do
          out[#out + 1] = tostring(select(2, pcall(function() return %s end)))
        end end
        return out]]):format(values, expression)
      return { run(at_level(level, support.app(body))) }
    end
    for expression in
      ([[a+b a-b a*b a//b -a a+1 1+a a-1 1-a a+1000 a-1000 a*3 3*a a//-1 a//0 a+0.5 #a+1
      values.x+a a*values.x undefined-1 math.abs(a) math.maxinteger*2.0 a+nil]]):gmatch "%S+"
    do
      local old = results(7, expression)
      assert.equal("ok", old[1])
      assert.same(old, results(8, expression), expression)
    end
  end)

  it("needs the steps of level 7", function()
    local function steps_of(level, body)
      local machine, fails, passes = at_level(level, support.app(body)), 0, 1000
      while passes - fails > 1 do
        local middle = (fails + passes) // 2
        machine:configure { command_steps_max = middle * 1000 }
        if run(machine) == "ok" then
          passes = middle
        else
          fails = middle
        end
      end
      return passes
    end
    for _, operands in ipairs { "3, 5", "0.5, 2", "object, 1", "1, object", "'3', 5" } do
      local body = [[local function one() return 1 end
        local object = setmetatable({}, { __add = one, __sub = one, __mul = one, __idiv = one,
          __unm = one })
        local a, b = %s
        for _ = 1, 3000 do local _ = a + b, a - b, a * b, a // b, -a, a + 1, a * 1000 end]]
      local saved = steps_of(7, body:format(operands)) - steps_of(8, body:format(operands))
      assert.is_true(saved == 0 or saved == 1, operands .. ": " .. saved)
    end
  end)

  local function hash_in(path, head, level)
    local code, reply = run(at_level(level or 8, {
      ["fsm.lua"] = support.app("return hash(math.maxinteger)", "local hash = require 'hash'"),
      [path] = head .. "return function(n) return n * '31' + n + math.abs(n + 1) * 2 end",
    }))
    return code == "ok" and reply == -32 and "wraps" or reply.message:match "integer overflow"
  end

  it("wraps in rocks, at level 7, and while the app loads", function()
    assert.equal("wraps", hash_in("lua_modules/share/lua/5.4/hash.lua", ""))
    assert.equal("wraps", hash_in("hash.lua", "", 7))
    assert.equal(MIN, support.value("return n", { before = "local n = math.maxinteger + 1" }))
    local _, reply = run(at_level(7, support.app "return '0x7fffffffffffffff' + 1"))
    assert.equal(MIN, reply)
  end)

  it("wraps in a file that says so before its code", function()
    for head, outcome in pairs {
      ["-- integers: wrap\n"] = "wraps",
      ["\u{feff}--integers:  wrap \r\n"] = "wraps",
      ["-- A hash.\n\n  -- integers: wrap\n"] = "wraps",
      [""] = "integer overflow",
      ["-- No integers: wrap\n-- integers: wrapped\n"] = "integer overflow",
      ["local _\n-- integers: wrap\n"] = "integer overflow",
    } do
      assert.equal(outcome, hash_in("hash.lua", head), head)
    end
  end)
end)
