-- What the sections with real programs share: three nodes of examples/consul with a secret, the
-- proxies through which programs reach them, and the faults.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local UNPACKED = shell.here .. "/build/unpacked"
local KILLS = 10
local PAUSE_MS = 3000 -- between two faults

local testbed = {}
testbed.__index = testbed

-- Returns the first block of code in a language from patroni.md.
function testbed.from_guide(language)
  return (shell.read "examples/consul/patroni.md":match("```" .. language .. "\n(.-)```"))
end

-- ---- programs ----

function testbed:path(name) return self.cluster.folder .. "/" .. name end

function testbed:free_port() return cluster.free_port(self.cluster.claims) end

function testbed:token(name)
  return secret.token(self:path "secret", "write", name, os.time() + 90 * 86400)
end

-- Starts a program, which is stopped at the end. `words` are as for env(1), and the output is
-- appended to NAME.log.
function testbed:spawn(name, words)
  local process = cluster.process(
    "env",
    words,
    { cwd = self.cluster.folder, log = self:path(name .. ".log") }
  )
  table.insert(self.processes, process)
  return process
end

-- Runs a program until it ends. Returns whether it succeeded, and its output.
function testbed:execute(words)
  local code, text = cluster.execute("env", words, { cwd = self.cluster.folder })
  return code == 0, text
end

function testbed:moonclave(...)
  local words = { cluster.program, ... }
  table.insert(words, "--addr=" .. self.cluster:address "n1")
  table.insert(words, "--secret-file=" .. self:path "secret")
  return self:execute(words)
end

function testbed:await_health()
  cluster.eventually("a healthy cluster", function() return self:moonclave "health" end)
  for _, name in ipairs(self.cluster.names) do
    cluster.eventually(name .. " is ready", function() return self.cluster:ready(name) end)
  end
end

-- Starts HAProxy with the guide's configuration, and `more` after it. Returns
-- { port, address, socket }.
function testbed:proxy(more)
  local port, name = self:free_port(), "haproxy" .. #self.proxies + 1
  local proxy =
    { port = port, address = "127.0.0.1:" .. port, socket = self:path(name .. ".sock") }
  local function node_address(i) return "127.0.0.1:" .. self.cluster.nodes["n" .. i].http_port end
  shell.write(
    self:path(name .. ".cfg"),
    ("global\n maxconn 200\n stats socket %s level admin\n"):format(proxy.socket)
      .. testbed
        .from_guide "haproxy"
        :gsub("8500", port)
        :gsub("10%.0%.0%.(%d):9091", node_address)
      .. (more or "")
  )
  local libraries =
    shell.must("printf %%s:%%s '%s'/usr/lib/*-linux-* '%s'/lib/*-linux-*", UNPACKED, UNPACKED)
  local process = self:spawn(
    name,
    { "LD_LIBRARY_PATH=" .. libraries, UNPACKED .. "/usr/sbin/haproxy", "-f", name .. ".cfg" }
  )
  cluster.eventually(
    name .. " listens",
    function() return testbed.get(port, "/readyz"), cluster.read_file(process.log) end
  )
  table.insert(self.proxies, proxy)
  return proxy
end

-- Returns the body of a successful response from a local port, and otherwise nil.
function testbed.get(port, path)
  local client = cluster.client(port)
  local answer = client:request("GET", path)
  client:close()
  return answer and answer.status == 200 and answer.body or nil
end

-- ---- faults that clients should not notice ----

function testbed:kill_leader()
  local leader = self.cluster:leader()
  self.cluster:kill(leader)
  self.cluster:leader(leader)
  self.cluster:start(leader)
  self:await_health()
end

function testbed:deploy()
  local app = self:path "app"
  assert(self:execute { "cp", "-r", self.cluster.app, app })
  for _, file in ipairs { app .. "/fsm.lua", app .. "/api.lua" } do
    shell.write(file, shell.read(file) .. "-- changed\n")
  end
  assert(self:moonclave("deploy", app, "--yes"))
end

-- Kills the leader ten times, deploys, and restarts each node. Calls `check` with a description
-- after each of these three steps.
function testbed:routine_faults(check)
  for _ = 1, KILLS do
    self:kill_leader()
    cluster.sleep(PAUSE_MS)
  end
  check(KILLS .. " kills of the leader")
  self:deploy()
  cluster.sleep(PAUSE_MS)
  check "a deploy"
  for _, name in ipairs(self.cluster.names) do
    self.cluster:stop(name)
    self.cluster:start(name)
    self:await_health()
    cluster.sleep(PAUSE_MS)
  end
  check "a rolling restart"
end

-- ---- partitions ----

-- Starts the relay that `moonclave dev` puts in front of a node's RPC port. It runs until its
-- standard input is closed, which happens when this process ends.
function testbed:start_relay(node)
  node.relay_input = uv.new_pipe()
  assert(uv.spawn(cluster.program, {
    args = {
      "dev",
      "--relay",
      ("%d,%d,%s"):format(node.port, node.process.pid, self:path "partition"),
    },
    stdio = { node.relay_input, 1, 2 },
  }))
end

-- Cuts or restores the connections of a proxy to a server, which is named as "SECTION/SERVER".
function testbed.set_reachable(proxy, server, is_reachable)
  local command = is_reachable and "enable server %s\n"
    or "disable server %s; shutdown sessions server %s\n"
  local pipe = uv.new_pipe()
  assert(not cluster.await(function(resume) pipe:connect(proxy.socket, resume) end))
  pipe:write(command:format(server, server))
  local reply = ""
  cluster.await(function(resume)
    pipe:read_start(function(_, text)
      if not text then return resume() end
      reply = reply .. text
    end)
  end)
  pipe:close()
  assert(not reply:find "%S", reply)
end

-- Divides the network. `sides` gives a number to the names of nodes and to proxies, and all others
-- are on side 0. Only those on the same side reach each other.
function testbed:partition(sides)
  local lines = {}
  for name, node in pairs(self.cluster.nodes) do
    table.insert(lines, ("%d %d %d\n"):format(node.port, sides[name] or 0, node.process.pid))
    for _, proxy in ipairs(self.proxies) do
      testbed.set_reachable(proxy, "moonclave/" .. name, sides[proxy] == sides[name])
    end
  end
  shell.write(self:path "partition.new", next(sides) and table.concat(lines) or "")
  assert(os.rename(self:path "partition.new", self:path "partition"))
end

function testbed:heal()
  self:partition {}
  self:await_health()
end

-- ---- starting and stopping ----

function testbed:start(flags)
  local c = self.cluster
  shell.write(self:path "secret", secret.make() .. "\n")
  assert(uv.fs_chmod(self:path "secret", tonumber("600", 8)))
  c.flags = { "--secret-file=" .. self:path "secret", table.unpack(flags) }
  c.headers = { authorization = "Bearer " .. self:token "testbed" }
  c:launch()
  for _, node in pairs(c.nodes) do
    self:start_relay(node)
  end
  c:deploy_first()
  self:await_health()
  assert(c:http("n1", "GET", "/v1/kv/a", nil, { headers = {} }).status == 401)
end

function testbed:__close()
  local _ <close> = self.cluster
  for i = #self.processes, 1, -1 do
    local process = self.processes[i]
    cluster.signal(process, "sigterm")
    if not pcall(cluster.wait, process) then cluster.signal(process, "sigkill") end
  end
end

local function behind_relay(c, name, program, arguments)
  for i, word in ipairs(arguments) do
    arguments[i] = word
      :gsub("^%-%-addr=.*:", "--addr=127.0.0.2:")
      :gsub("^%-%-http%-port=", "--http=127.0.0.1:")
  end
  table.insert(arguments, "--advertise=" .. c:address(name))
  return program, arguments
end

-- Calls `body` with a running testbed, stops all programs, and exits. `flags` are for the nodes.
function testbed.run(body, flags)
  io.stdout:setvbuf "line"
  local ok, problem = pcall(cluster.run, function()
    local self <close> = setmetatable({
      cluster = cluster.new { app = shell.here .. "/examples/consul", wrap = behind_relay },
      processes = {},
      proxies = {},
    }, testbed)
    if os.getenv "MOONCLAVE_KEEP" then print("the logs are in " .. self.cluster.folder) end
    self:start(flags or {})
    body(self)
  end)
  if not ok then print(problem) end
  os.exit(ok)
end

return testbed
