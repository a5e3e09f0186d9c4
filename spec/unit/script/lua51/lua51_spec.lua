-- moonclave.lua51 with hostile scripts. spec/system/redis compares what ordinary scripts compute
-- with a real Redis.
local support = require "support.fsm"

local APP = [[
local lua51 = require "moonclave.lua51"
local SHARED = { list = { 1 } }
local globals = lua51.globals { app = {
  shared = function() return SHARED end,
  stored = function(run) return run.state.stored end,
  fail = function() error(SHARED) end,
  text = function(_, x) return x .. "" end,
  field = function(_, t) return t.x end,
  echo = function(_, x) return x end,
  keyed = function(_, zero) return { [zero and 0 or SHARED] = true } end,
  nested = function(run) return lua51.call(run, "return 1") end,
} }
local function run(state, command)
  state.stored = { n = 1 }
  local done, value = lua51.call({ globals = globals, name = "@s", state = state }, command.text)
  assert(state.stored.n == 1 and SHARED.list[1] == 1 and 10 / 2 .. "" == "5.0" and ("%d"):format(1 << 62))
  return { done, value }
end
return { commands = { run = run } }]]

local function machine(settings) return support.machine(APP, { settings = settings }) end

-- Returns the script's result, or "error: TEXT", or "failed: TEXT" if the whole command has failed.
local function outcome(of, text)
  local code, reply = of:apply({ index = 2, term = 1 }, "run", { text = text })
  if code ~= "ok" then return "failed: " .. reply.message end
  return not reply[1] and "error: " .. tostring(reply[2]) or reply[2]
end

describe("moonclave.lua51", function()
  it("does not let a function of the app change a frozen table", function()
    local before =
      "local lua51 = require 'moonclave.lua51' local globals, T = lua51.globals {}, { n = 0 }"
    assert.equal(
      0,
      support.value(
        "local t = T lua51.call({ globals = globals }, function() t.n = 1 end) return T.n",
        { before = before }
      )
    )
  end)

  it("prevents a script from changing the app's data or reaching its globals", function()
    local m = machine()
    for _, row in ipairs {
      { "app.shared().list[1] = 2 app.stored().n = 2 return app.stored().n", 1 },
      { "xpcall(app.fail, function(e) e.list[1] = 2 end) return app.shared().list[1]", 1 },
      {
        "return (pcall(function() app.echo(function(run) run.state.stored.n = 2 end)() end))",
        false,
      },
      { "return (pcall(function() app.echo { rawset } end))", false },
      { "next(app.keyed()).list[1] = 2 return 1 / -next(app.keyed(true))", -math.huge },
      { "return app.text(5) .. 5", "5.05" },
      {
        "local z = 0 return 1 .. 0.5 .. -z .. 1e15 .. (1 + 2 ^ -50) .. z / z",
        "10.5-01e+151-nan",
      },
      {
        "return app.text(5 .. setmetatable({}, { __concat = function(x) return x end }))",
        "5.0",
      },
      { "local a return 1 .. a", "error: s:1: attempt to concatenate local 'a' (a nil value)" },
      { "return app.field(setmetatable({}, { __index = error })) == nil", true },
      {
        "return getmetatable('') or getmetatable(1) or getmetatable(_G) or "
          .. "getmetatable(cjson.null) or 0",
        0,
      },
      { "return ('').pack == nil and ('').dump == nil", true },
      { "return (pcall(app.nested))", false },
      { "return select(2, loadstring('\\27Lua')):match 'binary'", "binary" },
    } do
      assert.equal(row[2], outcome(m, row[1]), row[1])
    end
    for name in
      (
        "state require load log expire null moonclave "
        .. "debug coroutine "
        .. "collectgarbage _ENV"
      ):gmatch "%S+"
    do
      assert.matches(
        "nonexistent global variable '" .. name .. "'",
        outcome(m, "return " .. name)
      )
    end
  end)

  it("prevents a script from keeping anything between calls", function()
    local m = machine()
    for _, text in ipairs {
      "x = 1",
      "_ENV = {}",
      "app.x = 1",
      "string.len = nil",
      "rawset(math, 'pi', 3)",
      "setmetatable(app, {})",
      "table.insert(_G, 1)",
      "rawget(_G, 'bit').x = 1",
      "for _, t in pairs(_G) do if t == cjson then t.x = 1 end end",
    } do
      assert.matches("^error: .*readonly table", outcome(m, text), text)
    end
    local drawn = outcome(m, "return math.random()")
    assert.not_equal(drawn, outcome(m, "math.randomseed(1) return math.random()"))
    assert.equal(drawn, outcome(m, "return math.random()"))
    assert.is_false(outcome(m, "return loadstring('return') == loadstring('return')"))
  end)

  it("rejects the syntax of Lua 5.4", function()
    local m = machine()
    for _, text in ipairs {
      "return 1 // 1",
      "return 1 & 1",
      "return 1 | 1",
      "return ~1",
      "return 1 ~ 1",
      "return 1 << 1",
      "return 1 >> 1",
      "goto a ::a::",
      "local a <close> = nil",
      "local a <const> = 1",
      "return 0x1.8",
      "--[=[ ]] ]=] return 1 // 1",
      "local a = '\\z' return 1 // 1",
      "--[=\rreturn 1 // 1",
    } do
      assert.matches("^failed: s:%d: ", outcome(m, text), text)
    end
  end)

  it(
    "hides garbage collection from a script",
    function()
      assert.equal(
        100,
        outcome(
          machine(),
          [[
      local late = {}
      local weak = setmetatable({}, late)
      late.__mode, late.__gc = "v", error
      for i = 1, 100 do weak[i] = setmetatable({}, late) end
      for i = 1, 200 do local garbage = ("x"):rep(100000) end
      return #weak]]
        )
      )
    end
  )

  it(
    "gives tables with the same contents the same length, however they were filled",
    function()
      assert.is_true(outcome(
        machine(),
        [[
      for size = 1, 40 do
        local up, down = { unpack({}, 1, size) }, {}
        for i = 1, size do up[i] = (i % 9 < 3 or i == size) and i or nil end
        for i = size, 1, -1 do down[i] = up[i] end
        if #up ~= #down or up[#up + 1] or #up > 0 and not up[#up] then return size end
      end
      return true]]
      ))
    end
  )

  it(
    "visits keys in sorted order, and then tables and functions in the order in which "
      .. "they were first set",
    function()
      assert.equal(
        "-1 0 1 1.5 2 10 a ab b false true T2 T1 null F T3",
        outcome(
          machine(),
          [[
      local one, two, three, gone = {}, {}, {}, {}
      local names = { [one] = "T1", [two] = "T2", [three] = "T3", [type] = "F", [cjson.null] = "null" }
      local t, seen = { b = 1, [two] = 1, [true] = 1, [10] = 1 }, {}
      for _, key in ipairs { 2, one, "ab", gone, cjson.null, 1.5, false, type, 0, "a", three, -1, 1 } do t[key] = 1 end
      t[gone], t[two] = nil, nil
      t[two] = 1
      for key in pairs(t) do seen[#seen + 1] = names[key] or tostring(key) end
      return table.concat(seen, " ")]]
        )
      )
    end
  )

  it("encodes tables with the same contents alike, however they were filled", function()
    local m = machine()
    for _, fill in ipairs {
      "{ a = 1, b = 2, c = 3 }",
      "{ c = 3, a = 1, b = 2 }",
      [[cjson.decode '{"b":2,"c":3,"a":1}']],
    } do
      assert.equal('{"a":1,"b":2,"c":3}', outcome(m, "return cjson.encode(" .. fill .. ")"))
      assert.equal(
        "\x83\xa1a\1\xa1b\2\xa1c\3",
        outcome(m, "return cmsgpack.pack(" .. fill .. ")")
      )
    end
  end)

  it(
    "gives a script its integer keys as floats",
    function()
      assert.equal(
        2.0 ^ 124,
        outcome(machine(), "local key = next { [2 ^ 62] = true } return key * key")
      )
    end
  )

  it("ends a script that exceeds its step limit, even if the script catches errors", function()
    local m = machine {
      command_steps_max = 300000,
      value_bytes_max = 1 << 20,
    }
    local long = "local a, b = ('0'):rep(400000), ('0'):rep(400000) local t = { [a] = 1 } for i = "
      .. "1, 100 do %s end"
    local texts = {
      "while true do pcall(function() while true do end end) end",
      "xpcall(error, function() while true do end end)",
      "local t = {} for i = 1, 15 do t = { t, t } end pcall(cmsgpack.pack, "
        .. "t) pcall(cjson.encode, t)",
      "pcall(string.find, ('a'):rep(30), ('a*'):rep(30) .. 'b')",
      "local t = {} for i = 1, 1000 do table.insert(t, 1, i) end",
      "loadstring('return a' .. (' or a'):rep(2000))",
      "local function f(...) for i = 1, 1000 do select(1, ...) end end f(unpack({}, 1, 7000))",
    }
    for _, use in ipairs {
      "local _ = a == b",
      "local _ = a < b",
      "local _ = t[b]",
      "t[b] = 1",
      "local _ = -a",
      "for j = a, 0 do end",
      "rawget(t, b)",
      "next(t)",
      "tonumber(a)",
      "cjson.decode(a)",
      "pcall(a.byte, a, 1, 7000)",
      "pcall(struct.unpack, 's', a)",
      "math.sin(a)",
    } do
      texts[#texts + 1] = long:format(use)
    end
    for _, text in ipairs(texts) do
      assert.matches("^failed: .*more than 300000 steps", outcome(m, text), text)
    end
    m = machine { value_bytes_max = 1 << 20 }
    assert.matches(
      "value_bytes_max",
      outcome(m, "local a = ('a'):rep(600000) pcall(cjson.encode, { a, a })")
    )
    assert.equal(5, outcome(m, "return 10 / 2"))
  end)

  it("raises an error for every kind of unbounded recursion or nesting", function()
    local m = machine()
    for _, text in ipairs {
      "local function f() return 1 + f() end f()",
      "local function f() ('a'):gsub('a', f) end f()",
      "local t = {} setmetatable(t, { __index = t }) return t.a",
      "local t = {} setmetatable(t, { __newindex = t }) t.a = 1",
      "local t = {} setmetatable(t, { __call = t }) t()",
      "cmsgpack.unpack(('\\145'):rep(100000))",
      "cjson.decode(('{\"a\":'):rep(100000))",
      "assert(loadstring('return ' .. ('('):rep(100000)))",
    } do
      assert.matches("^error: ", outcome(m, text), text)
    end
    assert.equal(
      "s:1: stack overflow",
      outcome(m, "local function f() return 1 + f() end return select(2, pcall(f))")
    )
  end)

  describe("the cache of compiled scripts", function()
    -- Returns the lowest value of a setting with which a new machine can run the text.
    local function lowest_limit(settings, name, low, high, text)
      while low < high do
        settings[name] = (low + high) // 2
        if outcome(machine(settings), text) == 1 then
          high = settings[name]
        else
          low = settings[name] + 1
        end
      end
      return low
    end

    it("does not change the steps that a script takes", function()
      local text = ("local a = '%s' or 2 ^ 0.3 return 1"):format(("x"):rep(50000))
      local steps = lowest_limit({}, "command_steps_max", 20000, 200000, text)
      local enough, short =
        machine { command_steps_max = steps }, machine { command_steps_max = steps - 1 }
      for _ = 1, 3 do
        assert.equal(1, outcome(enough, text))
        assert.matches("more than %d+ steps", outcome(short, text))
      end
    end)
  end)
end)
