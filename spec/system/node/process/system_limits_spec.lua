-- A limit of the operating system that is too low gives a message with the remedy, and no crash.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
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
      local json = require "moonclave.json"
      local function nest() return (("a"):gsub(".", nest)) end
      local function encode(_, calls) -- It encodes a deep value within that many calls of gsub.
        if calls > 0 then return (("a"):gsub(".", function() return encode(nil, calls - 1) end)) end
        local deep = {}
        for _ = 2, 128 do deep = { k = deep } end
        return #json.encode(deep)
      end
      return { commands = { nest = nest, encode = encode } }]]
    )
    c:start()
    local answer = assert(c:http("n1", "POST", "/v1/command/nest", "{}"))
    assert.matches("stack", answer.body)
    assert.equal(200, assert(c:http("n1", "POST", "/v1/command/encode", "190")).status)
    c:stop "n1"
  end)
end)

describe("the stack of SELECTs #plain", function()
  local MIB = 1 << 20
  -- This is harmless, since the list is flat. But it takes some MiB to compile.
  local LONG = ("SELECT 1 IN (%s1) AS found"):format(("0,"):rep(30000))

  -- Starts a node with a table, under the limits that a shell command sets.
  local function start(limits)
    local c = cluster.new {
      nodes = 1,
      wrap = function(_, _, program, arguments)
        return "sh", { "-c", limits .. '; exec "$0" "$@"', program, table.unpack(arguments) }
      end,
    }
    c.app = c.folder .. "/app.lua"
    cluster.write_file(
      c.app,
      [[
      local tables = { t = { columns = { n = "integer" }, key = { "n" } } }
      return { commands = { nothing = function() end },
        sql = { tables = tables, queries = { all = "SELECT n FROM t" } } }]]
    )
    c:start()
    assert.equal(200, c:http("n1", "GET", "/v1/query/all").status)
    return c
  end

  local function select_body(c, sql)
    return c:http("n1", "POST", "/v1/sql", ('{"sql":"%s"}'):format(sql)).body
  end

  -- Returns the node's private mappings of at least 256 MiB, as a list of their lowest addresses.
  local function large_stacks(c)
    local stacks = {}
    local maps = cluster.read_file(("/proc/%d/maps"):format(c.nodes.n1.process.pid))
    for bottom, top in maps:gmatch "(%x+)%-(%x+) rw%-p" do
      local size = tonumber(top, 16) - tonumber(bottom, 16)
      if size >= 256 * MIB then table.insert(stacks, tonumber(bottom, 16)) end
    end
    return stacks
  end

  cluster.it("has 256 MiB in the four threads of SELECTs, and in no other", function()
    local c <close> = start ":"
    cluster.eventually("only four are left", function() return #large_stacks(c) == 4 end, 10000)
    assert.matches('"found":1', select_body(c, LONG))
    assert.not_matches("address space", c:log "n1")
  end)

  cluster.it("gives its deep pages back to the system", function()
    local c <close> = start ":"
    cluster.eventually("only four are left", function() return #large_stacks(c) == 4 end, 10000)
    local path = ("/proc/%d/mem"):format(c.nodes.n1.process.pid)
    local memory <close> = assert(io.open(path, "r+b"))
    memory:setvbuf "no"

    -- The marks stand for the frames of a deep statement. A page that was given back has zeros.
    -- A thread that checks a SELECT has such a stack too, which may vanish at any moment.
    local stacks = cluster.eventually("four stacks are marked", function()
      local found = large_stacks(c)
      for _, bottom in ipairs(found) do
        assert(memory:seek("set", bottom + 128 * MIB))
        local is_written, problem = memory:write "mark"
        if not is_written then return false, problem end
      end
      return #found == 4 and found
    end)
    cluster.eventually("all marks are gone", function()
      select_body(c, LONG)
      for _, bottom in ipairs(stacks) do
        assert(memory:seek("set", bottom + 128 * MIB))
        if memory:read(4) == "mark" then return false end
      end
      return true
    end)
  end)

  for _, limit in ipairs { "ulimit -v 1048576", "ulimit -d 1048576" } do
    cluster.it(
      "is smaller with " .. limit .. ", and very large SELECTs are rejected",
      function()
        local c <close> = start(limit)
        assert.matches("SELECTs get a stack of 16 MiB instead of 256", c:log "n1")
        assert.matches("too_large.*limited address space", select_body(c, LONG))
        assert.matches('"found":1', select_body(c, "SELECT 1 AS found"))
      end
    )
  end

  it("is large in the tools too, unless the address space is limited", function()
    local temporary <close> = shell.folder()
    local folder = temporary.path
    local app = [[
      local tables = { t = { columns = { n = "integer" }, key = { "n" } } }
      return { commands = { nothing = function() end },
        sql = { tables = tables, queries = { long = %q } } }]]
    shell.write(folder .. "/fsm.lua", app:format(LONG))
    shell.must("'%s' check '%s'", cluster.program, folder)
    local _, text = shell.run("ulimit -v 1048576; '%s' check '%s'", cluster.program, folder)
    assert.matches("limited address space", text)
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
