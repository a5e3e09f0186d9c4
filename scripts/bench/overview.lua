-- `make bench WHAT=overview`: throughput, memory, restarts and failover, beside etcd and Redis
-- (README.md).
local cluster = require "support.cluster"
local faults = require "support.faults"
local kit = require "scripts.bench.kit"
local plot = require "scripts.bench.plot"
local queues = require "scripts.bench.queues"
local shell = require "support.shell"
local systems = require "scripts.bench.systems"
local uv = require "luv"

local options = kit.options {
  { "rounds", 5, "how often each figure is measured" },
  {
    "kills",
    30,
    "how many leaders of this build are killed; the others get one kill per round",
  },
  { "without", "", "leave these out: etcd,redis" },
  { "slow", false, "run all kills for the others too" },
  { "plot", kit.folder .. "/puts.svg", "where the plot is written" },
}
local KEYS, SIZE = kit.shrunk(10000), 256

-- ---- who is measured ----

local VARIANTS = {
  now = { title = "Moonclave", flags = options.flags },
  secret = { title = "with a secret", flags = options.flags, secret = true },
  blind = { title = "without comparing states", flags = options.flags .. ",--compare-states=0" },
  etcd = { title = "etcd, 3 nodes", version = "etcd --version" },
  redis = { title = "Redis, 1 node", version = "redis-server --version" },
  single = { title = "Moonclave, 1 node", flags = options.flags, nodes = 1 },
  lists = { title = "Redis, bare lists", version = "redis-server --version", system = "redis" },
}
for _, name in ipairs(kit.split(options.without)) do
  assert(name == "etcd" or name == "redis", name .. " cannot be left out: see --help")
  VARIANTS[name] = nil
end
VARIANTS.lists = VARIANTS.redis and VARIANTS.lists

-- Starts the named variants, and returns their clusters.
local function start(names, nodes, flag, app)
  local group, starts = kit.group(), {}
  local ok, problem = pcall(function()
    for _, name in ipairs(kit.split(names)) do
      local variant = VARIANTS[name]
      if variant then
        local other = systems[variant.system or name]
        local c = other and other()
          or systems.moonclave {
            nodes = variant.nodes or nodes,
            secret = variant.secret,
            app = app,
            flags = kit.split(variant.flags .. "," .. (flag or "")),
          }
        c.name, c.title, group[#group + 1] = name, variant.title, c
        starts[#group] = function()
          c:start()
          variant.uses = variant.version
            and "version " .. shell.output(variant.version):match "%d[%d.]+"
        end
      end
    end
    cluster.all(starts)
  end)
  if ok then return group end
  local _ <close> = group
  error(problem, 0)
end

-- ---- the tables ----

local targets = { { "", "measured", "min to max", "target", "reached" } }
local details = {
  { "", "system", "per second", "p50 ms", "p99 ms", "servers' µs each", "clients' µs each" },
}

-- Adds a row for this build. goal: { min = n } or { max = n }.
local function row(title, unit, goal, median, min, max)
  local function show(n) return kit.number(n) .. unit end
  local reached = goal and median >= (goal.min or median) and median <= (goal.max or median)
  targets[#targets + 1] = {
    title,
    show(median),
    min < max and kit.number(min) .. " to " .. kit.number(max) or "",
    goal and (goal.min and "≥ " or "≤ ") .. show(goal.min or goal.max) or "",
    goal and (reached and "yes" or "no") or "",
  }
end

local function ratio_row(title, goal, results, field, other)
  if not results[other] then return end
  row(title, "x", goal, kit.median(results.now, field, results[other]))
end

local function plain_row(title, unit, goal, results, field)
  for name, peer in pairs { etcd = "etcd", redis = "Redis" } do
    if results[name] then
      title = ("%s (%s: %s%s)"):format(
        title,
        peer,
        kit.number(kit.median(results[name], field)),
        unit
      )
    end
  end
  row(title, unit, goal, kit.median(results.now, field))
end

-- Measures each cluster in each round, and adds the medians to the details.
local function compare(title, group, work)
  local results = kit.alternate(group, function(c)
    work.keys = c.keys
    return kit.measure(c, work)
  end)
  kit.add_details(details, title, group, results)
  return results
end

local function fill(group, keys, size)
  for _, c in ipairs(group) do
    c.keys = keys
    kit.fill(c, keys, size)
  end
end

-- ---- throughput ----

local function puts()
  local group <close> = start "now,etcd,redis"
  fill(group, KEYS, SIZE)
  local list = {}
  for _, clients in ipairs { 1, 4, 16, 64, 256 } do
    local title = ("puts, %d client%s"):format(clients, clients > 1 and "s" or "")
    local results = compare(
      title,
      group,
      { clients = clients, size = SIZE, seconds = clients < 64 and options.seconds / 3 }
    )
    for i, c in ipairs(group) do
      list[i] = list[i] or { title = c.name == "now" and "Moonclave, 3 nodes" or c.title }
      table.insert(list[i], {
        label = tostring(clients),
        rate = kit.median(results[c.name], "rate"),
        ms = kit.median(results[c.name], "p50_ms"),
      })
    end
  end
  shell.must('mkdir -p "$(dirname %s)"', shell.quote(options.plot))
  cluster.write_file(
    options.plot,
    plot(
      list,
      "Durable puts of 256 bytes from 1, 4, 16, 64 and 256 clients",
      "All nodes and clients on one machine: " .. kit.machine()
    )
  )
  kit.say("the plot is in %s", options.plot)
end

local function safeguards()
  local group <close> = start "now,secret,blind"
  fill(group, KEYS, SIZE)
  for _, clients in ipairs { 64, 256 } do
    local title = ("puts, %d clients"):format(clients)
    local results = compare(title, group, { clients = clients, size = SIZE })
    ratio_row(
      title .. ", comparing states against not",
      { min = 0.98 },
      results,
      "rate",
      "blind"
    )
    ratio_row(
      title .. ", with a secret against without",
      nil,
      { now = results.secret, plain = results.now },
      "rate",
      "plain"
    )
  end
end

-- Redis asks no other node and no disk for a get. So it shows what the sockets of this machine
-- allow.
local function gets()
  local group <close> = start "now,etcd,redis"
  fill(group, KEYS, SIZE)
  for _, clients in ipairs { 64, 256 } do
    local title = ("linearizable gets, %d clients"):format(clients)
    local results = compare(title, group, { clients = clients, size = SIZE, gets = true })
    ratio_row(title .. ", against etcd", nil, results, "rate", "etcd")
    ratio_row(title .. ", against one Redis", nil, results, "rate", "redis")
  end
end

local function keys()
  local few <close> = start "now"
  local many <close> = start "now"
  fill(few, kit.shrunk(1000), 32)
  fill(many, kit.shrunk(1000000), 32)
  local all = { few[1], many[1] }
  few[1].name = "few now"
  for _, c in ipairs(all) do
    c.title = ("%s, %s keys"):format(c.title, kit.number(c.keys))
  end
  local results = compare(
    "puts, 64 clients, 16 deep, 32 bytes",
    all,
    { clients = 64, pipeline = 16, size = 32 }
  )
  row(
    ("pipelined puts at %s keys against %s"):format(
      kit.number(many[1].keys),
      kit.number(few[1].keys)
    ),
    "x",
    { min = 0.9 },
    kit.median(results.now, "rate", results["few now"])
  )
end

local function queue()
  local group <close> = start("now,single,redis,lists", nil, nil, uv.cwd() .. "/examples/queue")
  for _, c in ipairs(group) do
    c.keys = 1 << 31 -- so that the bodies differ
    queues[c.protocol and c.name or "moonclave"](c)
  end
  for _, clients in ipairs { 64, 256 } do
    local title = ("jobs, %d clients"):format(clients)
    local results = compare(title, group, { clients = clients, size = SIZE })
    for _, c in ipairs(group) do
      c:verify()
    end
    ratio_row(
      title .. ", against one Redis with the same work",
      { min = 0.8 },
      results,
      "rate",
      "redis"
    )
    ratio_row(
      "… with one node",
      nil,
      { now = results.single, redis = results.redis },
      "rate",
      "redis"
    )
    ratio_row(title .. ", against bare LPUSH, LMOVE and LREM", nil, results, "rate", "lists")
    ratio_row(
      "… with one node",
      nil,
      { now = results.single, lists = results.lists },
      "rate",
      "lists"
    )
  end
end

-- ---- handlers ----

local function handlers()
  local group <close> = start "now"
  fill(group, KEYS, SIZE)
  for _, c in ipairs(group) do
    systems.use_handlers(c)
  end
  for _, clients in ipairs { 1, 64, 256 } do
    for _, verb in ipairs { "PUT", "GET" } do
      local title = ("%s through a handler, %d client%s"):format(
        verb,
        clients,
        clients > 1 and "s" or ""
      )
      compare(title, group, { clients = clients, size = SIZE, gets = verb == "GET" })
    end
  end
end

-- Odd clients write through a handler, even clients directly. Each fault is watched for as long as
-- a stall lasts.
local function bad_handlers()
  local stall_ms = math.max(kit.shrunk(5000), 1000)
  local flags = { "--api-stall-ms=" .. stall_ms, table.unpack(kit.split(options.flags)) }
  for _, fault in ipairs { { name = "none" }, table.unpack(faults) } do
    local c <close> = faults.cluster { flags = { table.unpack(flags) } }
    local leader = c:start():leader()
    local term, gap, last, took = c:status(leader):match '"term":%d+', 0, kit.now(), nil
    cluster.with_clients(8, function(i, going)
      local client = c:client(leader)
      while going() do
        local answer = assert(
          client:request("POST", i % 2 == 1 and "/add/a" or "/v1/command/add", '{"key":"a"}')
        )
        assert(
          answer.status == 200 or fault.code and i % 2 == 1 and answer.status == 500,
          answer.body
        )
        if answer.status == 200 then
          gap, last = math.max(gap, kit.now() - last), kit.now()
        end
      end
      client:close()
    end, function()
      cluster.sleep(200)
      local began = kit.now()
      assert(c:http(leader, "GET", "/" .. fault.name).status == (fault.code and 500 or 404))
      took = kit.now() - began
      cluster.sleep(math.max(0, math.floor(kit.shrunk(5500) - took * 1000)))
    end)
    assert(term == c:status(leader):match '"term":%d+', "there was an election")
    local title, results =
      "a handler's fault, " .. fault.name, { now = { { gap = gap * 1000, took = took } } }
    plain_row(title .. ": longest gap between commits", " ms", nil, results, "gap")
    if fault.code then
      plain_row(title .. ": until its answer", " s", { max = 5 }, results, "took")
    end
  end
end

-- ---- memory ----

-- Buffers and the log's cache do not grow with the items. So the cache is small, and puts to one
-- key fill both first.
local function memory()
  local group <close> = start("now,redis", 1, "--log-cache-bytes-max=4MiB")
  local results, items = {}, kit.shrunk(1000000)
  for _, c in ipairs(group) do
    kit.measure(c, { clients = 24, pipeline = 64, keys = 1, size = 16 })
    local before = kit.resident(c)
    kit.fill(c, items, 16)
    results[c.name] = { { bytes = (kit.resident(c) - before) / items - #kit.KEY - 16 } }
  end
  plain_row("memory per item beyond its 28 bytes", " B", { max = 96 }, results, "bytes")
end

-- ---- restarts ----

local function restart(c)
  local result, stops, began = {}, {}, kit.now()
  for i, name in ipairs(c.names) do
    stops[i] = function()
      c:stop(name)
      result.last = kit.now() - began
      result.first = result.first or result.last
    end
  end
  cluster.all(stops)
  began = kit.now()
  c:launch()
  for _, name in ipairs(c.names) do
    result.start = kit.time_until(
      name .. " is ready",
      began,
      function() return c:ready(name) end
    )
  end
  kit.settle(c)
  return result
end

-- Returns the seconds until a new node is ready and has the state. Then removes that node.
local function join(c)
  local function applied(name)
    return tonumber((c:status(name) or ""):match '"applied":(%d+)' or 0)
  end
  c.joined = (c.joined or 3) + 1
  local name, wanted, began = "n" .. c.joined, applied(c:leader()), kit.now()
  c:join(name, table.unpack(c.names))
  local took = kit.time_until(
    name .. " joins",
    began,
    function() return c:ready(name) and applied(name) >= wanted end
  )
  c:kill(name)
  cluster.remove(c.nodes[table.remove(c.names)].data)
  cluster.eventually(name .. " is removed", function()
    local answer = c:http(c:leader(), "DELETE", "/v1/members/" .. name)
    return answer and answer.status == 200, answer and answer.body
  end)
  return took
end

-- Clients write before each stop: otherwise the snapshot of the round before would leave nothing to
-- do.
local function restarts(items, goals)
  local group <close> = start "now"
  fill(group, kit.shrunk(items), 16)
  local results = kit.alternate(group, function(c)
    kit.measure(c, { clients = 64, pipeline = 16, keys = c.keys, size = 16 })
    local result = restart(c)
    result.join = goals.join and join(c)
    return result
  end)
  local title = kit.number(group[1].keys) .. " items: "
  plain_row(title .. "start until three nodes are ready", " s", goals.start, results, "start")
  plain_row(
    title .. "SIGTERM to all until a node has ended",
    " s",
    goals.stop,
    results,
    "first"
  )
  plain_row(title .. "SIGTERM to all until all have ended", " s", nil, results, "last")
  if goals.join then
    plain_row(title .. "a fourth node joins", " s", goals.join, results, "join")
  end
end

local function small()
  local group <close> = start "now"
  fill(group, 100, 16)
  plain_row(
    "100 items: start until three nodes are ready",
    " s",
    { max = 0.3 },
    kit.alternate(group, restart),
    "start"
  )
end

-- ---- failover ----

-- After the kill, new writes go to the other nodes in turn. No write waits for the one before, so
-- the result does not depend on a client's timeout.
local function kill_leader(c)
  cluster.sleep(math.random(200, 300)) -- any moment between two heartbeats
  local leader, connections, took = c:leader(), {}, nil
  local others, began = c:others(leader), kit.now()
  c:kill(leader)
  kit.time_until("a write is acknowledged", began, function()
    if took then return true end
    local connection = c:client(others[#connections % 2 + 1])
    connections[#connections + 1] = connection
    cluster.spawn(function()
      local answer = connection:request(table.unpack(c.write))
      if answer and answer.status == 200 then took = took or kit.now() - began end
    end)
  end)
  for _, connection in ipairs(connections) do
    connection:close()
  end
  c:start(leader)
  return { seconds = took }
end

local function failover()
  local group <close> = start "now,etcd"
  local results = {}
  for kill = 1, options.kills do
    for _, c in ipairs(group) do
      results[c.name] = results[c.name] or {}
      if c.name == "now" or options.slow or kill <= options.rounds then
        results[c.name][kill] = kill_leader(c)
      end
    end
  end
  plain_row(
    "kill -9 of the leader until a write is acknowledged",
    " s",
    { max = 0.1 },
    results,
    "seconds"
  )
end

kit.main({
  { "puts", puts },
  { "safeguards", safeguards },
  { "gets", gets },
  { "keys", keys },
  { "memory", memory },
  { "small", small },
  { "restart", function() restarts(900000, { start = { max = 1 } }) end },
  {
    "large",
    function()
      restarts(5000000, { start = { max = 4 }, join = { max = 8 }, stop = { max = 1 } })
    end,
  },
  { "failover", failover },
  { "handlers", handlers },
  { "faults", bad_handlers },
  { "queue", queue },
}, function()
  print(
    ("%s. Medians of %d rounds of %g s. Clients are %s.\n"):format(
      kit.machine(),
      options.rounds,
      options.seconds,
      options.leader and "connected to the leader" or "spread over the nodes"
    )
  )
  for _, name in ipairs(kit.split "etcd,redis") do
    local variant = VARIANTS[name]
    if variant and variant.uses then print(("- %s: %s"):format(variant.title, variant.uses)) end
  end
  kit.markdown(targets)
  kit.markdown(details)
end)
