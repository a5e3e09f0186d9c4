-- An app can keep no data outside the state (frozen.c), and compiled code stays correct when it is
-- rewritten (bytecode.c).
local fsm = require "native.machine"
local support = require "unit.replicated.vm.sandbox.twice_support"

describe("a value that an app creates while it loads", function()
  local BEFORE = "local list, empty, class = { 3, 1, 2 }, {}, { n = 7 } class.__index "
    .. "= class G = {} "
    .. "local object, keyed = setmetatable({}, { __index = {} }), { [empty] = 1 } "
    .. "local function counter() local n = 0 return function() n = n + 1 return n end end "
    .. "local tick, word, pair = counter(), ('a b'):gmatch '%a', pairs(list) tick() "
    .. "local function note(v) class.note = v end note(1) "
    .. "local watched = setmetatable({ n = 1 }, { __newindex = error })"

  for _, body in ipairs {
    "list[1] = 0",
    "list[#list + 1] = 0",
    "local t = class t.n = nil",
    "G.x = 1",
    "rawset(empty, 1, 1)",
    "table.insert(list, 1)",
    "table.remove(list)",
    "table.sort(list)",
    "table.move({ 1 }, 1, 1, 1, empty)",
    "setmetatable(empty, {})",
    "getmetatable(object).__index.x = 1",
    "object.x = 1",
    "moonclave.object(empty)",
    "setmetatable({}, { __newindex = empty }).x = 1",
    "table.insert(setmetatable({}, { __newindex = empty }), 1)",
    "tick()",
    "note(2)",
    "word()",
    "pair()",
    "watched.n = 2",
    "load('x = 1', '=fsm.lua', 't', empty)()",
    "local t = {} for _ = 1, 2 do t.x = 1 t = empty end",
    "local t = empty or {} t.x = 1",
    "local t = {} t = empty t.x = 1",
    "local t = {} local function f() t = empty end f() t.x = 1",
    "local t = {} setmetatable(t, { __newindex = empty }) t.x = 1",
    "pcall(error) local function f() keyed = nil end f()",
    "local t = class t.__count = 1",
    "local t = class t.__seen = {}",
    "local t = class t.__on = false",
    "local t = class t.__index = nil",
    "local t = class t._on = true",
    "local t = class t.method = type",
    "local t = class t.__mode = true",
    "local t = class t.__call = true",
    "local t = class t.__gc = type",
    "local t = class t.__flag = true",
    "local t = class t.__handler = type",
    "rawset(class, '__flag', true)",
    "local t = class t.__tostring = true",
    "local t = empty t.__tostring = type",
    "local t = empty t.__on = true",
    "rawset(empty, '__index', class)",
    "rawset(class, 'n', nil)",
  } do
    it("cannot be changed by " .. body, function()
      local message, reply, machine = support.failure(body, { before = BEFORE })
      assert.matches("^fsm.lua:[13]: .* outside the state", message)
      assert.not_matches("mode", reply.traceback)
      assert.equal(message, select(2, machine:query "run").message)
    end)
  end

  it("can be returned repeatedly, in between tables that commands create", function()
    local machine = support.machine(
      support.app(
        "return REPLIES[command.n] or { n = command.n }",
        "local REPLIES = { { ok = 'OK' }, { 1, 2 }, { ok = ('x'):rep(30) } }"
      )
    )
    for i = 1, 5000 do
      local n = i // 2 % 10
      local expected = ({ { ok = "OK" }, { 1, 2 }, { ok = ("x"):rep(30) } })[n] or { n = n }
      assert.same(expected, (select(2, machine:apply({ index = i }, "run", { n = n }))))
    end
    for i = 1, 5000 do
      assert.equal(-i, select(2, machine:query("run", { n = -i })).n)
    end
  end)

  it(
    "can be read, and values that a command creates can be changed",
    function()
      assert.same(
        { 3, "312", 7, 8, 2, { 3, 1, 2, 4 }, { 3, 1, 2 }, true },
        support.value(
          [[
      local own, count = setmetatable({}, class), counter()
      local inherited = own.n
      own.n, state.list = inherited + count(), copy(list)
      table.insert(state.list, 4)
      return { #list, table.concat(list), inherited, own.n, count(), state.list, list, getmetatable(1) == nil }
    ]],
          { before = BEFORE }
        )
      )
    end
  )

  it("makes loading fail if a command or init assigns to it directly", function()
    for source, expected in pairs {
      [support.app("n = n + 1", "local n = 0")] = "^fsm.lua:3: 'n' is outside the state.*Keep the "
        .. "value in `state`",
      [support.app("t.n = 1", "local t = {}")] = "^fsm.lua:3: 't' is outside the state",
      ["local n\nreturn { commands = {}, init = function() n = 1 return {} end }"] = "^fsm.lua:2: 'n' is outside",
      ["return { commands = {}, init = function() return require('la' .. 'te') end }"] = "at the top of fsm.lua",
    } do
      local bundle = fsm.bundle { ["fsm.lua"] = source, ["late.lua"] = "return {}" }
      assert.matches(expected, select(2, fsm.new():load(bundle)))
      assert.matches(expected, select(2, fsm.check(bundle)))
    end
  end)
end)

describe("a class that installs its metamethods at first use", function()
  local CLASSES = [[
    local Base = { name = "base" }
    function Base:new(object) self.__index = self return setmetatable(object, self) end
    local Shown = setmetatable({ __tostring = function() return "a" end }, { __newindex = rawset })
    Shown.__index = Shown
    local function show()
      if not Shown.__errorToStringPatched then
        local old = Shown.__tostring
        Shown.__errorToStringPatched, Shown.__tostring = true, function() return old() .. "b" end
      end
      return tostring(setmetatable({}, Shown))
    end
    local function hold(key, value) Shown[key] = function() return value end end
    local function look() return { Base.__index == nil, Shown.__errorToStringPatched == nil, Shown.__tostring() } end]]

  it("works in each call, and is reset before the next call begins", function()
    local machine = support.machine(
      ([[%s
      local function run(_, command)
        local result = { look(), Base:new {}.name, show(), show() }
        hold("__tostring", "c")
        while command.fails == "steps" do end
        return command.fails and error "no" or result
      end
      return { init = function() return { show() } end, commands = { run = run }, queries = { run = run } }]]):format(
        CLASSES
      ),
      { settings = { command_steps_max = 100000 } }
    )
    local expected = { { true, true, "a" }, "base", "ab", "ab" }
    for _, fails in ipairs { "error", "steps" } do
      assert.same(expected, (select(2, machine:apply({ index = 2 }, "run"))))
      assert.equal("command_failed", (machine:apply({ index = 3 }, "run", { fails = fails })))
      assert.same(expected, (select(2, machine:query "run")))
    end
  end)
end)

describe("compiled code", function()
  it("keeps the constant operand of a bitwise operation on every branch", function()
    local constants = {}
    for i = 1, 300 do
      constants[i] = i + 0.5
    end
    for _, right in ipairs {
      "a or 4",
      "a or b",
      "a and b",
      "a or f(b)",
      "f(a) or t[1]",
      "a and 4 or 8",
      "a or b + 1",
      "b > 9 or 4",
      "b > 9 and f(4)",
      "a or b > 9",
      "not a or b",
      "a or 1 | (a or b)",
    } do
      for _, form in ipairs {
        "1 | (%s)",
        "1000003 & (%s)",
        "(%s) ~ 3",
        "(%s) | f(1)",
        "(%s) | b",
      } do
        local function results(filler)
          return support.value(([[
            local function try(a, b, f, t) do local _ = { %s } end return %s end
            local list = {}
            for i = 0, 3 do
              list[i + 1] = select(2, pcall(try, i > 1 and 34, 6 << i %% 2, function(x) return x end, { 64 }))
            end
            return list]]):format(filler, form:format(right)))
        end
        assert.same(results "", results(table.concat(constants, ",")), form:format(right))
      end
    end
  end)

  it("can index an upvalue with the result of a comparison, also in load", function()
    local source = "local word = { [true] = 'big', [false] = 'small' } "
      .. "local function size(n) return word[n > 3] end local function set(n) word[n == "
      .. "1] = 'one' end "
      .. "local big = size(5) set(1) return { big, size(5), size(1) }"
    assert.same({ "big", "one", "small" }, support.value(source))
    assert.same({ "big", "one", "small" }, support.value(("return load(%q)()"):format(source)))
  end)

  it(
    "closes the closing value of a for loop at break",
    function()
      assert.is_true(support.value [[
      local closed = false
      for k in next, { 1 }, nil, setmetatable({}, { __close = function() closed = true end }) do
        local function f() return k end
        break
      end
      return closed == true]])
    end
  )

  it(
    "keeps line numbers and variable names for error messages",
    function()
      assert.equal(
        "fsm.lua:703: attempt to index a nil value (local 'x')",
        (support.failure(("command.n = 1\n"):rep(400) .. ("\n"):rep(300) .. "local x x.y = 1"))
      )
    end
  )

  it(
    "is rejected if the write guards make a loop too long",
    function()
      assert.equal(
        "load:1: this block is too long: move parts of it into functions",
        (
          support.failure [[
          error(select(2, load('for i = 1, 2 do ' .. ('x=1 '):rep(50000) .. 'end')), 0)]]
        )
      )
    end
  )
end)
