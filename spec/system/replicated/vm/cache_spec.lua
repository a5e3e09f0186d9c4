-- Which processes compile an app how often. spec/unit/replicated/vm/cache_spec.lua tests the
-- results.
local shell = require "support.shell"

-- Preloaded into the program, this reports each text ("t") and each dump ("b") that Lua loads.
local REPORTER = [[
#include <dlfcn.h>
#include <stdio.h>
typedef int loader(void *L, const char *chunk, size_t size, const char *name, const char *mode);
int luaL_loadbufferx(void *L, const char *chunk, size_t size, const char *name, const char *mode)
{
    fprintf(stderr, "loads %s as %s\n", name, mode ? mode : "t");
    return ((loader *)dlsym(RTLD_NEXT, "luaL_loadbufferx"))(L, chunk, size, name, mode);
}
]]

-- A command that loads the app ten times, and prints the outcomes.
local LOADS = [[
local fsm = require "moonclave.fsmcore"
return { run = function()
  for _ = 1, 10 do print(fsm.new { command_steps_max = 100000 }:load(fsm.bundle "app.lua")) end
end }]]

local function count(text, pattern) return select(2, text:gsub(pattern, "")) end

describe("the program", function()
  local folder

  lazy_setup(function()
    folder = shell.folder()
    shell.write_files(
      folder.path,
      { ["reporter.c"] = REPORTER, ["commands/loads.lua"] = LOADS }
    )
    shell.must(
      "cd '%s' && env -u LD_PRELOAD cc -D_GNU_SOURCE -shared -fPIC -o reporter.so reporter.c -ldl",
      folder.path
    )
  end)

  lazy_teardown(function() shell.remove(folder.path) end)

  local function run(command, app)
    shell.write(folder.path .. "/app.lua", app or "")
    local _, text = shell.run(
      "cd '%s' && timeout 60 env ASAN_OPTIONS=verify_asan_link_order=0 "
        .. "MOONCLAVE_COMMANDS=commands LD_PRELOAD=./reporter.so '%s' %s",
      folder.path,
      shell.program,
      command
    )
    return text
  end

  it("compiles an app and checks its declarations once in a tool", function()
    local text = run(
      "loads",
      "return { commands = { a = print }, declare = { a = { arguments = { n = 'integer?' } } } }"
    )
    assert.equal(10, count(text, "%f[%w]ok%s"), text)
    assert.equal(1, count(text, "@fsm.lua as t"))
    assert.equal(1, count(text, "sandbox/log.lua as t"))
    assert.equal(1, count(text, "sandbox/signatures.lua as b"))
  end)

  it("charges each load for the powers that the compiler folds", function()
    local text = run("loads", ("x = 3 ^ 0.1\n"):rep(500) .. "return { commands = {} }")
    assert.equal(10, count(text, "more than 100000 steps"))
  end)

  it("compiles no help, health rules or declarations for `status`", function()
    local text = run "status --addr nowhere"
    assert.matches("client/client.lua as t", text)
    for _, unused in ipairs { "/docs/", "/help/", "/monitor/rules", "/sandbox/" } do
      assert.not_matches(unused, text)
    end
  end)

  it("uses no cache in a node", function()
    local text = run("start app.lua --id n1 --addr 127.0.0.1:1 --peers n1=127.0.0.1:1")
    assert.matches("@fsm.lua as t", text)
    assert.not_matches("sandbox/log.lua as b", text)
  end)
end)
