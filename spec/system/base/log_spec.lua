-- What a process writes to its standard error.
local shell = require "support.shell"

describe("a log line", function()
  local function in_another_process(code)
    local command = string.format(
      'LUA_CPATH=%s lua5.4 -e %s 2>&1; echo "status $?"',
      "'" .. package.cpath .. "'",
      '\'local base = require "native.base" ' .. code .. "'"
    )
    return shell.output(command)
  end

  it("goes to stderr with the time in UTC, the level and the component", function()
    local text = in_another_process [[
      base.log_line("info", "raft", "one")
      base.log_line("error", "a-long-component", "two")]]
    assert.matches("^%d%d%d%d%-%d%d%-%d%dT%d%d:%d%d:%d%d%.%d%d%dZ INFO  raft   one\n", text)
    assert.matches("Z ERROR a%-long%-component two\n", text)
  end)

  it("reports the requested size before the process aborts for lack of memory", function()
    for _, wrap in ipairs { "true", "false" } do
      local text = in_another_process("base.memory_exhaust(" .. wrap .. ")")
      if not text:find "AddressSanitizer" then
        assert.matches("moonclave: out of memory: %d+ bytes could not be allocated", text)
      end
      assert.is_nil(text:find "status 0")
    end
  end)
end)
