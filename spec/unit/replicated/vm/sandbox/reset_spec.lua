-- The libraries in fsm.reset_after_each_call may write to themselves, until the call ends
-- (write_guards/reset.h).
local fsm = require "native.machine"
local merged = require "support.merged"
local support = require "support.units.fsm"

local LIBRARY = [[
local M, n, list, map = {}, 0, { 3, 1, 2 }, { a = 1, inner = {} }
local object, other = setmetatable({}, { __index = { x = "old" } }), require "library"
local captured = GLOBAL
M.map = map
function M.count() n = n + 1 return n end
function M.counter() local i = 0 return function() i = i + 1 end end
function M.new() M.last = {} return M.last end
function M.set(t, key, value) t[key] = value end
function M.show() return require "moonclave.json".encode { n, list, map, object.x or 0, map.x } end
function M.change(size) CHANGE end
return M]]

local APP = [[
GLOBAL = {}
local lib, own = require "lib", {}
local made, counter, template = lib.new(), lib.counter(), { map = lib.map }
lib.own = own
local function run(state, args, ctx) BODY end
local function note(state) state[#state + 1] = lib.count() end
return {
  version = VERSION,
  reset_after_each_call = NAMES,
  init = function() return { NAMES and lib.count() } end,
  migrate = function(state) note(state) return state end,
  commands = { run = run, note = note },
  queries = { run = run, show = lib.show },
}]]

local function bundle(parts)
  parts = merged({ NAMES = "{ 'lib' }", VERSION = 1, CHANGE = "", BODY = "" }, parts)
  return fsm.bundle {
    ["fsm.lua"] = APP:gsub("%u+", parts),
    ["lib.lua"] = LIBRARY:gsub("%u+", parts),
    ["lib/part.lua"] = "local n = 0 return function() n = n + 1 return n end",
    ["library.lua"] = "return {}",
  }
end

local function machine_of(parts, settings)
  local machine = fsm.new(settings)
  assert.same({ "ok" }, { machine:load(bundle(parts)) })
  return machine
end

-- Returns the result of a call, or the message of its error.
local function outcome(code, reply) return code == "ok" and reply or reply and reply.message end

describe("a library in reset_after_each_call", function()
  for _, change in ipairs {
    "n = 5 M.count()",
    "list = { 7 } list[2] = 8",
    "map.a = 2 map.a = 3 map.inner.b = false",
    "map.a = nil for i = 1, 100 do map['k' .. i] = i end",
    "rawset(map, 'b', 2)",
    "table.insert(list, 1, 9)",
    "table.remove(list, 1)",
    "table.sort(list)",
    "table.move({ 8, 9 }, 1, 2, 3, list)",
    "setmetatable(object, nil)",
    "setmetatable(object, { __index = { x = 'new' } })",
    "getmetatable(object).__index = { x = 'new' }",
    "setmetatable({}, { __newindex = map }).b = 2",
    "load('b = 2', 'chunk', 't', map)()",
    "pcall(M.set, map, nil, 1) pcall(M.set, map, 0 / 0, 1) map.b = 2",
    "next(map, (next(map))) map.b = 2 map.c = next(map, 'a')",
  } do
    it("sees its change until the call ends in any way: " .. change, function()
      local machine = machine_of({
        CHANGE = change,
        BODY = "lib.change() load(args)() return lib.show()",
      }, { command_steps_max = 100000, query_steps_max = 100000 })
      local loaded = outcome(machine:query "show")
      machine:steps()
      local code, changed = machine:apply({}, "run", "")
      local steps = machine:steps()
      assert.equal("ok", code, changed.message)
      assert.not_equal(loaded, changed)
      for _, ending in ipairs { "", "error 'x'", "error { code = 'x' }", "while true do end" } do
        machine:apply({}, "run", ending)
        assert.equal(loaded, outcome(machine:query "show"))
        machine:query("run", ending)
        assert.equal(loaded, outcome(machine:query "show"))
      end
      machine:steps()
      assert.equal(changed, outcome(machine:apply({}, "run", "")))
      assert.equal(steps, machine:steps())
    end)
  end

  it("is reset wherever the step limit interrupts its writes", function()
    local machine = machine_of {
      CHANGE = "for i = 1, 1e9 do map['k' .. i], n = i, i end",
      BODY = "lib.change()",
    }
    local loaded = outcome(machine:query "show")
    for steps = 10000, 10040 do
      machine:configure { command_steps_max = steps }
      assert.matches("command_steps_max", outcome(machine:apply({}, "run")))
      assert.equal(loaded, outcome(machine:query "show"))
    end
  end)

  it("includes its submodules, even if only a function requires them", function()
    local machine = machine_of { BODY = "return require 'lib.part'() + require 'lib.part'()" }
    assert.equal(3, outcome(machine:apply({}, "run")))
    assert.equal(3, outcome(machine:apply({}, "run")))
  end)

  it("is reset after init, each timer, a transaction and a migration", function()
    local machine = machine_of { BODY = "ctx.after(1, 'note') ctx.after(1, 'note')" }
    machine:apply({}, "note")
    machine:apply({ time = 10 }, "run")
    machine:advance { time = 20 }
    support.exec(machine, { code = "command.note() command.note()" })
    machine:apply({}, "note")
    assert.equal("ok", (machine:upgrade(bundle { VERSION = 2 }, {})))
    machine:apply({}, "note")
    assert.same({ 1, 1, 1, 1, 1, 2, 1, 1, 1 }, machine:state())
  end)

  it("is reset before a long call is repeated in the background", function()
    local machine = machine_of { BODY = "lib.count() for _ = 1, 1e5 do end return lib.count()" }
    machine:set_run_limits(5000)
    assert.equal(2, outcome(machine:apply({}, "run")))
    assert.equal(1, machine:set_run_limits(0))
  end)

  it("gives a query no more memory after another call has enlarged its table", function()
    local parts = { CHANGE = "for i = 1, size do map[-i] = i end", BODY = "lib.change(args)" }
    local settings, codes = { query_memory_max = 1600000 }, {}
    for _, size in ipairs { 17000, 33000 } do
      local fresh, used = machine_of(parts, settings), machine_of(parts, settings)
      assert.equal("ok", (used:apply({}, "run", size)))
      codes[#codes + 1] = fresh:query("run", size)
      assert.equal(codes[#codes], (used:query("run", size)))
    end
    assert.same({ "ok", "command_failed" }, codes)
  end)

  it("loses no write to a table of its own that was stored in the state", function()
    local machine = machine_of {
      BODY = [[state[1], state[2] = lib.map, template
        lib.set(state[1], "a", 2) lib.set(state[2].map, "a", 3)]],
    }
    assert.equal("ok", (machine:apply({}, "run")))
    assert.same({ 2, 3 }, { machine:state()[1].a, machine:state()[2].map.a })
  end)

  it("keeps the tables of the state that are within a table that it stores", function()
    local machine = machine_of {
      BODY = [[state[1] = { x = 1 }
        lib.set(lib.map, "a", state[1]) lib.set(lib.map.inner, "b", { state[1] })
        state[2] = template]],
    }
    assert.equal("ok", (machine:apply({}, "run")))
    assert.same({ a = { x = 1 }, inner = { b = { { x = 1 } } } }, machine:state()[2].map)
  end)

  for what, parts in pairs {
    ["a table of the app that it holds"] = { CHANGE = "M.own.x = 1" },
    ["a global of the app that it has captured"] = { CHANGE = "table.insert(captured, 1)" },
    ["an object that it has made for fsm.lua"] = { BODY = "lib.set(made, 'x', 1)" },
    ["a closure that it has made for fsm.lua"] = { BODY = "counter()" },
    ["another module that it requires"] = { CHANGE = "other.x = 1" },
    ["a metatable to be weak"] = { CHANGE = "getmetatable(object).__mode = 'k'" },
    ["a __call to a table"] = { CHANGE = "getmetatable(object).__call = object" },
  } do
    it("cannot change " .. what, function()
      local machine = machine_of(merged({ BODY = "lib.change()" }, parts))
      assert.matches("^lib.lua:%d+: .* outside the state", outcome(machine:apply({}, "run")))
    end)
  end

  for _, write in ipairs {
    "map.x = 1",
    "return rawset(map, 'x', 1)",
    "table.insert(map, 1)",
    "setmetatable(map, {})",
    "load('x = 1', 'chunk', 't', map)()",
  } do
    it("cannot be changed by the app's own code: " .. write, function()
      local code = "local map = require 'lib'.map " .. write
      local machine = machine_of { BODY = code }
      assert.matches("outside the state", outcome(machine:apply({}, "run")))
      assert.matches("outside the state", outcome(support.exec(machine, { code = code })))
    end)
  end
end)

describe("reset_after_each_call", function()
  it("is advised for a write in a module, but not for one in fsm.lua", function()
    local machine = machine_of { NAMES = "nil", BODY = "local t = own t.x = 1" }
    assert.matches("fsm.reset_after_each_call", outcome(machine:apply({}, "note")))
    assert.not_matches("reset_after_each_call", outcome(machine:apply({}, "run")))
  end)

  it("is advised with the name of the module that is missing from it", function()
    for body, subject in pairs {
      ["lib.set(require 'library', 1, 1)"] = "this table of the module 'library'",
      ["lib.change()"] = "this table of the module 'lib'",
      ["lib.count()"] = "'n' of the module 'lib'",
    } do
      local machine = fsm.new()
      local files = fsm.files(bundle { CHANGE = "setmetatable(map, {})" })
      files["fsm.lua"] = ([[local lib = require "lib" require "lib.part"
        return { reset_after_each_call = { "lib.part" }, commands = { run = function() %s end } }
      ]]):format(body)
      assert.equal("ok", machine:load(fsm.bundle(files)))
      local message = outcome(machine:apply({}, "run"))
      assert.matches(subject .. " is outside the state.*add that module", message)
    end
  end)

  it("does not charge for a long module name with each recorded address", function()
    local name = ("m"):rep(160)
    local files = fsm.bundle {
      ["fsm.lua"] = ([[require "lib" require %q
        return { reset_after_each_call = { "lib" }, commands = { run = print },
          init = function() return {} end }]]):format(name),
      ["lib.lua"] = "",
      [name .. ".lua"] = "local t = {} for i = 1, 5000 do t[i] = {} end return t",
    }
    assert.same({ "ok" }, { fsm.new { command_steps_max = 100000 }:load(files) })
  end)

  it("rejects a misspelt name, and a value that is no list of names", function()
    for names, text in pairs {
      ["{ 'lib', 'li' }"] = "names 'li', but the app has loaded no such module",
      ["{ 'fsm' }"] = "names 'fsm', but",
      ["{ lib = true }"] = "must be a list of module names",
      ["'lib'"] = "must be a list of module names",
    } do
      assert.matches(text, select(2, fsm.new():load(bundle { NAMES = names })))
    end
  end)
end)
