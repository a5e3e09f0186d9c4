-- Machines in tools share a cache of compiled files and checked declarations (src/script/cache.h).
local fsm = require "native.machine"
local support = require "support.fsm"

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

  -- Otherwise the simulator's fault no_memory would depend on the seeds that ran before.
  it("lets a command make the same allocations after a miss as after a hit", function()
    -- Compiling these names in the VM would enlarge its string table before the command does.
    local names = {}
    for i = 1, 5000 do
      names[i] = ("do local name%d <const> = 1 end"):format(i)
    end
    -- Each attempt has its own text, so the first search only misses, and the second one hits.
    local function allocations()
      local low, high = 1, 4096
      while low < high do
        local middle, machine = (low + high) // 2, fsm.new()
        local files = app(
          "local t = {} for i = 1, 1000 do t[i] = tostring(i) end",
          ("%s --[[%4d]]"):format(table.concat(names, " "), middle)
        )
        assert.equal("ok", machine:load(fsm.bundle(files)))
        machine:fail_allocation(middle)
        if machine:apply({ index = 2 }, "run") == "ok" then
          high = middle
        else
          low = middle + 1
        end
      end
      return low
    end
    local after_miss = allocations()
    assert.is_true(after_miss > 1000 and after_miss < 4096)
    assert.equal(after_miss, allocations())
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
