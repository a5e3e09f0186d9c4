-- What a command makes the process hold, against command_memory_max. Each body runs in a process of
-- its own.
local support = require "script.fsm.support"

local MIB = 1 << 20
-- By default, AddressSanitizer keeps freed blocks, and adds large margins and a stack trace to each
-- block.
local LEAN =
  'ASAN_OPTIONS="$ASAN_OPTIONS:quarantine_size_mb=0:max_redzone=16:malloc_context_size=0"'

local PROGRAM = [[
local support = require "script.fsm.support"
local function peak() return 1024 * io.open "/proc/self/status":read "a":match "VmHWM:%%s*(%%d+)" end
local settings = { command_steps_max = 4000000, command_memory_max = 1 << 20 }
support.failure "error()" -- The memory of an empty state machine is not the command's.
local before = peak()
local message = support.failure(%q, { settings = settings, before = "local lua51 = require 'moonclave.lua51'" })
print(peak() - before, message)]]

-- Returns the bytes by which the process has grown, and the message with which the body has failed.
local function measure(body)
  local path = os.tmpname()
  finally(function() os.remove(path) end)
  assert(io.open(path, "w")):write(PROGRAM:format(body)):close()
  local pipe <close> = io.popen(LEAN .. " lua5.4 " .. path)
  return pipe:read("n", "a")
end

local NILS = ("nil, "):rep(240) .. "nil"

local function fields(value)
  local list = {}
  for i = 1, 130 do
    list[i] = ("f%d = %s, "):format(i, value)
  end
  return table.concat(list)
end

local MAKER = [[(function()
  local function make() return ("x"):rep(300000) end
  return setmetatable({}, { __index = make, __tostring = make, __len = function() return 100 end })
end)()]]

local function keeping(making)
  return "local keep = {} for i = 1, 1e9 do " .. making .. " keep[i] = t end"
end

local function script(text)
  return ("assert(lua51.call({ globals = lua51.globals {}, name = '@s' }, %q))"):format(text)
end

describe("a command cannot make the process hold much more than command_memory_max", function()
  local FILL = "local t = {} for j = 1, 129 do t[-j] = j end "

  for _, case in ipairs {
    { "a constructor of nils", keeping("local t = { " .. NILS .. " }") },
    {
      "varargs that are nil",
      "local function f(...) " .. keeping "local t = { ... }" .. " end f(" .. NILS .. ")",
    },
    {
      "results that are nil",
      "local function f() return " .. NILS .. " end " .. keeping "local t = { f() }",
    },
    {
      "constructors that never end",
      "local function f() return { " .. ("nil, "):rep(5000) .. "f() } end f()",
    },
    { "table.pack", keeping("local t = table.pack(" .. NILS .. ")") },
    { "fields that are nil", keeping("local t = { " .. fields "nil" .. "}") },
    { "one field, many times", keeping("local t = { " .. ("f = 1, "):rep(130) .. "}") },
    {
      "a constructor that deletes its fields",
      keeping("local t = { " .. fields "1" .. fields "nil" .. "}"),
    },
    { "assignments of nil", keeping(FILL .. "for j = 1, 129 do t[-j] = nil end") },
    {
      "assignments of a variable that is nil",
      keeping(FILL .. "local none for j = 1, 129 do t[-j] = none end"),
    },
    { "rawset", keeping(FILL .. "for j = 1, 129 do rawset(t, -j, nil) end") },
    { "table.move", keeping(FILL .. "table.move({}, -129, -1, -129, t)") },
    {
      "table.remove",
      keeping("local t = { ('x'):rep(129):byte(1, -1) } for _ = 1, 129 do table.remove(t) end"),
    },
    {
      "operands that wait for a metamethod",
      [[local t = {}
      setmetatable(t, { __index = function() return ("x"):rep(300000) == t.x end }) return t.x]],
    },
    {
      "the buffers of gsub",
      [[local s = ("x"):rep(300000)
      local function f(c) return c == "a" and s or ("ab"):gsub(".", f) end f()]],
    },
    {
      "the arguments of C functions",
      [[local function f() return table.concat(setmetatable({}, { __index = f }),
      ("x"):rep(300000), 1, 1) end f()]],
    },
    {
      "the remains of an error",
      [[local function f() pcall(function()
      local s = ("x"):rep(300000) local _ <close> = setmetatable({}, { __close = f }) error() end) end f()]],
    },
    {
      "operands that wait for a function with varargs",
      [[local function f(...)
      return ("x"):rep(300000) == f(1, ...) end f(]] .. NILS .. ")",
    },
    { "the results of table.unpack", "table.unpack(" .. MAKER .. ", 1, 100)" },
    { "the elements of table.sort", "table.sort(" .. MAKER .. ")" },
    {
      "the arguments of string.format",
      "local t = " .. MAKER .. " return ('%.1s'):rep(100):format(" .. ("t, "):rep(99) .. "t)",
    },
    {
      "the operands of one expression",
      "local s = ('x'):rep(300000) select(1, " .. ("s .. 1, "):rep(100) .. "0)",
    },
    { "the fields of one constructor", "local t = { " .. fields "('x'):rep(200000)" .. "}" },
    { "compiled code", keeping(("local t = load %q"):format(("_ = function() end "):rep(50))) },
    { "a constructor in Lua 5.1", script(keeping("local t = { " .. NILS .. " }")) },
    {
      "assignments in Lua 5.1",
      script(
        keeping "local t = { ('x'):rep(999):byte(1, -1) } for j = 1, 999 do t[j] = nil end"
      ),
    },
  } do
    it("by " .. case[1], function()
      local bytes, message = measure(case[2])
      assert.matches("command_%a+_max", message)
      assert.is_true(bytes < 8 * MIB, ("%d MiB: %s"):format(bytes // MIB, message))
    end)
  end
end)

describe("a long computation that holds little", function()
  it(
    "runs within pcalls, a sort and a metamethod, and may call deeper for a moment",
    function()
      assert.is_true(support.value(
        [[
      local inner = setmetatable({}, { __index = function() return ("a"):gsub("a", function() end) end })
      local outer = setmetatable({}, { __index = function()
        for i = 1, 500000 do if i % 50 == 0 then local _ = inner.x end end
        return true
      end })
      local function pass(f, ...) return (f(...)) end
      return pass(pass, pass, pcall, pcall, pcall, table.sort, { 1, 2 }, function() return outer.x end)
    ]],
        { settings = { command_memory_max = MIB } }
      ))
    end
  )
end)

describe("a table with empty slots", function()
  it(
    "keeps its keys and values",
    function()
      assert.same(
        { 3, "x", true, 12, 4, 1 },
        support.value [[
      local function f(...) return ... end
      local sparse = { 1, nil, 3, nil, nil, nil, nil, nil, nil, nil, nil, 12, a = "x" }
      local packed = table.pack(nil, 1, nil, nil)
      return { ({ f(1, nil, 3) })[3], sparse.a, sparse[11] == nil, sparse[12], packed.n, packed[2] }]]
      )
    end
  )

  it("counts only while the command holds it, unless the command has emptied it", function()
    local options = { settings = { command_memory_max = MIB } }
    assert.equal(
      "ok",
      (support.run("for _ = 1, 5000 do local _ = { " .. NILS .. " } end", options))
    )
    assert.equal("ok", (support.run("for _ = 1, 60000 do state.absent = nil end", options)))
    local churn = "local t = {} for _ = 1, 60000 do t.x = 1 t.x = %s end"
    assert.equal("ok", (support.run(churn:format "false", options)))
    assert.matches("command_memory_max", (support.failure(churn:format "nil", options)))
  end)
end)
