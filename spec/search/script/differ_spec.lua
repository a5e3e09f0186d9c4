-- The part of scripts/verify/lua-diff that needs no download.
local shell = require "support.shell"
local support = require "support.units.fsm"

local function output(command)
  local pipe <close> = io.popen(command)
  return pipe:read "a"
end

describe("random programs", function()
  -- After a change to the grammar or the hash, take the checksum from Lua 5.4.8, as
  -- scripts/verify/lua-diff/run does. The preloaded module gives Lua the program's pow: the C
  -- library's depends on the processor.
  it("have the outcomes that they have in Lua 5.4.8 without fused multiply-add", function()
    local preload = ('LD_PRELOAD="$LD_PRELOAD %s/spec/native/machine.so" '):format(shell.build)
    assert.equal(
      "3124854437 988855\n",
      output(
        preload
          .. 'LUA_PATH="scripts/verify/?.lua;$LUA_PATH" lua5.4 '
          .. "scripts/verify/lua-diff/side.lua sandbox 5000 | cksum"
      )
    )
  end)

  -- A script cannot list a library, so it tries every name that the sandbox's source has in quotes.
  it("use every function of the sandbox", function()
    local names = {}
    for name in
      output(
        "find src/replicated/vm src/replicated/fsm src/node/script -name '*.c' -exec cat {} +"
      ):gmatch '"([%w_]+)"'
    do
      names[name] = true
    end
    names.expire, names.expires = nil, nil -- timers use nothing that depends on Lua's release
    names.print = nil -- it is another name for log
    local found = support.value(
      [[
      local found = {}
      for _, library in ipairs { _G, math, string, table, utf8, moonclave, os, io, package, debug, coroutine } do
        for name in pairs(command) do
          if type(rawget(library, name)) == "function" then found[#found + 1] = name end
        end
      end
      return found]],
      { arguments = names }
    )
    assert.is_true(#found > 70)
    -- No program needs to name setmetatable: object() in side.lua calls it.
    local generate, texts = dofile "scripts/verify/lua-diff/generate.lua", { "setmetatable(" }
    for seed = 1, 5000 do
      texts[#texts + 1] = generate(seed)
    end
    local all = table.concat(texts)
    for _, name in ipairs(found) do
      assert(all:find("%f[%w_]" .. name .. "[(,]"), "no program uses " .. name)
    end
  end)

  it(
    "get an error about the first argument if both of math.fmod's are invalid",
    function()
      assert.matches("bad argument #1 to 'fmod'", (support.failure "math.fmod(nil, nil)"))
    end
  )
end)
