-- A limit of the operating system that is too low gives a message with the remedy, and no crash.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shim = require "support.faults.shim"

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

describe("a limit on threads #plain", function()
  cluster.it("stops a node with the remedy, whichever thread exceeds it", function()
    local c <close> = cluster.new { nodes = 1 }
    c.app = c.folder .. "/app.lua"
    cluster.write_file(
      c.app,
      [[
      local tables = { t = { columns = { n = "integer" }, key = { "n" } } }
      return { commands = { nothing = function() end }, sql = { tables = tables } }]]
    )
    local preload, limit = shim.few_threads(c.folder .. "/threads"), 0
    function c.options.wrap(_, _, program, arguments)
      return "env",
        { preload[1], preload[2], "THREADS_MAX=" .. limit, program, table.unpack(arguments) }
    end

    local function serves()
      c:launch()
      cluster.eventually("the node serves a SELECT or ends", function()
        local answer = c:http("n1", "POST", "/v1/sql", '{"sql":"SELECT n FROM t"}')
        return c.nodes.n1.process.exited or answer and answer.status == 200, c:log "n1"
      end)
      return not c.nodes.n1.process.exited
    end
    while not serves() do
      assert.equal(1, c.nodes.n1.process.code, c:log "n1")
      limit = limit + 1
      assert.equal(
        limit,
        select(2, c:log "n1":gsub("cannot start a thread[^\n]*ulimit %-u", ""))
      )
    end

    assert.matches("for the SQL tables", c:log "n1")
    assert.equal(200, c:http("n1", "POST", "/v1/command/nothing", "{}").status)
  end)
end)
