-- The write guards test themselves: on a Lua where they catch nothing, no app runs.
local shell = require "support.shell"

-- Preloaded into the program, this makes Lua ignore rewritten code: it compiles the last source
-- text again instead. The library's own dumps have no guards, and no `@` in their names.
local UNGUARDED = [[
#include <dlfcn.h>
#include <stddef.h>
typedef int loader(void *L, const char *chunk, size_t size, const char *name, const char *mode);
int luaL_loadbufferx(void *L, const char *chunk, size_t size, const char *name, const char *mode)
{
    static const char *text;
    static size_t text_size;
    if (!mode || *mode != 'b' || *name != '@') text = chunk, text_size = size;
    return ((loader *)dlsym(RTLD_NEXT, "luaL_loadbufferx"))(L, text, text_size, name, NULL);
}
]]

-- With this, the id of an upvalue is no longer the address that the allocator has returned.
local OTHER_IDS = [[
#include <dlfcn.h>
typedef char *identifier(void *L, int function, int number);
void *lua_upvalueid(void *L, int function, int number)
{
    return ((identifier *)dlsym(RTLD_NEXT, "lua_upvalueid"))(L, function, number) + 1;
}
]]

describe("a Lua on which the write guards do not work", function()
  local folder

  lazy_setup(function()
    folder = shell.folder()
    shell.write(folder.path .. "/app.lua", "return { commands = { run = function() end } }")
  end)

  local function run_with(preloaded, command)
    shell.write(folder.path .. "/preloaded.c", preloaded)
    shell.must(
      "cd '%s' && env -u LD_PRELOAD cc -D_GNU_SOURCE -shared -fPIC -o preloaded.so "
        .. "preloaded.c -ldl",
      folder.path
    )
    return shell.run(
      "cd '%s' && timeout 60 env ASAN_OPTIONS=verify_asan_link_order=0 "
        .. "LD_PRELOAD=./preloaded.so '%s' %s",
      folder.path,
      shell.program,
      command
    )
  end

  lazy_teardown(function() shell.must("rm -rf '%s'", folder.path) end)

  for _, case in ipairs {
    { "a node with an app", "start app.lua --id n1 --addr 127.0.0.1:1 --peers n1=127.0.0.1:1" },
    { "a node without an app", "start --id n1 --addr 127.0.0.1:1" },
    { "check", "check app.lua" },
    { "the simulator", "sim app.lua" },
  } do
    it("is rejected by " .. case[1], function()
      local code, text = run_with(UNGUARDED, case[2])
      assert.matches(
        "the write guards do not work with this Lua 5%.4%.%d+ %(a write outside the state was not",
        text
      )
      assert.not_equal(0, code)
    end)
  end

  it("is rejected if it hides which module has created a variable", function()
    local code, text = run_with(OTHER_IDS, "check app.lua")
    assert.matches("the write guards do not work with this Lua", text)
    assert.not_equal(0, code)
  end)
end)
