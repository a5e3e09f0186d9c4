-- The globals and libraries of the sandbox: what is removed, what is frozen, and what is changed to
-- be deterministic.
local support = require "unit.replicated.vm.sandbox.twice_support"
local value, failure = support.value, support.failure

describe("the sandbox", function()
  it("raises an error with an alternative when a script uses a removed function", function()
    for code, message in pairs {
      ["os.time()"] = "os.time() is not available in a state machine: use ctx.time",
      ["os.date '%F'"] = "os.date without a time is not available in a state machine: use ctx.time",
      ["os.clock()"] = "os.clock is not available in a state machine: use ctx.time",
      ["os.getenv 'HOME'"] = "os.getenv is not available in a state machine: "
        .. "pass it in the app's config",
      ["os.exit()"] = "os.exit is not available in a state machine: a state machine has no "
        .. "world around it",
      ["io.write 'x'"] = "io.write is not available in a state machine: "
        .. "a state machine touches no files",
      ["package.loaded.os = 1"] = "package.loaded is not available in a state machine: "
        .. "require takes the app's own files",
      ["debug.getlocal(1, 1)"] = "debug.getlocal is not available in a state machine: "
        .. "its answers are not the same on every node",
      ["coroutine.wrap(f)"] = "coroutine.wrap is not available in a state machine: "
        .. "a command runs from beginning to end",
      ["warn 'x'"] = "warn is not available in a state machine: use log(...)",
      ["dofile 'x'"] = "dofile is not available in a state machine: use require",
      ["loadfile 'x'"] = "loadfile is not available in a state machine: use require",
      ["collectgarbage()"] = "collectgarbage is not available in a state machine: "
        .. "memory is the host's business",
      ["string.dump(f)"] = "string.dump is not available in a state machine: "
        .. "code is replicated as text",
      ["('x'):dump()"] = "string.dump is not available in a state machine: "
        .. "code is replicated as text",
      ["math.randomseed(1)"] = "math.randomseed is not available in a state machine: "
        .. "math.random is seeded for every entry",
      ["math.pow(1, 2)"] = "math.pow is not available in a state machine: "
        .. "use x ^ y or math.log(x, 10)",
    } do
      assert.equal("fsm.lua:3: " .. message, (failure(code)))
    end
  end)

  it("keeps the other standard functions", function()
    assert.same(
      { 3, 2, 1.5, 7, 2, 4.0, 3, "table", "number" },
      value [[
      return { math.floor(3.7), #"ab", math.abs(-1.5), math.max(1, 7), select("#", 1, 2), math.sqrt(16),
        utf8.len("äöü"), type(_G), type(math.pi) }]]
    )
    assert.is_nil(value "return no_such_global")
  end)
end)

describe("globals", function()
  it("are frozen once the app is loaded", function()
    assert.equal(
      "fsm.lua:3: the global 'x' cannot be set: a state machine keeps what it knows in its state",
      (failure "x = 1")
    )
    assert.matches("the global 'pairs' cannot be set", (failure "pairs = nil"))
    assert.matches("the global 'y' cannot be set", (failure "_G.y = 1"))
    assert.equal(5, value("return x", { before = "x = 5" }))
  end)

  it("cannot be changed through libraries, metatables or load", function()
    assert.matches(
      "the libraries of a state machine cannot be changed",
      (failure "string.x = 1")
    )
    assert.matches(
      "the libraries of a state machine cannot be changed",
      (failure "math.random = nil")
    )
    assert.has_error(
      function() support.machine "table.sort = 1" end,
      "script_error: fsm.lua:1: the libraries of a state machine cannot be changed"
    )
    assert.is_false(value "return getmetatable('')")
    assert.is_false(value "return getmetatable(_G)")
    assert.matches("cannot change a protected metatable", (failure "setmetatable(_G, {})"))
    assert.matches("the global 'z' cannot be set", (failure "load('z = 1')()"))
    assert.matches("warn is not available", (failure "load('warn(1)')()"))
    assert.equal(7, value "return load('return a', '=x', 'bt', { a = 7 })()")
    assert.same(
      { false, "x: attempt to load a binary chunk (mode is 't')" },
      value [[
      local f, message = load("\27Lua", "=x") return { f ~= nil, "x: " .. message }]]
    )
    assert.same(
      { false, "x:1: unexpected symbol near '='" },
      value "local f, m = load('= 1', '=x') return { f ~= nil, m }"
    )
    assert.equal(
      3,
      value [[
      local pieces, i = { "return ", "1 ", "+ 2" }, 0
      return load(function() i = i + 1 return pieces[i] end)()]]
    )
  end)
end)

describe("raw access, such as rawget and rawset,", function()
  it("bypasses metamethods, and works on tables of the state", function()
    assert.same(
      { 1, "nil", 2, 3, true, false, 2 },
      value [[
      local t = setmetatable({ a = 1 }, { __index = function() return 9 end, __newindex = function() end })
      rawset(t, "b", 2)
      state.t = { 1, 2 }
      rawset(state.t, 3, 3)
      return { rawget(t, "a"), tostring(rawget(t, "c")), rawget(t, "b"), rawlen(state.t), rawequal(state.t, state.t),
        rawequal(state.t, {}), rawget(state.t, 2) }]]
    )
    assert.matches("a function is not plain data", (failure "rawset(state, 'x', log)"))
  end)

  it("cannot change frozen tables", function()
    assert.matches("the global 'x' cannot be set", (failure "rawset(_G, 'x', 1)"))
    assert.matches(
      "the libraries of a state machine cannot be changed",
      (failure "rawset(math, 'random', 1)")
    )
    assert.matches("ctx cannot be changed", (failure "rawset(ctx, 'kept', 1)"))
    assert.same(
      { 2, true, true, "nil" },
      value [[
      return { rawget(ctx, "index"), rawget(_G, "pairs") == pairs, rawget(math, "floor") == math.floor,
        tostring(rawget(_G, "warn")) }]]
    )
    assert.equal(5, value("return x", { before = "rawset(_G, 'x', 5)" }))
  end)
end)

describe("a module of the app", function()
  it("can test for optional functions and extend the libraries while it loads", function()
    local machine = support.machine {
      ["fsm.lua"] = [[
        local list = require "list"
        return { commands = { run = function() return { list.sum { 1, 2, 3 }, list.new(4):get() } end } }]],
      ["list.lua"] = [[
        local unpack, meta = unpack or table.unpack, debug and debug.getmetatable or getmetatable
        if warn or os.clock then error "there is a world" end
        local slash, known = package.config:sub(1, 1), setmetatable({}, { __mode = "k" })
        local List = {}
        List.__index = List
        known[List] = slash
        function List.new(...) return setmetatable({ ... }, known[List] and List) end
        function List:get() return rawget(self, 1) + (meta(self) == List and 0 or 1) end
        function List.sum(t) local a, b, c = unpack(t) return a + b + c end
        return List]],
    }
    assert.same({ 6, 4 }, select(2, machine:apply({ index = 2 }, "run")))
    machine = support.machine {
      ["fsm.lua"] = [[
        local words = require "words"
        return { commands = { run = function() return { words("a b"), ("c d"):words() } end } }]],
      ["words.lua"] = [[
        local string, table = require "string", require "table"
        if not string.words then function string.words(s) return table.concat({ s:match "(%S+) (%S+)" }, "+") end end
        assert(not pcall(function() string.rep = nil end))
        return string.words]],
    }
    assert.same({ "a+b", "c+d" }, select(2, machine:apply({ index = 2 }, "run")))
    assert.has_error(
      function() support.machine "local dofile = dofile return { commands = {} }" end,
      "script_error: fsm.lua:1: dofile is not available in a state machine: use require"
    )
  end)

  it("that fails to load does not relax the sandbox for later commands", function()
    local machine = support.machine {
      ["fsm.lua"] = [[
        assert(not pcall(require, "lpeg") and not pcall(require, "broken"))
        return { commands = { run = function() return os.clock and 1 or 2 end } }]],
      ["broken.lua"] = "error 'is broken'",
    }
    local code, reply = machine:apply({ index = 2 }, "run")
    assert.equal("command_failed", code)
    assert.matches("os.clock is not available in a state machine", reply.message, 1, true)
  end)
end)

describe("the order of a Lua table", function()
  it(
    "in pairs is sorted by key: numbers, then strings, then booleans",
    function()
      assert.same(
        { "-1", "0.5", "1", "2", "10", "", "A", "a", "b", "false", "true" },
        value [[
      local t = { b = 1, a = 1, A = 1, [""] = 1, [true] = 1, [false] = 1, [10] = 1, [1] = 1, [2] = 1, [-1] = 1,
        [0.5] = 1 }
      local keys = {}
      for k in pairs(t) do keys[#keys + 1] = tostring(k) end
      return keys]]
      )
    end
  )

  it(
    "is an error in pairs if a key is a table",
    function()
      assert.equal(
        "fsm.lua:3: the keys of this table have no order that is the same on every node: "
          .. "only numbers, strings and booleans have one",
        (failure "for k in pairs({ [{}] = 1, a = 2 }) do end")
      )
    end
  )

  it(
    "is fixed when pairs begins: cleared keys are skipped, new ones not visited",
    function()
      assert.same(
        { "a", "c" },
        value [[
      local t, seen = { a = 1, b = 2, c = 3 }, {}
      for k in pairs(t) do seen[#seen + 1] = k t[k] = nil t.b = nil t.z = 1 end
      return seen]]
      )
    end
  )

  it(
    "is decided by __pairs if the table has it",
    function()
      assert.equal(
        3,
        value [[
      local t = setmetatable({}, { __pairs = function(t)
        return function(_, k) k = (k or 0) + 1 return k <= 3 and k or nil end, t, nil
      end })
      local n = 0 for k in pairs(t) do n = n + 1 end return n]]
      )
    end
  )

  it("is the same in next as in pairs", function()
    assert.same({ "a", 1 }, value "return { next({ b = 2, a = 1, c = 3 }) }")
    assert.is_true(value "return next({}) == nil and next({ 1 }, 1) == nil")
    assert.same(
      { "1", "9", "a", "b" },
      value [[
      local keys = {}
      for key in next, { b = 1, a = 1, [9] = 1, 1 } do keys[#keys + 1] = tostring(key) end
      return keys]]
    )
    assert.same(
      { 1, "a", "b" },
      value [[
      state.t = { b = 1, a = 1, 1 }
      local keys = {}
      for key in next, state.t do keys[#keys + 1] = key end
      return keys]]
    )
  end)

  it("after table.sort is stable, with and without a comparator", function()
    assert.same({ 1, 2, 3, 5, 8 }, value "local t = { 5, 3, 8, 1, 2 } table.sort(t) return t")
    assert.same(
      { "a1", "b1", "c1", "a2", "b2" },
      value [[
      local t = { "a1", "a2", "b1", "c1", "b2" }
      table.sort(t, function(x, y) return x:sub(2) < y:sub(2) end)
      return t]]
    )
    assert.is_true(value [[
      local t = {}
      for i = 1, 1000 do t[i] = { key = math.random(20), at = i } end
      table.sort(t, function(a, b) return a.key < b.key end)
      for i = 2, #t do
        if t[i - 1].key > t[i].key or (t[i - 1].key == t[i].key and t[i - 1].at > t[i].at) then return false end
      end
      return true]])
    assert.matches("attempt to compare", (failure "table.sort({ 1, 'a' })"))
    assert.equal(
      "fsm.lua:3: in order",
      (failure "table.sort({ 2, 1 }, function() error 'in order' end)")
    )
  end)
end)

describe("strings in the sandbox", function()
  it("never contain memory addresses", function()
    assert.same(
      {
        "table: 0x00000001",
        "function: 0x00000002",
        "table: 0x00000003",
        "function: 0x00000004",
        "nan",
        "nan",
      },
      value [[
      return { tostring({}), tostring(log), tostring(state), ("%s"):format(pairs), tostring(0/0), tostring(-(0/0)) }]]
    )
    assert.equal(
      "T:1",
      value "return tostring(setmetatable({}, { __tostring = function() return 'T:1' end }))"
    )
    assert.equal(
      "nan nan x 1.50 7",
      value "return ('%s %.1f %s %.2f %d'):format(0/0, -(0/0), 'x', 1.5, 7)"
    )
    assert.equal(
      "fsm.lua:3: string.format: %p is not available in a state machine: it differs between nodes",
      (failure "return ('%p'):format('text')")
    )
    assert.matches("%%a is not available", (failure "return ('%5.1a'):format(1.5)"))
    assert.equal('"a\\\nb" 00ff', value [[return ("%q %04x"):format("a\nb", 255)]])
    assert.matches("bad argument #2 to 'format'", (failure "return string.format('%d', 'x')"))
    local message, reply = failure "error({ 1 })"
    assert.equal("(error object is a table)", message)
    assert.is_nil(reply.traceback:match "0x")
    assert.equal("from the table", (failure "error({ message = 'from the table' })"))
  end)

  it("are truncated at a character boundary if they are overlong error messages", function()
    local message = failure "error(('ä'):rep(5000), 0)"
    assert.is_true(#message < 4096 and #message > 4000)
    assert.is_truthy(utf8.len(message))
  end)
end)

describe("errors in the sandbox", function()
  it("are caught by pcall and xpcall as in standard Lua", function()
    assert.same(
      { false, "fsm.lua:3: x", true, 1, 2 },
      value [[
      local ok, message = pcall(error, "x", 2) ok, message = pcall(function() error("x") end)
      local good, a, b = pcall(function(...) return ... end, 1, 2) return { ok, message, good, a, b }]]
    )
    assert.same(
      { false, "handled fsm.lua:3: x", true, 1, 2 },
      value [[
      local ok, message = xpcall(function() error("x") end, function(m) return "handled " .. m end)
      local good, a, b = xpcall(function(...) return ... end, tostring, 1, 2) return { ok, message, good, a, b }]]
    )
    assert.matches("bad argument #2 to 'xpcall'", (failure "xpcall(log)"))
  end)

  it("do not roll back changes if they are caught: only the command is atomic", function()
    local _, _, machine = support.run "pcall(function() state.a = 1 error 'x' end)"
    assert.same({ a = 1 }, machine:state())
  end)
end)

-- Each assigns v to the field __NAME of the metatable m.
local LATE_ASSIGNMENTS = {
  "m.__NAME = v",
  "local key = '__' m[key .. 'NAME'] = v",
  "rawset(m, '__NAME', v)",
  "local function f() m.__NAME = v end f()",
  "load('__NAME = ...', '', 't', m)(v)",
  "setmetatable({}, { __newindex = setmetatable({}, { __newindex = m }) }).__NAME = v",
  "setmetatable(m, { __newindex = rawset }).__NAME = v",
  "setmetatable(m, m).__NAME = v",
  "setmetatable(m, nil).__NAME = v",
  "moonclave.object(m).__NAME = v",
}

describe("a __call metamethod", function()
  it("must be a function, so that it cannot form a cycle", function()
    local rejected = "^[^\n]*:%d+: a __call must be a function"
    assert.matches(rejected, (failure "local t = {} setmetatable(t, { __call = t })"))
    for _, way in ipairs(LATE_ASSIGNMENTS) do
      local body = "local m = {} local t = setmetatable({}, m) local v = %s "
        .. way:gsub("NAME", "call")
        .. " %s"
      assert.matches(rejected, (failure(body:format("t", ""))), way)
      assert.equal(7, value(body:format("function() return 7 end", "return t()")), way)
    end
    assert.equal(1, value "local counts = {} counts.__call = 1 return counts.__call")
  end)
end)

describe("garbage collection", function()
  it("cannot be observed through __gc or __mode", function()
    assert.matches(
      "__gc is not available",
      (failure "setmetatable({}, { __gc = function() end })")
    )
    -- No table is weak.
    assert.is_nil(value "return getmetatable(setmetatable({}, { __mode = 'k' })).__mode")
    assert.equal(1, value "return setmetatable({}, { __index = { a = 1 } }).a")
  end)

  it("cannot be observed through a __mode that is set after setmetatable", function()
    for _, way in ipairs(LATE_ASSIGNMENTS) do
      assert.is_true(
        value([[
        local m, v = {}, "v"
        local t = setmetatable({}, m)
        ]] .. way:gsub("NAME", "mode") .. [[

        t[1] = {}
        for _ = 1, 50000 do local _ = {} end
        return t[1] ~= nil and rawget(m, "__mode") == nil]]),
        way
      )
    end
    local library = "local m = {} setmetatable({}, m) m.__mode = 'v' local mode = m.__mode"
    assert.is_true(value("return mode == nil", { before = library }))
  end)

  it("is hidden without affecting other assignments, even to a metatable", function()
    assert.same(
      { "v", "v", 1, 2, 3, "k" },
      value [[
      local plain, object, class, behind, seen = {}, setmetatable({}, {}), { a = 0 }, {}
      plain.__mode, object.__mode = "v", "v"
      setmetatable({}, class)
      class[1] = 1
      setmetatable(class, { __newindex = behind })
      class.a, class.b = 2, 3
      setmetatable(behind, { __newindex = function(t, _, v) seen = t == behind and v end })
      class.__mode = "k"
      return { plain.__mode, object.__mode, class[1], class.a, behind.b, seen }]]
    )
    assert.matches(
      "chain too long",
      (failure "local t = {} t.__newindex = t setmetatable(t, t).x = 1")
    )
    assert.matches("index a nil value %(local 't'%)", (failure "local t t.x = 1"))
    assert.matches("index a nil value %(field 'a'%)", (failure "state.a[1] = 1"))
    assert.matches(
      "index a nil value %(upvalue 't'%)",
      (failure "local t; (function() t.x = 1 end)()")
    )
  end)
end)

describe("the length of a Lua table", function()
  it("is a border that depends only on the table's contents", function()
    assert.equal(
      4,
      value(
        "local t = { a = 1, b = 2, c = 3, d = 4 } t.a = nil t[1] = 1 t[2] = 2 "
          .. "t[4] = 4 return #t"
      )
    )
    assert.same(
      {},
      value [[
      local wrong = {}
      for mask = 0, 1023 do
        local up, down, roomy = {}, { a = 1, b = 2, c = 3 }, { table.unpack({}, 1, 10) }
        for i = 1, 10 do
          if mask >> (i - 1) & 1 == 1 then up[i], roomy[i] = i, i end
          if mask >> (10 - i) & 1 == 1 then down[11 - i] = i end
        end
        local n = #up
        local good = (n == 0 or up[n]) and not up[n + 1]
        for _, t in ipairs { up, down, roomy } do
          good = good and #t == n and rawlen(t) == n and select("#", table.unpack(t)) == n
          table.insert(t, "last")
          good = good and t[n + 1] == "last"
        end
        if not good then wrong[#wrong + 1] = mask end
      end
      return wrong]]
    )
  end)

  it("skips small holes, and is a border even with very large keys", function()
    assert.same(
      { 3, 2 },
      value "return { #{ 1, nil, 3 }, select('#', table.unpack { nil, 'why' }) }"
    )
    assert.is_true(value [[
      local t = { [math.maxinteger] = 1 }
      for i = 0, 62 do t[1 << i] = 1 end
      return t[#t] and not t[#t + 1] ]])
  end)

  it(
    "respects __len, except in rawlen",
    function()
      assert.same(
        { "long", 1, 2 },
        value [[
      local t = setmetatable({ 1 }, { __len = function() return "long" end })
      local u = setmetatable({ 1 }, { __len = function() return 2 end })
      return { #t, rawlen(t), select("#", table.unpack(u)) }]]
      )
    end
  )

  it("raises Lua's own error for a non-table, and leaves the target unchanged", function()
    assert.equal(
      "fsm.lua:3: attempt to get length of a nil value (local 't')",
      (failure "local t return #t")
    )
    assert.equal(
      "fsm.lua:3: attempt to get length of a nil value (field 'x')",
      (failure "return #state.x")
    )
    assert.equal(
      "fsm.lua:3: attempt to get length of a number value (local 'n')",
      (failure "local n = 1 n = #n")
    )
    assert.equal(
      7,
      value [[
      local get
      pcall(function(t) local n = 7 get = function() return n end n = #t end)
      return get()]]
    )
  end)
end)

describe("the table library of the sandbox", function()
  it("behaves like Lua's own", function()
    assert.same({ 1, 9, 2, 3 }, value "local t = { 1, 2, 3 } table.insert(t, 2, 9) return t")
    assert.same({ 1, 3 }, value "local t = { 1, 2, 3 } table.remove(t, 2) return t")
    assert.equal(3, value "return table.remove { 1, 2, 3 }")
    assert.is_nil(value "return table.remove {}")
    assert.equal("1,2,3", value "return table.concat({ 1, 2, 3 }, ',')")
    assert.equal("2-3", value "return table.concat({ 1, 2, 3 }, '-', 2, 3)")
    assert.equal("", value "return table.concat({}, '-')")
    assert.same({ 2, 3 }, value "return { table.unpack({ 1, 2, 3 }, 2) }")
    assert.equal(3, value "return table.pack(nil, nil, nil).n")
    assert.same({ 1, 1, 2, 3 }, value "return table.move({ 1, 2, 3 }, 1, 3, 2)")
    assert.same({ 2, 3, 3 }, value "return table.move({ 1, 2, 3 }, 2, 3, 1)")
    assert.same({ 0, 1, 2 }, value "return table.move({ 1, 2 }, 1, 2, 2, { 0 })")
    assert.matches("position out of bounds", (failure "table.insert({}, 5, 1)"))
    assert.matches("position out of bounds", (failure "table.remove({ 1 }, 5)"))
    assert.matches("wrong number of arguments", (failure "table.insert({}, 1, 2, 3)"))
    assert.matches("invalid value %(at index 2%)", (failure "table.concat({ 1, {} })"))
    assert.matches("too many results", (failure "table.unpack({}, 1, 1e7)"))
    assert.matches("table expected, got nil", (failure "table.insert(nil, 1)"))
  end)
end)
