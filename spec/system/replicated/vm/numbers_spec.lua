-- Numbers and texts that must not depend on the processor, the C library or Lua's release.
local fsm = require "native.machine"
local policyvm = require "native.policyvm"
local shell = require "support.shell"
local support = require "support.units.fsm"

local value, failure = support.value, support.failure
local INF, NAN = math.huge, 0 / 0

-- Each row has a function, its result and its arguments. The results were computed by mpmath with
-- 400 bits; glibc 2.36 gets many of them wrong.
local CASES = {
  { "acos", 1.9267879647186061, -0.34852 },
  { "acos", 2.8032618278019132, -0.94331 },
  { "asin", -0.9480505538140506, -0.81228 },
  { "asin", -1.0742434846036086, -0.87923 },
  { "asin", 0.01878110408993085, 0.01878 },
  { "asin", 0.4007836368473198, 0.39014 },
  { "atan", 1.3866984899718534e-308, 1.2069793600842816e-306, 87.03978325589583 },
  { "atan", 1.7684203377802588, 6.04377, -1.21019 },
  { "atan", 1.9505412044582235e-308, 3.409188580553636e-105, 1.747816745814689e+203 },
  { "atan", 1.9723901779505407e-308, 1.0783859729423872e-78, 5.467406930929407e+229 },
  { "cos", -0.29898515050726665, -4.40876 },
  { "cos", -0.5562070216687339, 1.4896703412233167e+143 },
  { "exp", 1.193032806818036e-308, -709.01971 },
  { "exp", 1.481846050859665e-308, -708.80292 },
  { "exp", 1.6068546621175294e-308, -708.72193 },
  { "exp", 1.7471972008575567e-85, -195.16172 },
  { "exp", 2.586479603780805e+132, 304.89153 },
  { "exp", 3.2928670931577747e-308, -708.00445 },
  { "exp", 6.433205014665858e+23, 54.82093 },
  { "log", 0.12581293179550299, 1.13407 },
  { "log", 0.9142739021876222, 3.995893235079958e-286, 6.9419622931e-313 },
  { "log", 1.0442581743961201, 2.84129 },
  { "log", 1.4414568163775465, 12.99568, 5.92502 },
  { "log", 1.880566817011951, 30.10315, 6.11306 },
  { "log", 10.495442704710356, 1.119088039226518e-128, 6.440005848912849e-13 },
  { "pow", 1.11497643976427e-308, 2.0, -1022.99684 },
  { "pow", 1.2485496781159903e-308, 2.0, -1022.8336 },
  { "pow", 1.3562406817159107e-308, 2.0, -1022.71424 },
  { "pow", 1.6215272012329674e-308, 2.0, -1022.4565 },
  { "pow", 18.192761272660125, 13.97534, 1.1 },
  { "pow", 2.993475029091965e+39, 1088.0, 13.0 },
  { "pow", 5.115854628539421, 4.41033, 1.1 },
  { "pow", 8.113830324556543e+19, 34.0, 13.0 },
  { "sin", -0.18599785976359381, 3.32868 },
  { "sin", -0.22245005832547995, 1.1848780809803055e+182 },
  { "sin", -0.29385240178291966, -6.58144 },
  { "sin", 0.5240603131907656, 6.170841219162248e+186 },
  { "sin", 1.3536023868298527e-308, 1.3536023868298527e-308 },
  { "sin", 2.0080328033758774e-308, 2.0080328033758774e-308 },
  { "sin", 2.0938140765464133e-308, 2.0938140765464133e-308 },
  { "tan", -0.06834443260456487, 8.102963116892641e+31 },
  { "tan", -0.11038984309188525, -6.39313 },
  { "tan", -0.5457702459998154, -0.49959 },
  { "tan", -8.352580156904422, -1.45164 },
  { "tan", 1.629062296647208e-308, 1.629062296647208e-308 },
  { "tan", 1.756416137750796e-308, 1.756416137750796e-308 },
  { "tan", 1.8809690797284704e-308, 1.8809690797284704e-308 },
  -- Exact results, ties, and the special values of IEEE 754.
  { "log", 3, 1000, 10 },
  { "log", 1.5, 27, 9 },
  { "log", -1074, 5e-324, 2 },
  { "log", 1 / 3, 5, 125 },
  { "log", 0, 1, 7 },
  { "log", INF, 2, 1 },
  { "log", NAN, 1, 1 },
  { "log", -INF, 0, 2 },
  { "log", NAN, -1 },
  { "pow", 1e23, 10, 23 },
  { "pow", 1e-5, 10, -5 },
  { "pow", -27, -3, 3 },
  { "pow", 5e-324, 2, -1074 },
  { "pow", 0, 2, -1075 },
  { "pow", 5e-324, 2, -1074.9 },
  { "pow", INF, 2, 1024 },
  { "pow", -INF, -0.0, -1 },
  { "pow", 1, NAN, 0 },
  { "pow", 1, 1, NAN },
  { "pow", NAN, -8, 0.5 },
  { "pow", 0, -0.0, 0.5 },
  { "pow", INF, -INF, 0.5 },
  { "pow", 0, 0.3, 1e300 },
  { "exp", INF, 1e300 },
  { "sin", -0.0, -0.0 },
  { "sin", NAN, INF },
  { "acos", NAN, 2 },
  { "atan", -math.pi, -0.0, -1 },
  { "atan", math.pi / 4, 1 },
}

local function exact(x) return x ~= x and "nan" or ("%a"):format(x) end

-- The sandbox's `^` exists only in the real program. This runs `body` there, as a part of fsm.lua
-- or of another file, and returns "ok" or the error output.
local function in_program(body, file)
  local folder <close> = shell.folder()
  shell.write(
    folder.path .. "/fsm.lua",
    (file and "" or body) .. " return { commands = { none = function() end } }"
  )
  if file then shell.write(folder.path .. "/" .. file, body .. " return {}") end
  local code, printed, complaint = shell.moonclave { "check", folder.path }
  return code == 0 and "ok" or printed .. complaint
end

describe("floating-point math", function()
  it("is correctly rounded", function()
    local body, powers = "local c = command return math[c.name](c.x, c.y)", {}
    for _, case in ipairs(CASES) do
      if case[1] == "pow" then
        powers[#powers + 1] = string.format(
          "x, y = %q, %q assert(('%%q'):format(x ^ y) == ('%%q'):format(%q + -0.0))",
          case[3],
          case[4],
          case[2]
        )
      else
        local result = value(body, { arguments = { name = case[1], x = case[3], y = case[4] } })
        assert.equal(exact(case[2]), exact(result), table.concat(case, " "))
      end
    end
    assert.equal("ok", in_program("local x, y " .. table.concat(powers, "\n")))
    assert.same({ 180, math.pi }, value "return { math.deg(math.pi), math.rad(180) }")
  end)

  -- 10 ^ 23 is halfway between two doubles, and glibc takes the odd one.
  it("is correctly rounded for constants, strings, migrate and policies too #extra", function()
    local power =
      "assert(10 ^ 23 == 1e23 and '10' ^ 23 == 1e23 and load 'return 10 ^ 23'() == 1e23)"
    assert.equal("ok", in_program(power))
    assert.equal("ok", in_program("local ten = 10 assert(ten ^ 23 == 1e23)", "policy.lua"))
    assert.matches(
      "assertion failed",
      in_program("local ten = 10 assert(ten ^ 23 ~= 1e23)", "policy.lua")
    )
    local test = "assert(math.log(125, 5) == 3) "
    local app = "return { version = 2, commands = {}, migrate = function(state) "
      .. test
      .. "return state end }"
    local machine = support.machine "return { version = 1, commands = {} }"
    assert.equal(
      "ok",
      (machine:upgrade(fsm.bundle { ["fsm.lua"] = app }, { index = 5, term = 1 }))
    )
    assert(
      policyvm
        .new()
        :load(fsm.bundle { ["fsm.lua"] = app, ["policy.lua"] = test .. "return {}" })
    )
  end)

  it("comes from the C library outside of state machines", function()
    local source = "return ('%.17g '):format(10 ^ 23) .. 0 / 0 .. -(0 / 0)"
    local stock <close> = io.popen(('lua5.4 -e "io.write(load[[%s]]())"'):format(source))
    local expected = stock:read "a"
    assert.not_equal(expected, value(source))
    assert.equal(expected, load(source)())
  end)

  it("costs steps, except for exact powers #extra", function()
    local options = { settings = { command_steps_max = 100000 } }
    local loop = "for i = 1, 300 do local x = %s end return true"
    assert.is_true(value(loop:format "2 ^ i + i ^ 3 + i ^ 0.5 + i ^ -1", options))
    for _, work in ipairs { "math.sin(i)", "math.log(i, 3)" } do
      assert.matches("more than 100000 steps", (failure(loop:format(work), options)))
    end
    -- The program has the default steps. Calls that are charged before they fail use up all but ten
    -- million at once.
    local spent = require("native.base").settings({}).command_steps_max // 1000000 - 10
    loop = ("for _ = 1, %d do pcall(string.pack, '?c8000000') end "):format(spent)
      .. "for i = 1, 40000 do local x = %s end"
    assert.equal(
      "ok",
      in_program(loop:format "2 ^ (i % 300) + (i % 300 + 1) ^ 3 + i ^ 0.5 + i ^ -1")
    )
    for _, work in ipairs { "0 ^ (i + 2)", "pcall(load, 'return 0 ^ 3')" } do
      assert.matches("more than %d+ steps", in_program(loop:format(work)))
    end
  end)
end)

describe("the sandbox's libraries", function()
  it("print and pack every NaN in the same way", function()
    for _, nan in ipairs { "0 / 0", "-(0 / 0)", "string.unpack('d', ('\\255'):rep(8))" } do
      local before = "local x = " .. nan .. " "
      assert.same(
        { "nan", "nan", "nan", "NAN", "nan (0/0)", "\x7F\xF8\0\0\0\0\0\0\x7F\xC0\0\0" },
        value(before .. [[
        return { x .. "", table.concat { x }, (("a"):gsub("a", x)), string.upper(x), ("%f %q"):format(x, x),
          string.pack(">df", x, x) }]])
      )
      assert.same(
        { "anan", "nannan", "anana", "nan", "nan", 3, 110, 3, "nan", true },
        value(
          before
            .. [[
        local number = setmetatable({}, { __concat = function(_, operand) return operand ~= operand end })
        return { "a" .. x, string.rep(x, 2), table.concat({ "a", "a" }, x), (("a"):gsub("a", { a = x })),
          string.sub(x, 1), string.len(x), (string.byte(x)), utf8.len(x), string.format(x), number .. x }]]
        )
      )
      assert.not_matches("-nan", (failure(before .. "error(x)")), 1, true)
    end
  end)

  it(
    "format a subnormal number with %q as glibc does",
    function()
      assert.equal(
        "0x0.0000000000001p-1022 -0x0.8p-1022 0x0.00abp-1022 0x1p-1022 0x0p+0",
        value "return ('%q %q %q %q %q'):format(5e-324, -0x1p-1023, 0xabp-1038, 0x1p-1022, 0.0)"
      )
    end
  )

  it(
    "use fixed sizes for the native options of string.pack",
    function()
      assert.equal(
        string.pack("<!8 b i16 i8 I8 I8 s8 s1", 1, 2, -3, 4, 5, "a", "b"),
        value "return string.pack('>=! b i16 l L T s s1', 1, 2, -3, 4, 5, 'a', 'b')"
      )
    end
  )

  it("reject format specifications whose output differs between systems", function()
    for _, format in ipairs { "%#g", "%------d", "%#d", "%05s", "%.1c", "%100d", "%+x" } do
      assert.matches(
        ("invalid conversion specification: '%s'"):format(format),
        failure(("string.format(%q, 1)"):format(format)),
        1,
        true
      )
    end
    assert.equal("+01.50 0x1 a  ", value "return ('%+06.2f %#x %-3.1s'):format(1.5, 1, 'ab')")
  end)

  it("reject stray continuation bytes in utf8.codes", function()
    local body = "local t = {} for _, code in utf8.codes '%s' do t[#t + 1] = code end return t"
    assert.same({ 97, 0xE9, 0x20AC, 0x10000 }, value(body:format "a\u{E9}\u{20AC}\u{10000}"))
    for _, text in ipairs { "\\x80", "a\\x80", "\u{20AC}\\x80b" } do
      assert.matches("invalid UTF%-8 code", (failure(body:format(text))))
    end
  end)
end)
