-- A node whose stderr is not read keeps serving, counts the lines that it drops, and still leaves
-- the message of a fatal error for the reader.
local cluster = require "support.cluster"
local uv = require "luv"

local LINES = 2000
local FSM = [[
local fsm = { commands = {} }
function fsm.init() return {} end
function fsm.commands.talk()
  for i = 1, 2000 do log(("line %d %s"):format(i, ("x"):rep(1000))) end
end
return fsm
]]

local API = [[
return { routes = { ["GET /say"] = function()
  io.write "hello\n"
  return 200, "said"
end, ["GET /talk"] = function()
  for i = 1, 2000 do log(("x"):rep(1000), { line = i }) end
  return 200, "talked"
end, ["GET /flags"] = function()
  return 200, io.open("/proc/self/fdinfo/2"):read "a"
end } }
]]

-- Each function returns the reading end, which does not block, and the writing end, which does.
local CHANNELS = {
  pipe = function()
    local ends = uv.pipe({ nonblock = true }, { nonblock = false })
    return ends.read, ends.write
  end,
  socket = function()
    return table.unpack(uv.socketpair("stream", 0, { nonblock = true }, { nonblock = false }))
  end,
}

-- Starts a node that writes to a new channel, and lets it log more than the channel can hold.
-- Returns an object whose method `read` returns all that was written so far.
local function start(c, kind)
  local reader, writer = CHANNELS[kind]()
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, 448))
  cluster.write_file(c.app .. "/fsm.lua", FSM)
  cluster.write_file(c.app .. "/api.lua", API)
  c.options.output = writer
  c:start()
  assert.equal(200, c:http("n1", "POST", "/v1/command/talk?timeout=60", "{}").status)
  local text = ""
  local function read()
    for piece in function() return (uv.fs_read(reader, 1 << 20)) end do
      text = text .. piece
    end
    return text
  end
  local function close()
    uv.fs_close(reader)
    uv.fs_close(writer)
  end
  return setmetatable({ read = read, writer = writer }, { __close = close })
end

local function get(c, path) return c:http("n1", "GET", path).body end

local function is_blocking(fdinfo)
  return tonumber(fdinfo:match "flags:%s*(%d+)", 8) & uv.constants.O_NONBLOCK == 0
end

for kind in pairs(CHANNELS) do
  describe("a node whose stderr is a " .. kind .. " that nobody reads", function()
    cluster.it(
      "keeps serving, and reports the dropped lines when the reader is back",
      function()
        local c <close> = cluster.new { nodes = 1 }
        local output <close> = start(c, kind)
        assert.matches("drops log lines, %d+ so far", get(c, "/v1/health"))
        local reported = cluster.eventually(
          "the report comes",
          function()
            return tonumber(
              output.read():match " (%d+) lines were dropped, because stderr was not read\n"
            )
          end
        )
        assert.is_true(reported >= LINES - select(2, output.read():gsub("x\n", "")))
        assert.equal(
          reported,
          tonumber(get(c, "/metrics"):match "\nmoonclave_log_lines_dropped_total (%d+)")
        )
        assert.is_nil(get(c, "/v1/health"):find "drops log lines")
      end
    )

    cluster.it("lets a handler log without waiting, and counts its dropped lines", function()
      local c <close> = cluster.new { nodes = 1, flags = { "--log-json" } }
      local _ <close> = start(c, kind)
      local function dropped()
        return tonumber(get(c, "/metrics"):match "\nmoonclave_log_lines_dropped_total (%d+)")
      end
      local before = dropped()
      assert.equal("talked", get(c, "/talk"))
      assert.is_true(dropped() >= before + LINES)
    end)

    cluster.it("leaves stderr blocking for its parent and its workers", function()
      local c <close> = cluster.new { nodes = 1 }
      local output <close> = start(c, kind)
      assert.is_true(is_blocking(cluster.read_file("/proc/self/fdinfo/" .. output.writer)))
      assert.is_true(is_blocking(get(c, "/flags")))
    end)

    cluster.it("stops on SIGTERM", function()
      local c <close> = cluster.new { nodes = 1 }
      local _ <close> = start(c, kind)
      cluster.signal(c.nodes.n1.process, "sigterm")
      assert.same({ 0, 0 }, { cluster.wait(c.nodes.n1.process) })
    end)

    cluster.it("ends on a fatal error, and the reader finds the reason afterwards", function()
      local c <close> = cluster.new { nodes = 1 }
      local output <close> = start(c, kind)
      assert(os.remove(c.nodes.n1.data .. "/moonclave.db"))
      assert.equal(74, (cluster.wait(c.nodes.n1.process)))
      assert.matches("at once: .*the file was deleted", output.read():sub(-900))
    end)
  end)
end

describe("a worker", function()
  cluster.it("writes a line to stdout although the handler has not flushed it", function()
    local c <close> = cluster.new { nodes = 1 }
    local output <close> = start(c, "pipe")
    assert.equal("said", get(c, "/say"))
    assert.matches("\nhello\n", output.read(), 1, true)
  end)
end)

describe("a node whose stderr is a file that has reached the limit on file sizes", function()
  cluster.it("keeps serving, and reports the dropped lines", function()
    local SIZE = 1 << 30
    local c <close> = cluster.new {
      nodes = 1,
      wrap = function(_, _, program, arguments)
        return "prlimit", { "--fsize=" .. SIZE, program, table.unpack(arguments) }
      end,
    }
    c.options.output = assert(uv.fs_open(c.folder .. "/full.log", "a", 384))
    finally(function() uv.fs_close(c.options.output) end)
    assert(uv.fs_ftruncate(c.options.output, SIZE))
    c:start()
    assert.matches("drops log lines", get(c, "/v1/health"))
  end)
end)
