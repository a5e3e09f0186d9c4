-- Machines in tools share a cache of compiled files and checked declarations
-- (src/replicated/vm/cache.h).
local fsm = require "native.machine"
local support = require "support.units.fsm"

-- Loads an app and runs its command. Returns everything that a caller can observe.
local function observe(machine, files)
  local seen = {}
  seen.code, seen.text = machine:load(fsm.bundle(files))
  if seen.code ~= "ok" then return seen end
  seen.load_steps = machine:steps()
  seen.code, seen.reply = machine:apply({ index = 2 }, "run")
  seen.steps, seen.hash = machine:steps(), machine:hash()
  return seen
end

-- Checks that an app behaves twice as it does without the cache, and returns that behaviour.
local function compare(files, settings)
  local uncached = fsm.new(settings)
  uncached:fail_allocation(math.maxinteger) -- A machine that may lack memory compiles every file.
  local expected = observe(uncached, files)
  for _ = 1, 2 do
    assert.same(expected, observe(fsm.new(settings), files))
  end
  return expected
end

local function app(body, before) return { ["fsm.lua"] = support.app(body, before) } end

describe("the cache of the tools", function()
  it("notices a changed text, and loads the modules that a command requires", function()
    local files = app "return (require 'part')"
    for number = 1, 2 do
      files["part.lua"] = "return " .. number
      assert.equal(number, compare(files).reply)
    end
  end)

  it("names the right file in an error if two files have the same text", function()
    for _, name in ipairs { "a", "b" } do
      local files = app(("require '%s'()"):format(name))
      files[name .. ".lua"] = "return function()\n error 'no' end"
      assert.matches(name .. ".lua:2: no", compare(files).reply.message)
    end
    assert.matches("fsm.lua:3: unexpected symbol", compare(app "= 1").text)
  end)

  it("applies value_bytes_max to a constant that only the compiler sees", function()
    local files = app("", ("local unused <const> = %q"):format(("x"):rep(100000)))
    assert.equal("ok", compare(files).code)
    assert.not_equal("ok", compare(files, { value_bytes_max = 65536 }).code)
  end)

  it("rejects nested syntax at the same depth of calls as the compiler does", function()
    local NESTED = [[
      local function nest(n)
        if n == 0 then require "deep" else assert(pcall(nest, n - 1)) end
      end
      nest(%d)]]
    for _, case in ipairs { { syntax = 180, calls = 20 }, { syntax = 100, calls = 110 } } do
      for _, calls in ipairs { 0, case.calls } do
        local files = app("", NESTED:format(calls))
        files["deep.lua"] = ("do "):rep(case.syntax) .. ("end "):rep(case.syntax)
        assert.equal(calls == 0, compare(files).code == "ok")
      end
    end
  end)

  it("works on after it has been full", function()
    local files =
      app("return sum", "local sum = 0 for i = 1, 200 do sum = sum + require('m' .. i) end")
    for round = 1, 3 do
      for i = 1, 200 do
        files["m" .. i .. ".lua"] = "return " .. round
      end
      assert.equal(200 * round, compare(files).reply)
    end
  end)
end)
