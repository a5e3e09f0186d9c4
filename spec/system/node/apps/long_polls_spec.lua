-- Handlers that wait in cluster.live with `interruptible`. Their loops have no other end.
local cluster = require "support.cluster"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local FSM = [[
return { commands = { touch = function() end }, queries = { get = function() return "last" end } }]]

local API = [[
local cluster = require "moonclave.cluster"
return { routes = { ["GET /poll/:name"] = function(request)
  if request.query.writes then cluster.command "touch" end
  local last
  for result in cluster.live("get", {}, { interruptible = true }) do
    last = result
    log("warning:", request.params.name, "waits")
  end
  log("warning:", request.params.name, "has ended")
  return 200, last
end } }]]

local ANSWERED = "^HTTP/1.1 200.*last"

describe("an interruptible long poll", function()
  local c

  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      c.app = c.folder .. "/app"
      shell.write_files(c.app, { ["fsm.lua"] = FSM, ["api.lua"] = API })
      c:start()
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  local function logs(text)
    cluster.eventually(text, function() return c:log("n1"):find(text, 1, true) end)
  end

  local function waiting(name, query)
    local stream = streams.open(c, "n1", "/poll/" .. name .. (query or ""))
    logs(name .. " waits")
    return stream
  end

  cluster.it("is answered when its client closes its side", function()
    local other <close> = waiting "other"
    local poll <close> = waiting "closing"
    poll.socket:shutdown()
    poll:sees(ANSWERED)
    assert.equal("", other.text)
  end)

  cluster.it("gets its first result if the client has already closed its side", function()
    local poll <close> = streams.open(c, "n1", "/poll/early")
    poll.socket:shutdown()
    poll:sees(ANSWERED)
  end)

  cluster.it("ends when its client resets the connection after a command", function()
    waiting("reset", "?writes=1").socket:close_reset()
    logs "reset has ended"
  end)

  cluster.it("is answered at a deploy", function()
    local poll <close> = waiting "deploy"
    shell.write_files(c.app, { ["api.lua"] = API .. " -- changed" })
    assert.equal(0, (cluster.moonclave("deploy", "--addr=" .. c:address "n1", c.app, "-y")))
    poll:sees(ANSWERED)
  end)

  cluster.it("is answered at a shutdown", function()
    local reader <close> = waiting "reader"
    local writer <close> = waiting("writer", "?writes=1")
    c:stop "n1"
    reader:sees(ANSWERED)
    writer:sees(ANSWERED)
  end)
end)
