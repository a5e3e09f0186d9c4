-- `make bench WHAT=bulk`: imports, exports, new rules, reads and range deletes of a large table,
-- against an earlier program and beside Postgres.
--
-- The table has `--rows` rows of six columns and 150 bytes. Its "rules" are a unique index on
-- e-mail addresses, which arrive in random order, and a reference. Each program has three nodes,
-- and Postgres is one server, except for CSV. The first run builds release 1.2.0 from git with
-- `RELEASE=1`, unless `--against` names another program.
--
-- The sections are:
--   imports     an import of each format into new clusters. The lines of an export are compared
--               with the earlier program, in key order and with the e-mail address as a random key.
--               CSV is compared with `COPY` into Postgres with two synchronous standbys. These
--               three are medians of `--rounds` rounds
--   growth      imports of CSV with `--rows` rows and with ten times as many, in key order and with
--               random keys
--   targets     four imports that have a target: CSV beside `COPY`; CSV with the rules, once, and
--               records of the state, beside the earlier program; and once, CSV with random keys
--               and five times `--rows` rows, beside this program with a tenth of those rows
--   plain       an import into the table without rules. Then, on the same rows: an export, a
--               declared SELECT by key, a Lua query of 20 rows, and a deploy that adds the rules,
--               until they are ready
--   rules       an import into the table with its rules
--   state       an import of the same data as records of the state, without Postgres
--   ranges      commands that mix range deletes (apps/ranges.lua) with reads, inserts and
--               rollbacks, on one node with 10,000 accounts of three rows, without Postgres. The
--               figures are medians of `--rounds` rounds
--   large_rows  a table with a string key (apps/large_rows.lua) and rows of 1 MB, 1.2 kB or 100
--               bytes, on one node, without Postgres. Only this program has the option
--               `large_rows`. Reads are medians of `--rounds` rounds
--
-- - Processor time includes all threads and child processes. For the nodes, it runs until they have
--   written all rows and are idle, which for Postgres includes a checkpoint. Bytes are `wchar` of
--   `/proc/PID/io`, which includes write calls on sockets.
-- - During each import, export and deploy, another client inserts a row into another table of
--   Moonclave every 20 ms, without waiting for the previous response. The nodes' figures include
--   these commands. With fewer than 100 commands, the p99 is the longest time.
-- - The two reads have four HTTP clients at the leader, and are medians of `--rounds` rounds.
--   Imports, exports and deploys are measured once.
-- - Postgres imports CSV with `COPY`, exports JSON, and runs both reads as prepared statements.
--   Like Moonclave, it gets an index on the referring column.
-- - A section fails unless each node has all rows, the export equals the imported data, and the
--   rules reject a duplicate and an orphan.
local baseline = require "scripts.bench.support.baseline"
local cluster = require "support.cluster"
local datasets = require "scripts.bench.support.datasets"
local json = require "moonclave_client.json"
local kit = require "scripts.bench.support.kit"
local pgbench = require "scripts.bench.support.pgbench"
local systems = require "scripts.bench.support.systems"
local usage = require "scripts.bench.support.usage"

local options = kit.options {
  { "rows", 500000, "the number of rows or records" },
  { "rounds", 5, "how often reads, range deletes and imports are measured" },
  baseline.option "1.2.0",
  { "without", "", "postgres: do not measure it" },
}
local VISIT_INTERVAL_MS = 20
local ACCOUNTS, CLIENTS = kit.shrunk(10000), 50 -- of the section `ranges`
local COUNT = math.max(kit.shrunk(options.rows), datasets.PAGE)
local OTHER = baseline.choose(options)

local report = { { "work", "figure", "this program", OTHER, "ratio", "Postgres", "ratio" } }
local FIGURES = {
  { "command_s", "processor s, the command" },
  { "node_s", "processor s, the busiest node" },
  { "nodes_s", "processor s, all nodes" },
  { "total_s", "processor s, the command and all nodes" },
  { "written_mb", "MB in write calls, most of any node" },
  { "command_mib", "peak MiB, the command" },
  { "seconds", "elapsed s" },
  { "p99_ms", "another client: p99 ms" },
  { "max_ms", "another client: longest ms" },
  { "visits", "another client: commands" },
}

local function add_row(work, title, results, field)
  if not results.this[1][field] then return end
  local cells = { work, title, (kit.median(results.this, field)) }
  for _, name in ipairs { "other", "postgres" } do
    local theirs = results[name]
    local value = theirs and theirs[1][field] and kit.median(theirs, field)
    table.insert(cells, value or "")
    table.insert(cells, value and value > 0 and kit.median(results.this, field, theirs) or "")
  end
  table.insert(report, cells)
end

-- ---- measuring ----

-- Runs `body` while a client inserts rows into another table. Returns its sorted latencies in ms.
-- No command waits for the one before, because a long stall would then count only once.
local function with_visits(c, body)
  local leader, times, sent, failure = c:leader(), {}, 0, nil
  local idle <close>, before = kit.group(), c.count(leader, "guests")
  local function visit()
    sent = sent + 1
    local connection, began = table.remove(idle) or c:client(leader), kit.now()
    local answer, why =
      connection:request("POST", "/v1/command/visit", ('{"id":%d}'):format(c.visits + sent))
    if not answer or answer.status ~= 200 then failure = why or answer.body end
    table.insert(times, (kit.now() - began) * 1000)
    table.insert(idle, connection)
  end
  cluster.with_clients(1, function(_, going)
    while going() do
      cluster.spawn(visit)
      cluster.sleep(VISIT_INTERVAL_MS)
    end
    cluster.eventually("each command is answered", function() return #times == sent end)
  end, body)
  c.visits = c.visits + sent
  if failure or c.count(leader, "guests") ~= before + sent then
    kit.problem("%s: a command of another client failed: %s", c.title, failure or "it is lost")
  end
  table.sort(times)
  return times
end

-- Returns the FIGURES of one of the functions of datasets.lua.
local function measure(c, action)
  c.wait_until_written()
  os.execute "sync" -- Writing back the previous system's files would stall this one's commands.
  kit.settle(c)
  local meter, result = usage.meter(c), {}
  local function run()
    local began, before = kit.now(), usage.ended_children_seconds "self"
    result.command_mib = c[action]()
    result.seconds = kit.now() - began
    result.command_s = usage.ended_children_seconds "self" - before
    c.wait_until_written()
  end
  if c.name == "postgres" then
    run()
  else
    local times = with_visits(c, run)
    result.p99_ms, result.max_ms = times[math.ceil(#times * 0.99)], times[#times]
    result.visits = #times
  end
  kit.settle(c)
  local used = meter()
  result.node_s, result.nodes_s = used.node_us / 1e6, used.us / 1e6
  result.total_s, result.written_mb = result.command_s + result.nodes_s, used.call_bytes / 1e6
  kit.say("  %s, %s: %.1f s", action, c.title, result.seconds)
  return result
end

local function add_rows(work, results)
  for i, figure in ipairs(FIGURES) do
    add_row(i == 1 and work or "", figure[2], results, figure[1])
  end
end

-- Measures an action on each system, and then calls the functions that `checks` names.
local function compare(group, work, action, checks)
  local results = kit.alternate(group, function(c) return measure(c, action) end, 1)
  for _, c in ipairs(group) do
    for _, check in ipairs(checks) do
      c[check]()
    end
  end
  add_rows(work, results)
end

local function compare_reads(group, work, query)
  local results = kit.alternate(group, function(c) return c.read(query, options.seconds) end)
  add_row(work, "processor µs, the asked node", results, "us")
end

-- ---- sections ----

-- Starts the systems, and adds them to the group. setup: { rules, in_state }.
local function start(group, setup)
  local function add(name, title, c)
    c.name, c.title, c.visits = name, title, 0
    table.insert(group, c)
    c.prepare()
  end
  local function moonclave(program, flags)
    return datasets.moonclave(
      COUNT,
      { program = program, flags = flags, rules = setup.rules, in_state = setup.in_state }
    )
  end
  add("this", "this program", moonclave(cluster.program, kit.split(options.flags)))
  add("other", OTHER, moonclave(options.against, {}))
  if options.without ~= "postgres" and not setup.in_state then
    add("postgres", "Postgres", datasets.postgres(COUNT, { nodes = 1, rules = setup.rules }))
  end
end

local function plain()
  local group <close> = kit.group()
  start(group, {})
  compare(group, "import, plain", "import", { "verify_count" })
  compare(group, "export", "export", { "verify_export" })
  compare_reads(group, "a declared SELECT by key", "user")
  compare_reads(group, "a Lua query of 20 rows", "page")
  compare(group, "add rules", "add_rules", { "verify_rules", "verify_count" })
end

local function rules()
  local group <close> = kit.group()
  start(group, { rules = true })
  local checks = { "verify_rules", "verify_count", "export", "verify_export" }
  compare(group, "import, with rules", "import", checks)
end

local function state()
  local group <close> = kit.group()
  start(group, { in_state = true })
  compare(group, "import into the state", "import", { "export", "verify_export" })
end

-- Returns the FIGURES of an import into a new cluster of the system with this name. `setup` has
-- options of datasets.moonclave.
local function measure_import(name, count, setup)
  local c <close> = name == "postgres" and datasets.postgres(count, {})
    or datasets.moonclave(count, {
      program = name == "this" and cluster.program or options.against,
      flags = name == "this" and kit.split(options.flags) or {},
      random_keys = setup.random_keys,
      extension = setup.extension,
      rules = setup.rules,
      in_state = setup.in_state,
    })
  c.name, c.title, c.visits = name, name, 0
  c.prepare()
  local result = measure(c, "import")
  if setup.in_state then c.export() end
  c[setup.in_state and "verify_export" or "verify_count"]()
  if setup.rules then c.verify_rules() end
  return result
end

-- Postgres always gets CSV.
local IMPORTS = {
  { title = "JSON lines in key order", beside = "other" },
  { title = "JSON lines with random keys", beside = "other", random_keys = true },
  { title = "CSV", beside = "postgres", extension = "csv" },
  { title = "plain rows as JSON lines", extension = "jsonl", rounds = 1 },
  { title = "a JSON array", extension = "json", rounds = 1 },
  { title = "a SQLite database", extension = "db", rounds = 1 },
}

local TARGETS = {
  { title = "CSV", beside = "postgres", extension = "csv" },
  { title = "CSV with rules", beside = "other", extension = "csv", rules = true, rounds = 1 },
  { title = "records of the state", beside = "other", in_state = true },
}

local function imports(cases)
  for _, case in ipairs(cases or IMPORTS) do
    local subjects = { { name = "this" } }
    if case.beside and case.beside ~= options.without then
      subjects[2] = { name = case.beside }
    end
    local function body(subject) return measure_import(subject.name, COUNT, case) end
    add_rows(case.title, kit.alternate(subjects, body, case.rounds))
  end
end

local function targets()
  imports(TARGETS)
  local setup, count = { extension = "csv", random_keys = true }, COUNT // 2
  add_rows("random keys, beside a tenth of the rows", {
    this = { measure_import("this", 10 * count, setup) },
    other = { measure_import("this", count, setup) },
  })
end

local function growth()
  for _, keys in ipairs { "ascending", "random" } do
    for _, count in ipairs { COUNT, 10 * COUNT } do
      local setup = { extension = "csv", random_keys = keys == "random" }
      local title = ("CSV, %s rows with %s keys"):format(kit.number(count), keys)
      add_rows(title, { this = { measure_import("this", count, setup) } })
    end
  end
end

local function post(client, path, body)
  local text, limits = json.encode(body, "body"), { limit_ms = 60000 }
  local answer = assert(client:request("POST", "/v1/" .. path .. "?timeout=60", text, limits))
  assert(answer.status == 200, answer.body)
  return json.decode(answer.body)
end

-- Runs a case of apps/ranges.lua. Returns { ms, found }: the processor time, and the rows it read.
local function measure_case(c, number, case)
  local clients <close>, leader = kit.group(), c:leader()
  for i = 1, case.commands and CLIENTS or 1 do
    clients[i] = c:client(leader)
  end
  local function wait_until_written()
    post(clients[1], "sql", { sql = "SELECT line FROM t1 LIMIT 1" })
    kit.settle(c)
  end
  post(clients[1], "command/fill", { n = ACCOUNTS })
  wait_until_written()

  local meter, found, sent, senders = usage.meter(c), 0, 0, {}
  for i, client in ipairs(clients) do
    senders[i] = function()
      while sent < (case.commands and ACCOUNTS or 1) do
        sent = sent + 1
        local rows =
          post(client, "command/run", { n = ACCOUNTS, case = number, account = sent })
        found = found + rows
      end
    end
  end
  cluster.all(senders)
  wait_until_written()
  return { ms = meter().node_us / 1000, found = found }
end

local function ranges()
  local group <close> = kit.group()
  local function add(name, program, flags)
    table.insert(flags, "--command-steps-max=100000000")
    local app = "scripts/bench/apps/ranges.lua"
    table.insert(
      group,
      systems.moonclave { nodes = 1, app = app, program = program, flags = flags }
    )
    group[#group]:start().name = name
  end
  add("this", cluster.program, kit.split(options.flags))
  add("other", options.against, {})

  local cases = assert(group[1]:http(group[1]:leader(), "POST", "/v1/query/cases", "{}")).body
  for number, case in ipairs(json.decode(cases)) do
    local results = kit.alternate(group, function(c) return measure_case(c, number, case) end)
    assert(results.this[1].found == results.other[1].found, "other rows in: " .. case.title)
    add_row(case.title, "processor ms, one node", results, "ms")
  end
end

-- `reads` has the queries of apps/large_rows.lua, each with its title and its number of reads.
local ROW_SIZES = {
  {
    title = "1 MB",
    bytes = 1000000,
    rows = 60,
    reads = { { "miss", "a get that finds nothing", 2000 } },
  },
  {
    title = "1.2 kB",
    bytes = 1200,
    rows = kit.shrunk(20000),
    reads = { { "get", "a get", 20000 } },
  },
  {
    title = "100 bytes",
    bytes = 100,
    rows = kit.shrunk(200000),
    reads = { { "get", "a get", 20000 }, { "page", "a range of 20 rows", 2000 } },
  },
}

-- Calls body(client), and returns { us, found }: the node's processor time for each of `count`
-- operations, and the result of `body`.
local function measure_rows(c, count, body)
  local clients <close>, client = kit.group(), c:client(c:leader())
  clients[1] = client
  local meter, found = usage.meter(c), body(client)
  post(client, "sql", { sql = "SELECT id FROM t LIMIT 1" }) -- waits until the rows are written
  kit.settle(c)
  return { us = meter().node_us / count, found = found }
end

local function compare_row_size(size)
  local group <close> = kit.group()
  local function add(name, program, flags, option)
    table.insert(flags, "--query-steps-max=100000000")
    local c = systems.moonclave { nodes = 1, program = program, flags = flags }
    local source = cluster.read_file "scripts/bench/apps/large_rows.lua"
    c.name, c.app = name, c.folder .. "/fsm.lua"
    cluster.write_file(c.app, (source:gsub("LARGE_ROWS = nil", "LARGE_ROWS = " .. option)))
    table.insert(group, c)
    c:start()
  end
  add("this", cluster.program, kit.split(options.flags), "true")
  add("other", options.against, {}, "nil")

  local function compare_work(title, count, rounds, body)
    local results = kit.alternate(
      group,
      function(c) return measure_rows(c, count, body) end,
      rounds
    )
    assert(results.this[1].found == results.other[1].found, "other rows in: " .. title)
    add_row(
      ("rows of %s: %s"):format(size.title, title),
      "processor µs, one node",
      results,
      "us"
    )
  end
  local batch = math.min(1000, 1000000 // size.bytes)
  compare_work("a put", size.rows, 1, function(client)
    for first = 1, size.rows, batch do
      local last = math.min(first + batch - 1, size.rows)
      post(
        client,
        "command/put",
        { first = first, last = last, rows = size.rows, bytes = size.bytes }
      )
    end
  end)
  for _, read in ipairs(size.reads) do
    local query, title, count = read[1], read[2], kit.shrunk(read[3])
    compare_work(
      title,
      count,
      nil,
      function(client)
        return post(client, "query/" .. query, { count = count, rows = size.rows })
      end
    )
  end

  local files = kit.alternate(group, function(c)
    c:stop "n1" -- This moves the WAL into the file.
    local file <close> = assert(io.open(c.nodes.n1.data .. "/tables.db"))
    return { mb = file:seek "end" / 1e6 }
  end, 1)
  add_row(("rows of %s: the file"):format(size.title), "MB", files, "mb")
end

local function large_rows()
  for _, size in ipairs(ROW_SIZES) do
    compare_row_size(size)
  end
end

local sections = {
  { "imports", imports },
  { "growth", growth },
  { "targets", targets },
  { "plain", plain },
  { "rules", rules },
  { "state", state },
  { "ranges", ranges },
  { "large_rows", large_rows },
}
kit.main(sections, function()
  print(("%s. %s rows, on three nodes."):format(kit.machine(), kit.number(COUNT)))
  if options.without ~= "postgres" and pgbench.programs then
    local text =
      "Postgres %s has two synchronous standbys for CSV, and is otherwise one server."
    print(text:format(systems.version(pgbench.programs .. "postgres")))
  end
  print "Each ratio is this program's figure, divided by the one to the left of the ratio."
  kit.markdown(report)
end)
