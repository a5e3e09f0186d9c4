-- A node whose stderr and stdout are pipes that nobody reads goes on, counts what it drops, and
-- keeps its last words.
local cluster = require "support.cluster"
local uv = require "luv"

local FSM = [[
local fsm = { commands = {} }
function fsm.init() return {} end
function fsm.commands.talk() for i = 1, 2000 do log(("line %d %s"):format(i, ("x"):rep(1000))) end end
return fsm
]]

local API = [[
return { routes = { ["GET /talk"] = function()
  for _, file in ipairs { io.stdout, io.stderr } do file:write((("x"):rep(999) .. "\n"):rep(200)):flush() end
  return 200, "talked"
end, ["GET /say"] = function()
  io.write "hello\n"
  return 200, "said"
end } }
]]

-- Starts the node, and lets it fill its stderr. Returns the reading end of that pipe, and both
-- pipes, to be closed.
local function start(c)
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, 448))
  cluster.write_file(c.app .. "/fsm.lua", FSM)
  cluster.write_file(c.app .. "/api.lua", API)
  local pipes = {}
  for i, name in ipairs { "/errors", "/output" } do
    assert(os.execute(("mkfifo '%s'"):format(c.folder .. name)))
    pipes[i] =
      assert(uv.fs_open(c.folder .. name, uv.constants.O_RDONLY | uv.constants.O_NONBLOCK, 0))
  end
  function c.options.wrap(_, _, program, arguments)
    return "sh",
      {
        "-c",
        'exec "$@" 2>"$0/errors" >"$0/output"',
        c.folder,
        program,
        table.unpack(arguments),
      }
  end
  c:start()
  assert.equal(200, c:http("n1", "POST", "/v1/command/talk?timeout=60", "{}").status)
  return pipes[1],
    setmetatable(pipes, {
      __close = function()
        uv.fs_close(pipes[1])
        uv.fs_close(pipes[2])
      end,
    })
end

local function dropped(c)
  return tonumber(
    c:http("n1", "GET", "/metrics").body:match "\nmoonclave_log_lines_dropped_total (%d+)"
  )
end

describe("a node whose output nobody reads", function()
  cluster.it(
    "serves, also by its workers, and says how many lines it has dropped when the reader is back",
    function()
      local c <close> = cluster.new { nodes = 1 }
      local errors, _ <close> = start(c)
      assert.equal("talked", c:http("n1", "GET", "/talk").body)
      local text = ""
      local reported = cluster.eventually("the report comes", function()
        for piece in function() return (uv.fs_read(errors, 1 << 20)) end do
          text = text .. piece
        end
        return tonumber(text:match " (%d+) lines were dropped, because stderr was not read\n")
      end)
      assert.equal(reported, dropped(c))
      assert.equal(2200, reported + select(2, text:gsub("x\n", "")))
      assert.matches("line 2000 x", text, 1, true)
    end
  )

  cluster.it("stops when it is told to", function()
    local c <close> = cluster.new { nodes = 1 }
    local _, _ <close> = start(c)
    cluster.signal(c.nodes.n1.process, "sigterm")
    assert.same({ 0, 0 }, { cluster.wait(c.nodes.n1.process) })
    assert.matches(
      "n1: stopped\n$",
      cluster.read_file(c.nodes.n1.data .. "/unread.log"):sub(-200)
    )
  end)

  cluster.it("keeps its last lines when it crashes, and still ends by the signal", function()
    local c <close> = cluster.new { nodes = 1 }
    local _, _ <close> = start(c)
    cluster.signal(c.nodes.n1.process, "sigabrt")
    assert.equal(uv.constants.SIGABRT, (select(2, cluster.wait(c.nodes.n1.process))))
    assert.matches("line 2000 x", cluster.read_file(c.nodes.n1.data .. "/unread.log"), 1, true)
  end)

  cluster.it("passes on a line that a handler has not flushed", function()
    local c <close> = cluster.new { nodes = 1 }
    local _, pipes <close> = start(c)
    assert.equal("said", c:http("n1", "GET", "/say").body)
    assert.equal(
      "hello\n",
      cluster.eventually("the line comes", function() return (uv.fs_read(pipes[2], 100)) end)
    )
  end)

  cluster.it("leaves the reason for a fatal error in its data folder", function()
    local c <close> = cluster.new { nodes = 1 }
    local _, _ <close> = start(c)
    assert(os.remove(c.nodes.n1.data .. "/moonclave.db"))
    assert.equal(74, (cluster.wait(c.nodes.n1.process)))
    assert.matches(
      "at once: .*the file was deleted",
      cluster.read_file(c.nodes.n1.data .. "/unread.log"):sub(-900)
    )
  end)
end)
