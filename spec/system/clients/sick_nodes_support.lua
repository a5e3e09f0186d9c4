-- Runs every method of every client library while the first node that they use is sick.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local secret = require "moonclave.secret"
local shim = require "support.faults.shim"
local support = require "system.clients.conformance_support"
local uv = require "luv"

local M = {}

M.CLIENTS = { "javascript", "python", "lua" }
M.METHODS = { "command", "query", "live", "feed", "wait", "worker" }

-- The event with which the driver of each method shows that it has been served.
local EVENTS = {
  command = "result",
  query = "result",
  live = "result",
  feed = "row",
  wait = "token",
  worker = "began",
}
local API = [[
assert(not os.getenv "BROKEN", "a module is missing")
local access = {}
for _, module in ipairs { "locks", "leases", "javascript", "python", "lua" } do
  access[module .. ".*"] = "write"
end
return { access = access }]]

local function now_s() return uv.hrtime() / 1e9 end

-- Gives a cluster its app and a secret. Returns a token with the role write, because an admin is
-- served even without api.lua.
local function prepare(c)
  local file = c.folder .. "/secret"
  c.app, c.flags = c.folder .. "/app", { "--secret-file=" .. file }
  assert(uv.fs_mkdir(c.app, tonumber("700", 8)))
  cluster.write_file(c.app .. "/fsm.lua", cluster.read_file "spec/system/clients/fsm.lua")
  cluster.write_file(c.app .. "/api.lua", API)
  cluster.write_file(file, secret.make())
  assert(uv.fs_chmod(file, tonumber("600", 8)))
  local token = assert(secret.token(file, "write", "service", 4102444800))
  c.headers = { authorization = "Bearer " .. token }
  return token
end

local function command(c, node, name, args)
  local options = { headers = { ["idempotency-key"] = tostring(uv.hrtime()) } }
  options.headers.authorization = c.headers.authorization
  cluster.eventually(name .. " succeeds", function()
    local response = c:http(node, "POST", "/v1/command/" .. name, json.encode(args), options)
    return response and response.status == 200, response and response.body
  end)
end

local function relaunch(c, node, complaint)
  c:launch(node)
  cluster.eventually(complaint, function() return c:log(node):find(complaint), c:log(node) end)
end

-- A restart would drive the clients away, so these faults begin before the clients do.
local RESTARTS = {}

function RESTARTS.broken(c, node)
  c:kill(node)
  function c.options.wrap(_, _, program, arguments)
    return "env", { "BROKEN=1", program, table.unpack(arguments) }
  end
  relaunch(c, node, "a module is missing")
end

-- The file `applying` is made to say that the newest entry has crashed the node twice.
function RESTARTS.halted(c, node)
  c:kill(node)
  command(c, c:leader(), "add", { name = "trigger" })
  local rows = c:http(c:leader(), "GET", "/v1/query/events?name=trigger").body
  local file <close> = assert(io.open(c.nodes[node].data .. "/applying", "r+b"))
  file:seek("set", 8)
  file:write(string.pack("<I8I8I8", 0, json.decode(rows)[1]._index, 2)):flush()
  relaunch(c, node, "crashed this node")
end

-- Starts the drivers of one client, and waits until each has been served.
local function start_drivers(c, sound, client, start, ttl)
  local args, wanted = { name = client }, "wanted by " .. client
  command(c, sound, "add", args)
  command(c, sound, client .. ".push", { body = { fail = 0 } })
  command(c, sound, "locks.acquire", { name = wanted, owner = "other", ttl_ms = 600000 })
  local drivers = {
    wait = start { verb = "lock", name = wanted, options = { ttl = 600 } },
    command = start { verb = "command", name = "add", args = { name = wanted }, twice = true },
    query = start { verb = "query", name = "count", args = args, twice = true },
    live = start { verb = "live", name = "count", args = args },
    feed = start { verb = "feed", name = "events", args = args },
    worker = start { verb = "worker", name = "job", options = { module = client } },
    lock = start { verb = "lock", name = client, options = { ttl = ttl } },
    lease = start { verb = "lease", name = client, options = { ttl = ttl } },
  }
  drivers.lease:await "confirmed"
  for method, event in pairs(EVENTS) do
    drivers[method == "wait" and "lock" or method]:await(event)
  end
  return drivers
end

-- Gives each driver something to do. Returns the seconds that each method has taken for it.
local function measure(c, sound, client, drivers)
  local began, stalls = now_s(), {}
  local bodies = {
    function()
      drivers.command:open_gate()
      drivers.query:open_gate()
      command(c, sound, "add", { name = client })
      command(c, sound, client .. ".push", { body = { fail = 0 } })
      command(c, sound, "locks.release", { name = "wanted by " .. client, owner = "other" })
    end,
  }
  for method, event in pairs(EVENTS) do
    bodies[#bodies + 1] = function()
      drivers[method]:await(event, method == "wait" and 1 or 2)
      stalls[method] = now_s() - began
    end
  end
  cluster.all(bodies)
  assert(drivers.command:await("result", 2) == 2, "a command was applied twice")
  return stalls
end

---Runs one case on a new cluster with default settings, and raises an error if a client fails.
---@param installed string the result of conformance_support.install
---@param case table has a `fault` ("frozen", "halted" or "broken") or a `disk` (the argument of
---shim.set), and may have the flags `leads` and `one_name`
---@param ttl number the seconds of each client's lock and lease, which the fault outlasts
---@return table stalls for each client and method, the seconds until it was served again
---@return boolean kept whether all clients have kept their locks and leases
function M.run(installed, case, ttl)
  local c <close> = cluster.new { app = false, wrap = case.disk and shim.wrap }
  local token = prepare(c)
  local url = support.common_url(c, "http")
  c:start()
  local sick = case.leads and c:leader() or c:others(c:leader())[1]
  local sound, ports, addresses = c:others(sick)[1], {}, {}
  for i, name in ipairs { sick, table.unpack(c:others(sick)) } do
    ports[i] = c.nodes[name].http_port
    addresses[i] = "http://127.0.0.1:" .. ports[i]
  end
  local front <close> = case.one_name and support.one_name(url, ports)
  if front then addresses = { url } end
  if RESTARTS[case.fault] then RESTARTS[case.fault](c, sick) end

  local started <close> = setmetatable({}, {
    __close = function(list)
      for _, driver in ipairs(list) do
        local _ <close> = driver
      end
    end,
  })
  local bodies, stalls, kept = {}, {}, true
  for i, client in ipairs(M.CLIENTS) do
    local drivers = start_drivers(c, sound, client, function(order)
      order.addresses, order.tokens = addresses, { token }
      table.insert(started, support.driver(client, installed, order))
      return started[#started]
    end, ttl)
    bodies[i] = function()
      local expiry = now_s() + ttl
      stalls[client] = measure(c, sound, client, drivers)
      cluster.sleep(math.max(math.ceil((expiry - now_s()) * 1000), 0))
      kept = kept and not drivers.lock:events "lost"[1]
      kept = kept and not drivers.lease:events "lost"[1]
      kept = kept and not drivers.lease:events "unconfirmed"[1]
    end
  end
  if case.fault == "frozen" then c:signal(sick, "sigstop") end
  if case.disk then shim.set(c, sick, case.disk) end
  cluster.all(bodies)
  return stalls, kept
end

return M
