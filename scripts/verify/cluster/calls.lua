-- Programs send commands and linearizable queries through the shipped client libraries, with their
-- default settings, while nodes are killed, frozen and cut off. A proxy (calls/proxy.mjs) loses and
-- cuts responses, repeats requests, and ends sessions. After an unknown outcome, a program sends
-- the command again with the error's key. The checks (calls/audit.lua):
--
--   - No command is applied twice. A command with a result is applied, and has the right result.
--   - A command with an error is not applied. The exception is counted: the proxy has sent two
--     copies, and has returned the response of the one that a node did not accept.
--   - An outcome stays unknown only if the proxy has ended the command's session.
--   - The history is linearizable.
--   - Every kind of fault has hit, and most commands were gathered and used sessions.
local audit = require "scripts.verify.cluster.calls.audit"
local cluster = require "support.cluster"
local harness = require "scripts.verify.cluster.harness"
local json = require "moonclave_client.json"
local networks = require "support.faults.network"
local shell = require "support.shell"

local options = harness.options {
  commands = 1000000, -- the least number of gathered commands
  -- At most ten processes, each with its language and its number of calls in flight.
  clients = "js:2000,js:500,js:1,py:500,py:1,lua:500,lua:1",
  faults = "kill,freeze,partition", -- these hit the leader, and in every second round a follower
  rounds = 10, -- of those faults
  every = 50, -- the proxy interferes with one in so many requests
  delay_ms = 0, -- the proxy delays each request, which lowers the load
  late_ms = 10000, -- the longest time before the proxy repeats a request
  election_ms = 1000,
  old = "", -- the path of an earlier release's program, for the node n3
  -- Mistakes that must make the run fail. With `repeat`, the proxy's copies get new keys. With
  -- `resend`, libraries take a new key after any session_expired. With `stale`, some reads are old.
  plant = "",
}

local FOLDER = "scripts/verify/cluster/calls/"
local CLIENTS = {
  js = { "node", FOLDER .. "caller.mjs" },
  py = { "python3", FOLDER .. "caller.py" },
  lua = { "lua5.4", FOLDER .. "caller.lua" },
}
local SETTINGS = {
  app = shell.here .. "/" .. FOLDER .. "fsm.lua",
  role = "write",
  patient = true,
  patience_s = 120,
  flags = { "--election-timeout-ms=" .. options.election_ms },
}

local t, network
local ports, processes = {}, {} -- of the proxy, and the clients followed by the proxy

-- ---- the proxy and the clients ----

---@param path string
---@return table?
local function ask_proxy(path)
  local connection = cluster.client(ports[1])
  local response = connection:request("GET", path)
  connection:close()
  return response and json.decode(response.body)
end

---@return table process
local function start_proxy()
  local settings = { ports = ports, nodes = {} }
  for i, name in ipairs(t.members) do
    ports[i], settings.nodes[i] =
      cluster.free_port(t.cluster.claims), t.cluster.nodes[name].http_port
  end
  for _, name in ipairs { "every", "delay_ms", "late_ms", "old", "plant" } do
    settings[name] = options[name]
  end
  local arguments = { FOLDER .. "proxy.mjs", (json.encode(settings, "")) }
  return cluster.process("node", arguments, { log = t.cluster.folder .. "/proxy.log" })
end

---Starts a client, which begins with another node than the previous client.
---@param number integer from 0 to 9, the last digit of its calls' ids
---@param language string
---@param in_flight string
---@return table process
local function start_client(number, language, in_flight)
  local token = t.cluster.headers.authorization:match "%S+$"
  local program, file = table.unpack(CLIENTS[language])
  local words = { "MOONCLAVE_TOKEN=" .. token, "PYTHONPATH=src/clients/python", program, file }
  table.move({ number, in_flight, t.cluster.folder .. "/stop" }, 1, 3, #words + 1, words)
  for i = 1, #ports do
    table.insert(words, "http://127.0.0.1:" .. ports[(number + i - 1) % #ports + 1])
  end
  return cluster.process(
    "env",
    words,
    { log = ("%s/history-%d"):format(t.cluster.folder, number) }
  )
end

---Returns the proxy's counts. Raises an error if the proxy or a client has ended.
---@return table
local function read_counts()
  for _, process in ipairs(processes) do
    if process.exited then error(cluster.read_file(process.log):sub(-2000)) end
  end
  return assert(ask_proxy "/counts")
end

---Waits until so many commands were gathered, for as long as their number grows.
---@param count number
local function await_gathered(count)
  local gathered = read_counts().gathered
  while gathered < count do
    t:sleep(0.05)
    gathered = t:await("more commands are gathered", function()
      local now = read_counts().gathered
      return now > gathered and now
    end)
  end
end

-- ---- faults of the nodes ----

-- Each of these begins a fault, and returns a function that ends it.
---@type table<string, fun(name: string): function>
local FAULTS = {
  kill = function(name)
    t:kill(name)
    return function() t:revive(name) end
  end,
  freeze = function(name)
    t.cluster:signal(name, "sigstop")
    t.cluster.nodes[name].stopped = true
    return function()
      t.cluster:signal(name, "sigcont")
      t.cluster.nodes[name].stopped = nil
    end
  end,
  partition = function(name)
    network:cut(name, name)
    return function() assert(network:heal() > 0, "the partition has had no effect") end
  end,
}

---Keeps up a fault until the other nodes have a leader, and have applied further commands.
---@param fault string
---@param role "leader"|"follower"
local function strike(fault, role)
  local name = t.cluster:leader()
  if role == "follower" then name = t.cluster:others(name)[math.random(2)] end
  t:say("%s: the %s %s", fault, role, name)
  local finish = FAULTS[fault](name)

  local leader = t.cluster:leader(name)
  local function count() return tonumber(t:call("query/read", { id = 0 }, leader):sub(3)) end
  local before = count()
  t:await("commands are applied without " .. name, function() return count() > before + 500 end)
  finish()
  t:count(("faults: %s of a %s"):format(fault, role))
end

local function cause_faults()
  local plan = {}
  for round = 1, options.rounds do
    for fault in options.faults:gmatch "%a+" do
      table.insert(plan, { fault, round % 2 == 1 and "leader" or "follower" })
    end
  end
  for i = 1, #plan + 1 do
    await_gathered(options.commands * i / (#plan + 1))
    if plan[i] then strike(table.unpack(plan[i])) end
  end
end

-- ---- the run ----

---Returns the proxy's counts if the run has covered everything, or else what is missing.
---@return table? counts
---@return string? missing
local function coverage()
  local counts, has_lone_clients = read_counts(), (options.clients .. ","):find ":1,"
  for fault, hits in pairs(counts.hits) do
    if hits == 0 and (has_lone_clients or fault:find "^gathered") then return nil, fault end
  end
  -- A library that has met an earlier release does not gather for a minute.
  local least = options.old == "" and counts.all / 2 or 1
  if counts.gathered < least then return nil, "too few commands were gathered" end
  if options.old == "" and counts.in_sessions < least then
    return nil, "too few commands used sessions"
  end
  return counts
end

local function await_coverage()
  local counts = t:await("the run has covered everything", coverage)
  t:count("commands gathered", counts.gathered)
  t:count("commands in sessions", counts.in_sessions)
  for fault, hits in pairs(counts.hits) do
    if hits > 0 then t:count("proxy, " .. fault, hits) end
  end
end

harness.run(SETTINGS, function(testbed)
  local relays <close> = networks.new(testbed.cluster)
  local _ <close> = setmetatable({}, {
    __close = function()
      for _, process in ipairs(processes) do
        cluster.signal(process, "sigkill")
      end
    end,
  })
  t, network = testbed, relays
  if options.old ~= "" then t.programs.n3 = options.old end
  t.cluster:start()

  local proxy, clients, histories = start_proxy(), {}, {}
  processes[1] = proxy
  t:await("the proxy listens", function() return ask_proxy "/counts" end)
  for language, in_flight in options.clients:gmatch "(%a+):(%d+)" do
    local client = start_client(#clients, language, in_flight)
    clients[#clients + 1], processes[#processes + 1] = client, client
    histories[#clients] = client.log
  end
  cause_faults()
  t:try(await_coverage)

  cluster.write_file(t.cluster.folder .. "/stop", "")
  for _, client in ipairs(clients) do
    assert(cluster.wait(client) == 0, "a client has failed: see " .. client.log)
  end
  local notes = assert(ask_proxy "/notes")
  cluster.signal(proxy, "sigkill")
  t:check_agreement()
  harness.read_logs(t)
  t:say "checking the histories"
  audit(t, histories, notes)
end)
