-- A limit of the operating system that is too low gives a message with the remedy, and no crash.
local cluster = require "support.cluster"
local expect = require "support.expect"

describe("a stack limit", function()
  local function with_stack(kib, arguments)
    local script = ('ulimit -s %d; exec "$0" "$@"'):format(kib)
    return "sh", { "-c", script, cluster.program, table.unpack(arguments) }
  end

  cluster.it("below 1 MiB is rejected by the tools and by a node", function()
    local c <close> = cluster.new { nodes = 1 }
    for _, arguments in ipairs { { "check", c.app }, c:arguments "n1" } do
      local text = expect.exit(1, cluster.execute(with_stack(1020, arguments)))
      assert.matches("limited to 1020 KiB.*ulimit %-s", text)
    end
  end)

  cluster.it("of 1 MiB is enough for the deepest nesting of gsub #plain", function()
    local c <close> = cluster.new {
      nodes = 1,
      wrap = function(_, _, _, arguments) return with_stack(1024, arguments) end,
    }
    c.app = c.folder .. "/app.lua"
    cluster.write_file(
      c.app,
      [[
      local function nest() return (("a"):gsub(".", nest)) end
      return { commands = { nest = nest } }]]
    )
    c:start()
    local answer = assert(c:http("n1", "POST", "/v1/command/nest", "{}"))
    assert.matches("stack", answer.body)
    c:stop "n1"
  end)
end)
