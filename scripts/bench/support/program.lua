-- The Node.js program of ../nodejs, and the systems that it calls.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local kit = require "scripts.bench.support.kit"
local pgbench = require "scripts.bench.support.pgbench"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local M = {}
local LIMIT_MS = 600000
local WARMUP = 0.25 -- of the measured time

---@class bench.Setup
---@field system "moonclave"|"postgres"|"redis"|"etcd"
---@field title? string for errors
---@field app? "bank"|"ledger" the files of that name in ../apps; the default is "bank"
---@field nodes? integer for Moonclave and Postgres; the default is 3
---@field tls? boolean for clients and replication; Moonclave then also needs a token
---@field secret? boolean Moonclave needs a token, even without `tls`
---@field program? string Moonclave's program; the default is the one that is measured
---@field flags? string[] for Moonclave's nodes

---Starts a system with its app, and returns its cluster, which `group` closes.
---@param group table a kit.group
---@param setup bench.Setup
---@param start? fun(c: table) starts Moonclave's nodes in another way
---@return table
function M.system(group, setup, start)
  local app = "scripts/bench/apps/" .. (setup.app or "bank")
  local c
  if setup.system == "moonclave" then
    c = systems.moonclave {
      app = app .. ".lua",
      nodes = setup.nodes,
      secret = setup.secret or setup.tls,
      https = setup.tls,
      program = setup.program,
      flags = setup.flags or {},
    }
  elseif setup.system == "postgres" then
    c = pgbench.postgres(10, { nodes = setup.nodes, tls = setup.tls })
    function c.leader() return "n1" end
  else
    c = systems[setup.system] { tls = setup.tls, program = systems.current "valkey-server" }
  end
  c.system, c.title = setup.system, setup.title or setup.system
  table.insert(group, c)
  if setup.system == "postgres" then
    c.create()
    c.sql(shell.read(app .. ".sql"))
  else
    (start or c.start)(c)
  end
  return c
end

---@class bench.Program
---@field cluster table the system that it calls
---@field process table
---@field port integer where it takes orders
local Program = {}
Program.__index = Program

---@class bench.Calling
---@field accounts integer
---@field in_rows? boolean Moonclave keeps the balances in an SQL table
---@field follower? boolean the program is connected to a follower instead of the leader

---Starts a program, which `group` closes, and lets it open the accounts. On Moonclave, it uses the
---client that the node serves.
---@param group table a kit.group
---@param c table a result of M.system
---@param calling bench.Calling
---@return bench.Program
function M.new(group, c, calling)
  local name = calling.follower and c:others(c:leader())[1] or c:leader()
  local node, port = c.nodes[name], cluster.free_port(c.claims)
  local task = {
    system = c.system,
    port = node.tls_port or node.port,
    certificate = c.certificate,
    accounts = calling.accounts,
    control = port,
  }
  if c.system == "moonclave" then
    task.system = calling.in_rows and "moonclave_rows" or "moonclave"
    task.port, task.token, task.library = node.http_port, c.token, c.folder .. "/client.mjs"
    shell.write(task.library, assert(c:http(name, "GET", "/v1/client.js")).body)
  end
  local process = cluster.process("env", {
    "NODE_EXTRA_CA_CERTS=" .. (c.certificate or ""),
    "node",
    "scripts/bench/nodejs/program.mjs",
    json.encode(task),
  }, { log = ("%s/program-%d.log"):format(c.folder, port) })
  local self = setmetatable({ cluster = c, process = process, port = port }, Program)
  table.insert(group, 1, self) -- It ends before its system.
  cluster.eventually("the program listens", function()
    assert(not process.exited, cluster.read_file(process.log))
    local client = cluster.client(port)
    local response = client:request("POST", "/report", "{}")
    client:close()
    return response
  end)
  self:order "open"
  return self
end

function Program:close()
  cluster.signal(self.process, "sigkill")
  cluster.wait(self.process)
end

---Sends one of the ORDERS of program.mjs, and waits for its end. Raises the program's error.
---@param name "open"|"start"|"stop"|"run"|"report"|"lap"|"verify"
---@param order? table
---@return { calls: integer, us: number, seconds: number } totals since the program's start
function Program:order(name, order)
  local client = cluster.client(self.port)
  local response =
    client:request("POST", "/" .. name, json.encode(order or {}), { limit_ms = LIMIT_MS })
  client:close()
  if response then return json.decode(response.body) end

  cluster.wait(self.process)
  error(("%s: %s"):format(self.cluster.title, cluster.read_file(self.process.log)), 0)
end

---Waits until the system has done the work that it has put off. A SELECT makes a node of Moonclave
---write the changes of its tables.
function Program:settle()
  local c = self.cluster
  for _, name in ipairs(c.system == "moonclave" and not c.certificate and c.names or {}) do
    local select = '{"sql":"SELECT id FROM accounts LIMIT 1"}'
    local response = assert(c:http(name, "POST", "/v1/sql?timeout=60", select))
    assert(response.status == 200, response.body)
  end
  kit.settle(c)
end

---Measures a steady flow of calls. The times are µs for one call.
---@param operation string a key of OPERATIONS in program.mjs
---@param callers integer
---@param seconds number
---@return { rate: number, program_us: number, leader_us: number }
function Program:measure(operation, callers, seconds)
  local c = self.cluster
  local leader = c:leader()
  local began = kit.now()
  self:order("start", { operation = operation, callers = callers })
  cluster.sleep(math.ceil(math.max(began + WARMUP * seconds - kit.now(), 0) * 1000))
  local before, stop = self:order "report", kit.stopwatch(c)
  cluster.sleep(math.ceil(seconds * 1000))
  local after = self:order("lap", { since = before.calls, callers = callers })
  local used, calls = stop(), after.calls - before.calls
  self:order "stop"
  self:settle()
  return {
    rate = calls / (after.seconds - before.seconds),
    program_us = (after.us - before.us) / calls,
    leader_us = used[leader] / calls,
  }
end

---Returns the leader's processor time in µs for `count` calls, until it has written their changes.
---@param operation string
---@param callers integer
---@param count integer
---@return number
function Program:cost(operation, callers, count)
  local leader = self.cluster:leader()
  local stop = kit.stopwatch(self.cluster)
  self:order("run", { operation = operation, callers = callers, count = count })
  self:settle()
  return stop()[leader]
end

return M
