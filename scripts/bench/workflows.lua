-- `make bench WHAT=workflows`: orders while leaders are killed, and three steps beside Restate.
--
-- The sections are:
--   orders   `examples/orders` with its `api.lua` and the three programs of `examples/workers`. The
--            leader is killed in the middle of each of 30 shares of the orders, and is restarted
--   restate  workflows of three steps: how many a second, their latency at 20 a second, and the
--            memory of an idle node
--
-- Of 20 orders, one is sold out, one is rejected by the payment service, one is approved, and one
-- is not approved and refunded. For another one, the service charges and then answers with 503. The
-- section fails unless each order ends as it should, each charge and refund has one key, and stock
-- and money add up (`spec/support/workloads/shop.lua`). Its time includes the leases of the last
-- killed leader.
--
-- The comparison with Restate:
--
-- - Both have three nodes, sync their logs, and survive the loss of one node. Restate has
--   `default-replication = 2` and no telemetry. All else is the default on both. Restate calls its
--   makers, so the whole script runs in a network namespace of its own.
-- - Each of 256 clients starts a workflow, waits for its result, and starts the next. The clients
--   are spread over the nodes.
-- - A step adds one to a number, outside the state machine, and its result is durable before the
--   next step begins. On Restate that is `ctx.run` in one process of Node.js. On Moonclave it is
--   `flow:call`, done by `api.lua` or by one process of Node.js. The row of `flow:command` is for
--   scale: its three steps are one transaction, and cannot do outside work.
-- - Restate takes processor time when it is idle. So each round starts each system anew, and only
--   one runs at a time.
-- - Memory and processor time are those of the nodes with their child processes, without Node.js.
--   Idle memory is measured after 96 workflows.
-- - Few cores favour Moonclave. Restate spreads its 24 partitions over all cores and nodes. Each
--   node of Moonclave runs all workflows on one core.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local restate_cluster = require "scripts.bench.workflows.restate"
local shop = require "support.workloads.shop"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "kills", 30, "how often the leader is killed in `orders`" },
  { "rounds", 3, "how often each system is started and measured in `restate`" },
  { "clients", 256, "how many workflows are under way at once in `orders` and `restate`" },
}
local APP, PACKAGES = "scripts/bench/workflows", "build/workflows/node_modules"
local notes, details = { { "", "measured" } }, {}

local function note(title, figure) table.insert(notes, { title, figure }) end

local function moonclave(app)
  return systems.moonclave { app = app, flags = kit.split(options.flags) }
end

local function in_parallel(count, body)
  local bodies = {}
  for i = 1, count do
    bodies[i] = function() body(i) end
  end
  cluster.all(bodies)
end

-- The share of one core that each node takes, in percent.
local function idle_percent(c, seconds)
  local before, began = kit.processor_seconds(c), kit.now()
  cluster.sleep(math.ceil(seconds * 1000))
  return (kit.processor_seconds(c) - before) / (kit.now() - began) / #c.names * 100
end

-- ---- orders ----

local function orders()
  local count, placed, began = kit.shrunk(100000), 0, kit.now()
  local c <close> = moonclave "examples/orders"
  local s <close> = shop.open(c)
  c:start()
  s:stock(count)
  for i, name in ipairs { "Lua", "Python", "Node" } do
    s:hire(name, c.names[i])
  end

  local function place_until(last)
    in_parallel(options.clients, function()
      while placed < last do
        placed = placed + 1
        s:order(placed)
      end
    end)
  end
  for kill = 1, options.kills do
    local leader, middle = c:leader(), count * (2 * kill - 1) // (2 * options.kills)
    cluster.all {
      function() place_until(count * kill // options.kills) end,
      function()
        kit.time_until(
          "half of the share is placed",
          kit.now(),
          function() return placed >= middle end
        )
        c:kill(leader)
        c:leader()
        c:start(leader)
      end,
    }
    s:check_workers()
    kit.say("%d kills, %d orders, %.0f s", kill, placed, kit.now() - began)
  end
  kit.time_until("all orders have ended", kit.now(), function() return s:is_quiet() end)
  local seconds, sold, cents = kit.now() - began, s:audit(count)
  note("orders: ended as they should, each charge and refund with one key", count)
  note("orders: leaders killed", options.kills)
  note("orders: items sold, which is what the stock lacks", sold)
  note("orders: cents, in the app and at the payment service", cents)
  for _, name in ipairs { "api.lua", "Lua", "Python", "Node" } do
    note("orders: requests from the worker in " .. name, s.requests[name] or 0)
  end
  note("orders: requests that repeated a key", s.repeated)
  note("orders: seconds", seconds)
end

-- ---- beside Restate ----

local JSON = { headers = { ["content-type"] = "application/json" }, limit_ms = 20000 }

local function post(connection, path, body)
  local answer, why = connection:request("POST", path, body, JSON)
  if not answer or answer.status ~= 200 then
    error(("%s: %s"):format(path, why or answer.body))
  end
  return answer.body
end

-- A way to run a workflow is a function of a connection and an id. It returns when the client has
-- the result, which must be 3.
local function on_restate(connection, id)
  assert(post(connection, "/steps/" .. id .. "/run", "0") == "3")
end

local function on_moonclave(name)
  return function(connection, id)
    local tag = ""
    local body = post(
      connection,
      "/v1/command/flows.start",
      ('{"id":"%s","name":"%s","input":0}'):format(id, name)
    )
    while not body:find('"ended":', 1, true) do
      body = post(
        connection,
        "/v1/query/flows.result?wait=30s&after=" .. tag,
        ('{"id":"%s"}'):format(id)
      )
      tag = body:match '"tag":"([^"]*)"'
    end
    assert(body:find '"result":3,"started"', body)
  end
end

local serial = 0

-- Each client runs one workflow after another. The time counts until the last has ended.
local function drive(c, run, clients, seconds)
  local count, began, server = 0, kit.now(), kit.processor_seconds(c)
  in_parallel(clients, function(i)
    local connection = c:client(c.names[i % #c.names + 1])
    local _ <close> = setmetatable({}, { __close = function() connection:close() end })
    repeat
      serial = serial + 1
      run(connection, "w" .. serial)
      count = count + 1
    until kit.now() - began >= seconds
  end)
  return {
    rate = count / (kit.now() - began),
    server_us = (kit.processor_seconds(c) - server) * 1e6 / count,
  }
end

-- At low load, a client runs a workflow every 50 ms, at each node in turn.
local function latencies(c, run, seconds)
  local times, connections = {}, {}
  for i, name in ipairs(c.names) do
    connections[i] = c:client(name)
  end
  for i = 1, math.ceil(seconds * 20) do
    local sent = kit.now()
    serial = serial + 1
    run(connections[i % #connections + 1], "w" .. serial)
    times[i] = (kit.now() - sent) * 1000
    cluster.sleep(math.ceil(math.max(50 - times[i], 0)))
  end
  for _, connection in ipairs(connections) do
    connection:close()
  end
  table.sort(times)
  return times[(#times + 1) // 2], times[math.ceil(#times * 0.9)]
end

local function measure(c, run, warmup_s)
  drive(c, run, options.clients, warmup_s)
  local figures = drive(c, run, options.clients, 4 * options.seconds)
  figures.p50_ms, figures.p90_ms = latencies(c, run, 2 * options.seconds)
  return figures
end

-- Resident bytes of the largest node, with its child processes.
local function resident(c)
  local max = 0
  for _, name in ipairs(c.names) do
    local pid, sum = c.nodes[name].process.pid, 0
    for one in
      (pid .. " " .. cluster.read_file(("/proc/%d/task/%d/children"):format(pid, pid))):gmatch "%d+"
    do
      sum = sum + cluster.read_file("/proc/" .. one .. "/status"):match "VmRSS:%s*(%d+)" * 1024
    end
    max = math.max(max, sum)
  end
  return max
end

local function idle(c)
  cluster.sleep(math.ceil(options.seconds * 1000))
  return { percent = idle_percent(c, options.seconds), mib = resident(c) / 2 ^ 20 }
end

local function steps_in_node(c, system, port)
  local process = cluster.process("env", {
    "NODE_PATH=" .. PACKAGES,
    "RESTATE_LOGGING=WARN",
    "node",
    APP .. "/steps.js",
    system,
    tostring(port),
  }, { log = c.folder .. "/steps.log" })
  return setmetatable({}, {
    __close = function()
      if process.exited then
        kit.problem("steps.js has ended: %s", cluster.read_file(process.log))
      end
      cluster.signal(process, "sigkill")
      cluster.wait(process)
    end,
  })
end

local function round_of_restate()
  local c <close> = restate_cluster(PACKAGES)
  local port = cluster.free_port(c.claims)
  local _ <close> = steps_in_node(c, "restate", port)
  c:start():register(port)
  cluster.eventually(
    "each node runs workflows on all partitions",
    function() return pcall(drive, c, on_restate, 96, 0) end,
    120000
  )
  -- Node.js compiles while it warms up
  return { idle = idle(c), run = measure(c, on_restate, 4 * options.seconds) }
end

local function round_of_moonclave()
  local c <close> = moonclave(APP)
  drive(c:start(), on_moonclave "in_lua", 96, 0)
  local figures = { idle = idle(c) }
  for _, name in ipairs { "in_lua", "commands" } do
    figures[name] = measure(c, on_moonclave(name), options.seconds)
  end
  local _ <close> = steps_in_node(c, "moonclave", c.nodes.n1.http_port)
  figures.in_node = measure(c, on_moonclave "in_node", options.seconds)
  return figures
end

-- Only one system runs at a time, because Restate takes processor time when it is idle.
local function restate()
  local rounds = kit.alternate({
    { name = "theirs", round = round_of_restate },
    { name = "ours", round = round_of_moonclave },
  }, function(system) return system.round() end)
  local function part(system, name)
    local list = {}
    for i, figures in ipairs(rounds[system]) do
      list[i] = figures[name]
    end
    return list
  end
  local theirs = part("theirs", "run")
  details = {
    {
      "three steps",
      "a second",
      "times Restate",
      "min",
      "max",
      "nodes' µs each",
      "low load: p50 ms",
      "p90 ms",
    },
  }
  for i, row in ipairs {
    { "Restate: ctx.run in Node.js", theirs },
    { "Moonclave: flow:call, in api.lua", part("ours", "in_lua") },
    { "Moonclave: flow:call, in Node.js", part("ours", "in_node") },
    { "Moonclave: flow:command", part("ours", "commands") },
  } do
    local function median(field) return (kit.median(row[2], field)) end
    local ratio, min, max = kit.median(row[2], "rate", theirs)
    details[i + 1] = {
      row[1],
      median "rate",
      ratio,
      min,
      max,
      median "server_us",
      median "p50_ms",
      median "p90_ms",
    }
  end
  note("three calls in api.lua: workflows a second, times Restate's", details[3][3])
  note(
    "idle: memory of a node, as a share of Restate's",
    kit.median(part("ours", "idle"), "mib", part("theirs", "idle"))
  )
  for _, row in ipairs { { "Moonclave", "ours" }, { "Restate", "theirs" } } do
    note("idle: MiB of a node of " .. row[1], kit.median(part(row[2], "idle"), "mib"))
    note(
      "idle: % of a core for a node of " .. row[1],
      kit.median(part(row[2], "idle"), "percent")
    )
  end
end

-- Restate calls its makers, so it must have no network.
if options.only == "" or options.only:find "restate" then kit.isolate() end
kit.main({
  { "orders", orders },
  { "restate", restate },
}, function()
  print(kit.machine() .. ".")
  kit.markdown(notes)
  if details[1] then kit.markdown(details) end
end)
