-- Compares what a library sees while it loads in a state machine, and in plain Lua.
local support = require "support.units.fsm"

local function source_of(code)
  return ("local function probe(...) %s end return { probe(...) }"):format(code)
end

local function in_sandbox(code)
  local machine = support.machine {
    ["fsm.lua"] = support.app("return seen", "local seen = require 'lib.probe'"),
    ["lib/probe.lua"] = source_of(code),
    ["nothing.lua"] = "",
  }
  return (select(2, machine:apply({ index = 2 }, "run")))
end

local function in_lua(code)
  return assert(load(source_of(code), "@lib/probe.lua"))("lib.probe", "lib/probe.lua")
end

describe("a library that is loading", function()
  for subject, code in pairs {
    ["its name and path"] = "return select('#', ...), ...",
    ["its position"] = "return debug.getinfo(1).short_src, pcall(function() error 'x' end)",
    ["the environment"] = "return _ENV == _G, _G._G == _G, rawget(_G, 'type') == type",
    ["the version"] = "return _VERSION, not (jit or setfenv or bit32), ({ false, [1] = 1 })[1]",
    ["the numbers"] = "return 1 << 63, 2^53 + 1 == 2^53, tostring(0.5), string.packsize 'jn'",
    ["other modules"] = "return package.config, require 'math' == math, (pcall(require, 'ffi'))",
    ["io.stdout"] = "return getmetatable(io.stdout) == getmetatable {}, io.stdout == io.stdout",
    ["the methods of strings"] = "return ('').rep == string.rep, '1' + 1",
    ["the errors of load"] = "return select(2, load 'return 1LL'), load 'return 7 // 2' ()",
    ["the mode of load"] = "return select(2, load('return 1', '=x', 'b')), not load('', '', 't')",
    ["the globals with pairs"] = [[
      local env = {}
      for name, value in pairs(_G) do env[name] = value end
      return env.select == select, env.math == math, select(2, pairs(_G)) == _G]],
    ["a standard library with next"] = [[
      local names = {}
      for name, value in next, utf8 do names[name] = value == utf8[name] end
      return names, next(table) ~= nil]],
  } do
    it(
      "sees " .. subject .. " as in Lua",
      function() assert.same(in_lua(code), in_sandbox(code)) end
    )
  end

  it(
    "sees a global that it has added between two loops",
    function()
      assert.same(
        { 1 },
        in_sandbox [[
      local function count() local n = 0 for _ in next, _G do n = n + 1 end return n end
      local before = count()
      added = true
      return count() - before]]
      )
    end
  )

  it("cannot write to io.stdout", function()
    assert.error_matches(
      function() in_sandbox "io.stdout:write 'x'" end,
      "probe.lua:1: io.stdout is not available"
    )
  end)

  it("sees the differences that the guide describes", function()
    assert.same({ true }, in_sandbox "return require 'nothing'")
    assert.same({ false, false }, in_sandbox "return getmetatable '', getmetatable(math)")
    assert.same({}, in_sandbox "return package.loaded, coroutine.wrap, debug.getinfo(1).source")
  end)
end)
