-- `make bench`: what programs get through the shipped clients, and what a request costs over the
-- private protocol, beside Redis, Tarantool, etcd, dqlite and Postgres. README.md describes the
-- conditions.
local accounts = require "scripts.bench.support.accounts"
local baseline = require "scripts.bench.support.baseline"
local callgrind = require "support.measure.callgrind"
local calls = require "scripts.bench.support.calls"
local cluster = require "support.cluster"
local comparison = require "scripts.bench.support.comparison"
local connect = require "scripts.bench.support.batches"
local datasets = require "scripts.bench.support.datasets"
local dqlite = require "scripts.bench.support.dqlite"
local engine = require "scripts.bench.support.engine"
local kit = require "scripts.bench.support.kit"
local libraries = require "scripts.bench.support.libraries"
local pgbench = require "scripts.bench.support.pgbench"
local renewals = require "scripts.bench.support.renewals"
local shell = require "support.shell"
local summary = require "scripts.bench.support.summary"
local sustained = require "scripts.bench.support.sustained"
local systems = require "scripts.bench.support.systems"
local workloads = require "scripts.bench.support.workloads"

local RELEASE = "1.2.0"
local options = kit.options {
  { "rounds", 5, "how often each time and each rate is measured" },
  { "scale", 10, "the scale of the section pgbench" },
  { "branches", 100, "the scale of the section accounts" },
  { "rows", 500000, "the rows of the section import" },
  { "minutes", 10, "the length of the section sustained, which runs only if --only names it" },
  { "without", "", "leave these out: release,redis,tarantool,etcd,dqlite,postgres" },
  baseline.option(RELEASE),
}
options.leader = true -- Redis, Tarantool and Postgres accept writes nowhere else

local BATCH, CLIENTS = 32, 64
local PRIVATE =
  "Moonclave is called over its private protocol, and not through a client library."
local MEMORY_KEYS = kit.shrunk(200000)
local VALKEY = systems.current "valkey-server"
local TITLES = {
  moonclave = "Moonclave",
  release = "the other",
  redis = VALKEY and "Valkey" or "Redis",
  tarantool = "Tarantool",
  etcd = "etcd",
  dqlite = "dqlite",
  postgres = "Postgres",
}
local absent, tables, measured = {}, {}, {}
for _, name in ipairs(kit.split(options.without)) do
  assert(TITLES[name] and name ~= "moonclave", name .. " cannot be left out: see --help")
  absent[name] = true
end

-- Returns the rows of a new table of the report.
local function new_table(caption, head)
  tables[#tables + 1] = { head, caption = caption }
  return tables[#tables]
end

local function yes_or_no(value) return value and "yes" or "no" end

-- Returns those of the named systems that take part. Debian's Tarantool has no TLS.
local function present(names, tls)
  local list = {}
  for _, name in ipairs(kit.split(names)) do
    if not absent[name] and not (tls and name == "tarantool") then list[#list + 1] = name end
  end
  return list
end

local function new(name, tls, app)
  local c = name == "moonclave"
      and systems.moonclave { app = app, secret = tls, flags = kit.split(options.flags) }
    or systems[name] { tls = tls, replica = true, program = name == "redis" and VALKEY }
  c.name, c.title = name, TITLES[name]
  return c
end

-- ---- through the shipped clients ----

-- Returns the named systems that take part, as a list of bench.Subject.
local function subjects_of(names)
  local subjects = {}
  for i, name in ipairs(present(names)) do
    subjects[i] = { name = name, system = name, title = TITLES[name] }
    if name == "moonclave" then subjects[i].flags = kit.split(options.flags) end
    if name == "release" then
      baseline.choose(options)
      subjects[i].system, subjects[i].program = "moonclave", options.against
      subjects[i].title = systems.version(options.against) or TITLES.release
    end
  end
  return subjects
end

-- The first table is the README's, so its rounds are longer than those of its variants.
local function calls_section(name)
  local seconds = name == "calls" and options.seconds or options.seconds / 2
  local function body()
    local subjects = subjects_of "moonclave,release,postgres,redis,etcd"
    measured[name] = calls.measure(calls.VARIANTS[name], subjects, seconds, new_table)
  end
  return { name, body }
end

local function engine_costs()
  local report, own = comparison("The leader's costs.", new_table), subjects_of("moonclave")[1]
  local both = subjects_of "moonclave,release"
  engine.rows(report, own, options.seconds)
  engine.ledger(report, subjects_of "moonclave,release,postgres", options.seconds)
  engine.selects(report, both)
end

local function gathered_instructions()
  local report = comparison("The leader's instructions, counted by callgrind.", new_table)
  engine.instructions(report, subjects_of("moonclave")[1])
end

local function library_costs()
  local caption = "The client libraries. The 10,000 commands go through `gather`, "
    .. "and the release sends them one by one."
  local subjects = subjects_of "moonclave,release"
  libraries.compare(comparison(caption, new_table), subjects, RELEASE, options.seconds)
end

local function sustained_load()
  sustained(subjects_of("moonclave")[1], options.minutes, new_table)
end

-- ---- the cost of a request for each role ----

-- The workloads of each list share their clusters.
local SUITES = { { workloads.put, workloads.set }, { workloads.insert, workloads.pgbench } }

-- Prepares a workload, and fills the pools, buffers and caches of the system. Returns a function
-- that sends a number of batches.
local function warm_up(c, connection, workload)
  local request, success = workload[c.name](connection, c)
  local function send(batches) connection:send(batches, BATCH, request, success) end
  send(kit.shrunk(48))
  kit.settle(c)
  return send
end

local function count_instructions(c, send)
  local leader, batches, seconds = c:leader(), kit.shrunk(48), nil
  local _, _, busy = callgrind.count(c, function()
    local began = kit.now()
    send(batches)
    kit.settle(c) -- the followers may be behind
    seconds = kit.now() - began
  end)
  -- Only Moonclave's clocks are stopped. The peers' timers would count for too much under
  -- callgrind, so the instructions of an equally long idle time are subtracted.
  local idle = c.name ~= "moonclave"
    and select(3, callgrind.count(c, function() cluster.sleep(math.ceil(seconds * 1000)) end))
  local used = {}
  for name, node in pairs(busy) do
    used[name] = node.instructions - (idle and idle[name].instructions or 0)
  end
  return kit.by_role(c, leader, used, batches * BATCH)
end

local function count_time(c, send)
  local leader, batches, stop = c:leader(), 0, kit.stopwatch(c)
  local began = kit.now()
  repeat
    send(1)
    batches = batches + 1
  until kit.now() - began > options.seconds / 2
  kit.settle(c)
  return kit.by_role(c, leader, stop(), batches * BATCH)
end

local function cost_row(workload, tls, names, results)
  local cells = { workload.title, yes_or_no(tls) }
  for i, name in ipairs(names) do
    local own = results[name]
    cells[i + 2] = own
        and kit.number(kit.median(own, "leader")) .. "; " .. kit.number(
          kit.median(own, "follower")
        )
      or ""
  end
  cells[#cells + 1] = results.moonclave
      and results.redis
      and kit.number(kit.median(results.moonclave, "leader", results.redis))
    or ""
  return cells
end

-- Measures a workload on each cluster of the group that can do it.
local function compare_costs(group, workload, method)
  local connections <close> = kit.group()
  local subjects = {}
  for _, c in ipairs(group) do
    if workload[c.name] then
      local connection = connect(c)
      table.insert(connections, connection)
      table.insert(subjects, { name = c.name, c = c, send = warm_up(c, connection, workload) })
    end
  end
  return kit.alternate(
    subjects,
    function(one) return method.count(one.c, one.send) end,
    method.rounds
  )
end

-- Makes a table of costs. method: { systems, start(c), count(c, send), rounds }.
local function costs(caption, method)
  local names, head = present(method.systems), { "leader; follower", "TLS" }
  for i, name in ipairs(names) do
    head[i + 2] = TITLES[name]
  end
  head[#head + 1] = "leader against " .. TITLES.redis
  local rows = new_table(caption .. "\n" .. PRIVATE, head)
  for _, tls in ipairs { true, false } do
    for _, suite in ipairs(SUITES) do
      local group <close> = kit.group()
      for _, name in ipairs(present(method.systems, tls)) do
        if suite[1][name] then
          table.insert(group, new(name, tls, suite[1].app))
          method.start(group[#group])
        end
      end
      for _, workload in ipairs(suite) do
        local results = compare_costs(group, workload, method)
        if next(results) then
          table.insert(rows, cost_row(workload, tls, names, results))
          kit.say("  %s", table.concat(rows[#rows], " | "))
        end
      end
    end
  end
end

local function instructions()
  costs(
    "Instructions for one request in a batch of 32. etcd cannot be counted under callgrind.",
    {
      systems = "moonclave,redis,tarantool",
      start = function(c)
        callgrind.attach(c)
        if c.name == "moonclave" then return callgrind.start(c) end
        c:start()
      end,
      count = count_instructions,
      rounds = 1,
    }
  )
end

local function time()
  costs("Processor time in µs, with the kernel's, for one request in a batch of 32.", {
    systems = "moonclave,redis,tarantool,etcd",
    start = function(c) c:start() end,
    count = count_time,
  })
end

-- ---- a loop over records ----

local function loops()
  local rows = new_table(
    ("A query that sums one field over a list of %s records."):format(
      kit.number(workloads.ACCOUNTS)
    ),
    { "loop", "instructions per record" }
  )
  local c <close> = systems.moonclave {
    nodes = 1,
    app = workloads.pgbench.app,
    flags = kit.split(options.flags),
  }
  callgrind.start(callgrind.attach(c))
  local connection <close>, times = connect(c), kit.shrunk(10)
  workloads.pgbench.moonclave(connection)
  for _, loop in ipairs {
    { "sum_records", "`pairs(t)`" },
    { "sum_fields", '`range(t, { fields = { "balance" } })`' },
  } do
    local function run()
      connection:send(
        times,
        1,
        function(serial) return systems.rpc(loop[1], { start = serial }) end
      )
    end
    run()
    table.insert(rows, { loop[2], callgrind.count(c, run) / times / workloads.ACCOUNTS })
  end
end

-- ---- what clients get ----

local function new_rates(caption, clients)
  return new_table(
    ("%s: %s with one request in flight.\n%s"):format(
      caption,
      clients or CLIENTS .. " clients at the leader, each",
      PRIVATE
    ),
    {
      "",
      "TLS",
      "per second",
      "min to max",
      "p99 ms",
      "leader µs",
      "follower µs",
      "Moonclave's rate against it",
    }
  )
end

local function add_rates(rows, tls, subjects, results)
  for _, c in ipairs(subjects) do
    local own = results[c.name]
    local function median(field) return own[1][field] and kit.median(own, field) or "" end
    local rate, min, max = kit.median(own, "rate")
    table.insert(rows, {
      c.title,
      yes_or_no(tls),
      rate,
      kit.number(min) .. " to " .. kit.number(max),
      median "p99_ms",
      median "leader_us",
      median "follower_us",
      c.name ~= "moonclave" and kit.median(results.moonclave, "rate", own) or "",
    })
  end
end

-- Returns a view of Redis whose put is the script. Its keys differ from those of plain SET.
local function with_script(redis)
  local connection <close> = connect(redis)
  local put = workloads.redis_put(connection)
  return setmetatable({
    name = "script",
    title = TITLES.redis .. ", equal script",
    requests = function(key, value) return put("h" .. key:sub(2), value) end,
  }, { __index = redis })
end

local function rates()
  local puts, gets = new_rates "Puts of 256 bytes", new_rates "Gets of 256 bytes"
  for _, tls in ipairs { true, false } do
    local group <close>, writers = kit.group(), {}
    for i, name in ipairs(present("moonclave,redis,tarantool,etcd", tls)) do
      group[i] = new(name, tls)
      group[i]:start()
      if name == "redis" then
        group[i].title = TITLES.redis .. ", plain command"
        table.insert(writers, with_script(group[i]))
      end
      table.insert(writers, group[i])
    end
    local work = { clients = CLIENTS, keys = kit.shrunk(10000), size = 256 }
    local function measure(c) return kit.measure(c, work) end
    for _, c in ipairs(writers) do
      kit.fill(c, work.keys, work.size)
    end
    add_rates(puts, tls, writers, kit.alternate(writers, measure))
    work.gets, work.seconds = true, options.seconds / 2
    add_rates(gets, tls, group, kit.alternate(group, measure))
  end
end

-- dqlite's benchmark begins with new nodes, so Moonclave's rounds do too.
local function one_writer()
  local subjects, seconds = {}, math.ceil(5 * options.seconds)
  for i, name in ipairs(present "moonclave,dqlite") do
    subjects[i] = { name = name, title = TITLES[name] }
  end
  local results = kit.alternate(subjects, function(subject)
    if subject.name == "dqlite" then return dqlite.measure(256, seconds) end

    local c <close> = new("moonclave", false)
    c:start()
    return kit.measure(c, { clients = 1, keys = 1000000, size = 256, seconds = seconds })
  end)
  local rows = new_rates("Puts of 256 bytes to random keys", "one client at the leader,")
  add_rates(rows, false, subjects, results)
end

local function transactions()
  local group <close>, scale, counts = kit.group(), kit.shrunk(options.scale), {}
  for i, name in ipairs(present "moonclave,postgres") do
    group[i] = pgbench[name](scale, { flags = kit.split(options.flags), tls = true })
    group[i].name, group[i].title, counts[name] = name, TITLES[name], 0
    group[i].load()
  end
  local results = kit.alternate(group, function(c)
    local result = c.transact(CLIENTS, 4 * options.seconds)
    counts[c.name] = counts[c.name] + result.count
    return result
  end)
  for _, c in ipairs(group) do
    pgbench.verify(c, scale, counts[c.name])
  end
  add_rates(new_rates("pgbench's transaction at scale " .. scale), true, group, results)
end

-- ---- SQL tables ----

local function sql_transactions()
  local rows =
    new_table("pgbench with SQL tables, without TLS.\n" .. PRIVATE, { "what", "measured" })
  local function row(title, value, unit)
    table.insert(rows, { title, kit.number(value) .. unit })
  end
  accounts {
    scale = kit.shrunk(options.branches),
    flags = kit.split(options.flags),
    with_postgres = not absent.postgres,
    round_seconds = 5 * options.seconds,
    row = row,
  }
end

local function import()
  local subjects, count = {}, kit.shrunk(options.rows)
  for i, name in ipairs(present "moonclave,postgres") do
    subjects[i] = { name = name }
  end
  measured.import = kit.alternate(subjects, function(subject)
    local setup = { flags = kit.split(options.flags), extension = "csv" }
    local c <close> = datasets[subject.name](count, setup)
    c.prepare()
    c.wait_until_written()
    local began = kit.now()
    c.import()
    local seconds = kit.now() - began
    c.wait_until_written()
    c.verify_count()
    return { seconds = seconds }
  end)
end

-- ---- leases ----

local function renewal_costs()
  local group <close>, count = kit.group(), kit.shrunk(1000)
  local connections <close> = kit.group()
  for i, name in ipairs(present "moonclave,etcd") do
    group[i] = new(name, true, renewals.APP)
    renewals.prepare(group[i]:start(), count, connections)
  end
  local rows = new_table(
    ("Processor time for one renewal of a lease, with %s clients. "):format(kit.number(count))
      .. "Moonclave commits each renewal to its log.\n"
      .. "etcd's keep-alive does not go through its log: it changes only the leader's memory.",
    { "renewals arrive", "system", "leader µs", "min to max", "follower µs" }
  )
  for _, case in ipairs {
    { "one each millisecond", passes = 2, spread_ms = count },
    { "all at once", passes = 2, spread_ms = 0 },
    { "together, from one client", passes = 20 },
  } do
    local passes = math.ceil(case.passes * options.seconds)
    local results = kit.alternate(
      group,
      function(c) return renewals.measure(c, passes, case.spread_ms) end
    )
    for _, c in ipairs(group) do
      local median, min, max = kit.median(results[c.name], "leader")
      local range = kit.number(min) .. " to " .. kit.number(max)
      table.insert(
        rows,
        { case[1], c.title, median, range, (kit.median(results[c.name], "follower")) }
      )
    end
  end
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
      local answer =
        connection:request(c.write[1], c.write[2], c.write[3], { headers = c.headers })
      if answer and answer.status == 200 then took = took or kit.now() - began end
    end)
  end)
  for _, connection in ipairs(connections) do
    connection:close()
  end
  c:start(leader)
  return { ms = took * 1000 }
end

local function failover()
  local group <close> = kit.group()
  for i, name in ipairs(present "moonclave,etcd") do
    group[i] = new(name, true)
    group[i]:start()
  end
  local results = kit.alternate(group, kill_leader)
  measured.failover = results
  local rows = new_table(
    "From `kill -9` of the leader until another node acknowledges a write.",
    { "", "median ms", "min", "max" }
  )
  for _, c in ipairs(group) do
    table.insert(rows, { c.title, kit.median(results[c.name], "ms") })
  end
end

-- Returns the resident memory of the leader and its child processes, in MiB.
local function resident_mib(c)
  local pid, kib = c.nodes[c:leader()].process.pid, 0
  -- LD_PRELOAD is cleared because ps needs none of the libraries that `make asan` sets there.
  for number in shell.must("LD_PRELOAD= ps -o rss= -p %d --ppid %d", pid, pid):gmatch "%d+" do
    kib = kib + tonumber(number)
  end
  return kib / 1024
end

local function memory()
  local caption = "The leader's resident memory after writing %s keys with values of 256 bytes."
  local rows = new_table(
    caption:format(kit.number(MEMORY_KEYS)),
    { "", "empty, MiB", "with the keys, MiB" }
  )
  for _, name in ipairs(present "moonclave,redis,tarantool,etcd") do
    local c <close> = new(name, false)
    c:start()
    local empty = resident_mib(c)
    kit.fill(c, MEMORY_KEYS, 256)
    table.insert(rows, { c.title, empty, resident_mib(c) })
  end
end

-- ---- the report ----

-- Returns the peers with their versions.
local function versions()
  local list = {}
  local programs = {
    redis = { VALKEY or "redis-server" },
    tarantool = systems.TARANTOOL,
    etcd = { "etcd" },
    postgres = { (pgbench.programs or "") .. "postgres" },
  }
  for _, name in ipairs(present "redis,tarantool,etcd,dqlite,postgres") do
    local version = name == "dqlite" and dqlite.version()
      or programs[name] and systems.version(table.unpack(programs[name]))
    if version then list[#list + 1] = TITLES[name] .. " " .. version end
  end
  return table.concat(list, ", ")
end

kit.main({
  calls_section "calls",
  calls_section "tls",
  calls_section "follower",
  calls_section "large",
  { "gathered", gathered_instructions },
  { "engine", engine_costs },
  { "libraries", library_costs },
  { "sustained", sustained_load, optional = true },
  { "instructions", instructions },
  { "time", time },
  { "loops", loops },
  { "rates", rates },
  { "writer", one_writer },
  { "pgbench", transactions },
  { "accounts", sql_transactions },
  { "import", import },
  { "memory", memory },
  { "renewals", renewal_costs },
  { "failover", failover },
}, function()
  print(("%s. %s"):format(kit.machine(), versions()))
  print(
    ("All nodes and clients share these cores. Times and rates are medians of %d rounds."):format(
      options.rounds
    )
  )
  print(
    TITLES.redis
      .. " and Tarantool do not wait for their replica. Debian's Tarantool has no TLS."
  )
  for _, rows in ipairs(tables) do
    print("\n" .. rows.caption)
    kit.markdown(rows)
  end
  summary(measured, TITLES, kit.shrunk(options.rows))
end)
