-- Scenarios for the commands of `moonclave`, which reach a node only through a proxy.
local cluster = require "support.cluster"
local proxy = require "support.faults.proxy"
local screen = require "support.clients.screen"
local shell = require "support.shell"

local M = {}

M.VALUE_BYTES = 220000
local LIMIT_MS = 55000 -- This is less than the 60 s after which many calls time out anyway.

---Makes a cluster's node take a snapshot. Returns a pattern for the text of that event.
function M.cause_event(c)
  local response = c:http("n1", "POST", "/v1/admin/snapshot", "{}")
  return "snapshot_taken ?index=" .. assert(response.body:match '"index":(%d+)', response.body)
end

local Node = {}
Node.__index = Node

---Starts one node of examples/kv that advertises the address of a proxy. The result has the
---`cluster`, the proxy as `link`, its `address` and a `folder`. Close the result.
function M.node()
  local c = cluster.new { nodes = 1 }
  local link = proxy.to(c.nodes.n1.port, c.claims)
  local address = "127.0.0.1:" .. link.port
  c.flags = { "--advertise=" .. address }
  function c.peers() return "n1=" .. address end

  local self =
    { cluster = c, link = link, address = address, folder = c.folder, processes = {} }
  setmetatable(self, Node)
  local ok, problem = pcall(c.start, c)
  if ok then return self end
  self:__close()
  error(problem, 0)
end

function Node:__close()
  for _, process in ipairs(self.processes) do
    cluster.signal(process, "sigkill")
    cluster.wait(process)
  end
  self.link:close()
  self.cluster:close()
end

---Starts a command with the proxy's address, and returns its process.
function Node:launch(...)
  local arguments = { ... }
  table.insert(arguments, "--addr=" .. self.address)
  local log = ("%s/tool-%d.log"):format(self.folder, #self.processes)
  table.insert(self.processes, cluster.process(cluster.program, arguments, { log = log }))
  return self.processes[#self.processes]
end

---Runs a command with the proxy's address, and returns its exit code and its output.
function Node:run(...)
  local process = self:launch(...)
  return cluster.wait(process, LIMIT_MS), cluster.read_file(process.log)
end

---Stores a value without the proxy.
function Node:put(key, value)
  local response = self.cluster:http("n1", "PUT", "/kv/" .. key, value)
  assert(response.status == 200, response.body)
end

-- Returns the folder of a copy of the node's app that has a file of about VALUE_BYTES more.
local function large_app(node)
  local app = node.folder .. "/app"
  shell.must("cp -r '%s' '%s' && mkdir -p '%s/public'", node.cluster.app, app, app)
  cluster.write_file(app .. "/public/large.txt", ("x"):rep(M.VALUE_BYTES))
  return app
end

-- Waits until read() returns a text that matches the pattern. Reading a screen is costly.
local function await(what, read, pattern)
  cluster.eventually(what, function()
    local text = read()
    if text:find(pattern) then return true end
    cluster.sleep(500)
    return false, text
  end, LIMIT_MS)
end

local function output_of(process)
  return function() return cluster.read_file(process.log) end
end

-- Runs `backup --follow`, `events`, `top` and the REPL.
local function check_lasting_tools(silence, moment)
  local node <close> = M.node()
  local archive = node.folder .. "/archive"
  local archiver, events = node:launch("backup", "--follow", archive), node:launch "events"
  local top <close> = screen.open { cluster.program, "top", "--addr", node.address }
  local repl <close> = screen.open(
    { cluster.program, "repl", node.address },
    { environment = { MOONCLAVE_REPL_HISTORY = "" } }
  )
  local function read_top() return top:text() end
  local function read_repl() return repl:text() end

  node:put("a", "before")
  await("the archiver begins", output_of(archiver), "snapshot at index")
  await("events begins", output_of(events), "started")
  await("top begins", read_top, "n1 leads")
  await("the REPL begins", read_repl, "> *$")
  repl:type 'get{ key = "a" }.value\n'
  await("the REPL runs a query", read_repl, '"before"')

  if moment == "idle" then
    node.link:silence(silence)
  else
    node.link:silence_after(M.VALUE_BYTES // 2, silence)
  end
  node:put("large", ("x"):rep(M.VALUE_BYTES))
  cluster.eventually("the link goes silent", function() return node.link.silences > 0 end)
  node:put("a", "after the silence")
  local event = M.cause_event(node.cluster)

  cluster.all {
    function() await("events goes on", output_of(events), event) end,
    function() await("top goes on", read_top, "n1 answers again") end,
    function()
      local function read_log() return select(2, shell.run("cat '%s'/*.log", archive)) end
      await("the archiver goes on", read_log, "after the silence")
    end,
    function()
      local function repeat_query()
        if read_repl():find "> *$" then repl:type 'get{ key = "a" }.value\n' end
        return read_repl()
      end
      await("the REPL goes on", repeat_query, '"after the silence"')
    end,
  }
end

-- Each function returns the arguments of a command that transfers more than VALUE_BYTES. A command
-- that `resumes` must continue its transfer. The others may end with an error, because a node's
-- backup belongs to one connection.
local TRANSFERS = {
  { function(node) return "backup", node.folder .. "/backup" end },
  { function(node) return "export", node.folder .. "/export" end },
  {
    function(node) return "deploy", large_app(node), "--yes", "--skip-dry-run" end,
    resumes = true,
  },
  {
    function(node)
      assert(node:run("backup", node.folder .. "/backup") == 0)
      return "restore", node.folder .. "/backup", "--yes"
    end,
    resumes = true,
  },
}

-- At the moment "idle", the connection goes silent during the small requests before the transfer.
local function check_transfer(transfer, silence, moment)
  local node <close> = M.node()
  node:put("large", ("x"):rep(M.VALUE_BYTES))
  local arguments = { transfer[1](node) }
  node.link:silence_after(moment == "idle" and 1000 or M.VALUE_BYTES, silence)

  local code, output = node:run(table.unpack(arguments))
  assert(node.link.silences == 1, arguments[1] .. " has met no silence: " .. output)
  local is_clear = output:find(" was not answered in time (" .. node.address .. ": ", 1, true)
  local may_fail = moment == "idle" or not transfer.resumes
  assert(code == 0 or is_clear and may_fail, arguments[1] .. ": " .. output)
end

---Runs all commands at the same time.
function M.commands(silence, moment)
  local checks = { function() check_lasting_tools(silence, moment) end }
  for _, transfer in ipairs(TRANSFERS) do
    checks[#checks + 1] = function() check_transfer(transfer, silence, moment) end
  end
  cluster.all(checks)
end

return M
