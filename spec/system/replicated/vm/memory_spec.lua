-- The step limit bounds the memory of a command, and the allocator limits that of a query.
local support = require "support.units.fsm"

local MIB = 1 << 20
local BYTES_PER_STEP = 80 -- the bound that the guide gives
local STEPS = 500000
-- The process also grows by the stack and by the allocator's first pages.
local SLACK_BYTES = 2 * MIB

local PROGRAM = [[
local support = require "support.units.fsm"
local function peak() return 1024 * io.open "/proc/self/status":read "a":match "VmHWM:%%s*(%%d+)" end
local before = "local json = require 'moonclave.json'"
local machine = support.machine(support.app(%q, before))
machine:configure { command_steps_max = %d }
local peak_before = peak()
local _, reply = machine:apply({ index = 2 }, "run")
print(peak() - peak_before, reply.message)]]

-- Runs the body as a command in a process of its own. Returns the bytes by which that process has
-- grown, and the message with which the command has failed.
local function measure(body)
  local path = os.tmpname()
  finally(function() os.remove(path) end)
  assert(io.open(path, "w")):write(PROGRAM:format(body, STEPS)):close()
  local pipe <close> = io.popen("lua5.4 " .. path)
  return pipe:read("n", "a")
end

local function times(count, text) return (text .. ", "):rep(count - 1) .. text end

local function numbered(count, format)
  local list = {}
  for i = 1, count do
    list[i] = format:format(i)
  end
  return table.concat(list, ", ")
end

-- Returns an endless loop that keeps the values of the expression, with few instructions of its
-- own.
local function keeping(expression)
  local eight = "{ " .. times(8, expression) .. " }"
  return "local keep for i = 1, 1e9 do keep = { keep, " .. times(7, eight) .. " } end"
end

local function capturing(count)
  local names = numbered(count, "a%d")
  return "local " .. names .. " " .. keeping("function() return " .. names .. " end")
end

local function passing(values, body)
  return ("local function f(...) %s end f(%s)"):format(body, values)
end

local function returning(values)
  return "local function f() return " .. values .. " end " .. keeping "{ f() }"
end

local FORTY = "local s = ('x'):rep(32) "

describe("a command allocates at most 80 bytes for each step", function()
  for _, case in ipairs {
    { "a list of numbers", "local t = {} for i = 1, 1e9 do t[i] = i end" },
    { "a list of tables", "local t = {} for i = 1, 1e9 do t[i] = {} end" },
    { "tables as keys", "local t = {} while true do t[{}] = true end" },
    { "empty tables", keeping "{}" },
    { "small constructors of nils", keeping("{ " .. times(8, "nil") .. " }") },
    { "large constructors of nils", keeping("{ " .. times(240, "nil") .. " }") },
    { "records", keeping("{ " .. numbered(5, "f%d = 1") .. " }") },
    { "metatables", keeping "setmetatable({}, {})" },
    { "closures with 3 upvalues", capturing(3) },
    { "closures with 8 upvalues", capturing(8) },
    {
      "closures with new upvalues",
      "local f while true do local g, a, b = f f = function() return g, a, b end end",
    },
    { "a few varargs", passing(times(15, "nil"), keeping "{ ... }") },
    { "many varargs", passing(times(127, "nil"), keeping "{ ... }") },
    { "results that are nil", returning(times(240, "nil")) },
    { "results in short runs of nil", returning(times(26, times(8, "nil") .. ", 1")) },
    { "a recursion", "local function f() return ('x'):rep(100000) .. f() end f()" },
    { "short strings", "local s, t = ('x'):rep(32), {} for i = 1, 1e9 do t[i] = s .. i end" },
    {
      "strings that are just too short to be charged",
      "local s = ('x'):rep(35) " .. keeping "s .. s",
    },
    { "long strings", "local s = ('x'):rep(10000) " .. keeping "s .. s" },
    { "string.byte", FORTY .. keeping "{ s:byte(1, -1) }" },
    { "string.gmatch", FORTY .. "local f = s.gmatch " .. keeping "f(s, s)" },
    {
      "captures",
      "local s = ('x'):rep(70) " .. keeping "{ s:match(('('):rep(30) .. s .. (')'):rep(30)) }",
    },
    {
      "captures of one long string",
      "('x'):rep(2000000):match(('('):rep(32) .. '.*' .. (')'):rep(32))",
    },
    { "table.pack", keeping("table.pack(" .. times(8, "nil") .. ")") },
    { "table.move", "table.move(setmetatable({}, { __index = type }), 1, 1e9, 1, {})" },
    { "iterators over Lua tables", "local pairs, t = pairs, {} " .. keeping "pairs(t)" },
    { "iterators over the state", "local pairs = pairs " .. keeping "pairs(state)" },
    {
      "copies of a Lua table",
      "local t = {} for _ = 1, 8 do t = { t, t } end " .. keeping "copy(t)",
    },
    { "one huge copy", "local t = {} for _ = 1, 40 do t = { t, t } end copy(t)" },
    { "copies of the state", "for i = 1, 999 do state[i] = {} end " .. keeping "copy(state)" },
    { "tables in the state", "for i = 1, 1e9 do state[i] = { {}, {}, {}, {} } end" },
    {
      "links in the state",
      "state.t = {} for _ = 1, 25 do state.t = { state.t, state.t } end",
    },
    { "timers", "while true do ctx.after(1, 'run') end" },
    { "json.decode", "local s = '[' .. ('{},'):rep(999) .. '1]' " .. keeping "json.decode(s)" },
    { "compiled functions", "local s = ('_=function()end '):rep(99) " .. keeping "load(s)" },
    {
      "one large chunk",
      "load('local t return ' .. ('#t+'):rep(120000) .. '1', '=') while true do end",
    },
  } do
    it("for " .. case[1], function()
      if (os.getenv "SANITIZE" or "") ~= "" then
        return pending "AddressSanitizer enlarges every block"
      end
      local bytes, message = measure(case[2])
      assert.matches("command_steps_max", message)
      assert(
        bytes < STEPS * BYTES_PER_STEP + SLACK_BYTES,
        bytes // STEPS .. " bytes for each step"
      )
    end)
  end
end)

describe("query_memory_max", function()
  local HOLD = "local t = {} for i = 1, command do t[i] = ('x'):rep(1000) .. i end return #t"

  local function machine_of(body)
    return support.machine(support.app(body), { settings = { query_memory_max = MIB } })
  end

  it("ends a query that holds too much, and the next query runs", function()
    local machine = machine_of(HOLD)
    assert.equal(
      "more than 1048576 bytes of memory (query_memory_max). Hold fewer values at once, or raise "
        .. "the limit with `moonclave config set query_memory_max=...`",
      select(2, machine:query("run", 2000)).message
    )
    assert.equal(900, (select(2, machine:query("run", 900))))
  end)

  it("raises an error that a query cannot catch", function()
    local machine = machine_of("pcall(function() " .. HOLD .. " end) return 'caught'")
    assert.matches("query_memory_max", select(2, machine:query("run", 2000)).message)
  end)

  -- The VM creates some of its own structures when they are first used. A query that fails halfway
  -- through that must not make this node's commands differ from those of other nodes.
  it(
    "does not affect later commands, at whichever allocation it ends a query #extra",
    function()
      local app = support.app(
        [[
      local held = { moonclave.object {}, moonclave.array {}, copy(state), Class:new {}.name }
      held[5] = { load "return { math.random(9) .. 'a' }"() }
      for _, value in pairs(state) do held[6] = value end
      return held]],
        [[
      local Class = { name = "class" }
      function Class:new(object) self.__index = self return setmetatable(object, self) end]]
      )
      local options = { settings = { query_memory_max = MIB } }
      local _, _, expected = support.machine(app, options):apply({}, "run")
      -- The size of the argument decides how much memory is left for the body.
      local function fits(size)
        local machine = support.machine(app, options)
        local code, reply = machine:query("run", ("x"):rep(size))
        if code ~= "ok" then assert.matches("query_memory_max", reply.message) end
        assert.equal(expected, (select(3, machine:apply({}, "run"))), size)
        return code == "ok"
      end
      local low, high = 0, 2 * MIB
      while high - low > 1 do
        local middle = (low + high) // 2
        if fits(middle) then
          low = middle
        else
          high = middle
        end
      end
      for size = low, low + 6000, 40 do
        fits(size)
      end
      assert.is_false(fits(low + 6000))
    end
  )

  it("does not count garbage #extra", function()
    local machine = machine_of "for i = 1, 50000 do local _ = { ('x'):rep(1000) .. i } end"
    assert.equal("ok", (machine:query "run"))
  end)

  it("is not raised by the garbage of earlier calls", function()
    for earlier = 50, 400, 50 do
      local machine = machine_of(HOLD)
      assert.equal("ok", (machine:query("run", earlier)))
      assert.equal("command_failed", (machine:query("run", 1080)), earlier)
    end
  end)

  it("does not count a dropped list when a library function builds a long string", function()
    local machine = machine_of [[
      for _ = 1, 20 do
        local t = {}
        for i = 1, 70 do t[i] = ("xxxxxxxxxx"):rep(1000) .. i end
      end]]
    assert.equal("ok", (machine:query "run"))
  end)

  it("does not apply to a command", function()
    local machine = machine_of(HOLD)
    assert.equal("command_failed", (machine:query("run", 2000)))
    assert.equal(2000, (select(2, machine:apply({}, "run", 2000))))
  end)
end)
