-- The sections of tables.lua that keep pgbench's accounts in an SQL table (README.md).
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local pgbench = require "scripts.bench.support.pgbench"
local usage = require "scripts.bench.support.usage"

local M = {}
local CLIENTS, WARMUP_TRANSACTIONS = 64, 250000
local options, row, round_seconds

-- ---- systems and rounds ----

-- `setup` has options of pgbench.moonclave.
local function bank(name, scale, setup)
  setup.flags, setup.history = kit.split(options.flags), "sql"
  setup.accounts = setup.accounts or "sql"
  local c = pgbench.moonclave(scale, setup)
  c.name, c.title = name, name
  return c
end

local function programs()
  return {
    { name = "this program", path = cluster.program },
    options.against ~= "" and { name = "the other program", path = options.against } or nil,
  }
end

local function load_all(group)
  local bodies = {}
  for i, c in ipairs(group) do
    bodies[i] = c.load
  end
  cluster.all(bodies)
end

local function transact(c) return c.transact(CLIENTS, round_seconds) end

-- Calls `run`, which sends transactions to the systems, and waits until they have written all rows.
-- Returns for each system the fields of usage.meter per transaction, with `count` and `rate`.
local function measure(group, run)
  local before, meters, results = {}, {}, {}
  for i, c in ipairs(group) do
    before[i] = c.transactions()
  end
  for i, c in ipairs(group) do
    meters[i] = usage.meter(c)
  end
  local began = kit.now()
  run()
  for i, c in ipairs(group) do
    c.wait_until_written()
    results[i] = meters[i]()
  end
  local seconds = kit.now() - began
  for i, result in ipairs(results) do
    local count = group[i].transactions() - before[i]
    assert(count > 0, "no transaction reached " .. group[i].title)
    for field, total in pairs(result) do
      result[field] = total / count
    end
    result.count, result.rate = count, count / seconds
  end
  return table.unpack(results)
end

local function ratio_row(title, results, field, others)
  local median, min, max = kit.median(results, field, others)
  row(title, median, ("x (%.3f to %.3f)"):format(min, max))
end

-- ---- transactions ----

local FIGURES = {
  { "client_rate", "transactions/s that the clients see", "", compared = true },
  { "rate", "transactions/s until all rows are written", "", compared = true },
  { "us", "processor time of a transaction on three nodes", " µs", compared = true },
  { "node_us", "the same on the busiest node", " µs" },
  { "disk_bytes", "bytes to the disk, most of any node", "" },
  { "call_bytes", "bytes in write calls, most of any node", "" },
  { "switches", "context switches, most of any node", "" },
}

local function accounts_round(c)
  local seen
  local result = measure(
    { c },
    function() seen = c.resume and c.resume(round_seconds) or transact(c) end
  )
  result.client_rate = seen.rate or result.count / seen.seconds
  result.acknowledged = seen.count or 0
  return result
end

local function warmed_postgres(scale)
  local c = pgbench.postgres(scale)
  local load = c.load
  c.name, c.title = "Postgres", "Postgres"
  function c.load()
    load()
    c.warm(CLIENTS, kit.shrunk(WARMUP_TRANSACTIONS))
  end
  return c
end

-- Loading fills the pages completely, so the first balance that grows splits its page. That cost is
-- reported by itself.
local function warm(c)
  local used = measure({ c }, function()
    local count = 0
    repeat
      count = count + transact(c).count
    until count >= kit.shrunk(WARMUP_TRANSACTIONS)
  end)
  row("processor time of a transaction during the warm-up: " .. c.name, used.us, " µs")
  row("bytes in write calls during the warm-up: " .. c.name, used.call_bytes, "")
end

-- Returns the rounds of this program and of Postgres, each with the FIGURES.
function M.accounts()
  local group <close>, scale = kit.group(), kit.shrunk(options.branches)
  for i, program in ipairs(programs()) do
    group[i] = bank(program.name, scale, { program = program.path })
  end
  if options.without ~= "postgres" then group[#group + 1] = warmed_postgres(scale) end
  load_all(group)
  for i = 1, #programs() do
    warm(group[i])
  end
  kit.alternate(group, accounts_round, 1)
  local results = kit.alternate(group, accounts_round)
  row("pgbench's scale, with the accounts in SQL", scale, "")
  for _, figure in ipairs(FIGURES) do
    local field, title, unit = table.unpack(figure)
    for i, c in ipairs(group) do
      row(title .. ": " .. c.name, kit.median(results[c.name], field), unit)
      if i > 1 and figure.compared then
        ratio_row(
          "this program against " .. c.name,
          results[group[1].name],
          field,
          results[c.name]
        )
      end
    end
  end
  for _, c in ipairs(group) do
    local count = 0
    for _, result in ipairs(results[c.name]) do
      count = count + result.acknowledged
    end
    pgbench.verify(c, scale, count)
  end
  return { moonclave = results[group[1].name], postgres = results.Postgres }
end

-- Runs in turn differ by more than the index costs. So one load drives two single nodes at the same
-- time, and both suffer the same noise.
function M.index()
  assert(not options.leader, "this section spreads its clients over two nodes: omit --leader")
  local group <close>, scale = kit.group(), kit.shrunk(options.branches)
  group[1] = bank("the node without an index", scale, { nodes = 1 })
  group[2] = bank("the node with an index", scale, { nodes = 1, indexed = true })
  load_all(group)
  local both = {
    title = "the nodes with and without an index",
    nodes = { plain = group[1].nodes.n1, indexed = group[2].nodes.n1 },
    names = { "plain", "indexed" },
    protocol = group[1].protocol,
    requests = group[1].requests,
    leader = function() return "plain" end,
  }
  local function run()
    both.names = { both.names[2], both.names[1] } -- neither is always served first
    kit.measure(both, { clients = 2 * CLIENTS, keys = 1, size = 0, seconds = round_seconds })
  end
  measure(group, run) -- warms the nodes
  local plain, indexed = {}, {}
  for round = 1, 2 * options.rounds do
    plain[round], indexed[round] = measure(group, run)
  end
  row(
    ("processor time of a transaction on one node, scale %d"):format(scale),
    kit.median(plain, "us"),
    " µs"
  )
  row("the same with an index whose column does not change", kit.median(indexed, "us"), " µs")
  ratio_row("with the index against without", indexed, "us", plain)
end

-- ---- backfills ----

-- A timer fills a new column, as in the guide. A client starts it, so that the deploy is not
-- measured.
local BACKFILL = [[
fsm.version = 2
fsm.sql.tables.accounts.columns.region = { type = "integer", default = 0 }
function fsm.migrate(state) return state end
function fsm.commands.backfill(state, page, ctx)
  local last
  for account in ctx.sql.range("accounts", "all", { after = page.after, limit = 500 }) do
    account.region, last = account.branch %% 7 + 1, account.id
    ctx.sql.put("accounts", account)
  end
  if last then ctx.after(0, "backfill", { after = last }) else state.filled = true end
end
function fsm.queries.filled(state) return state.filled end
return fsm]]

local function add_column(c, program)
  cluster.write_file(c.app, (cluster.read_file(c.app):gsub("return fsm\n$", BACKFILL)))
  kit.output(
    cluster.process(
      program or cluster.program,
      { "deploy", c.app, "--yes", "--addr", c:address "n1" }
    )
  )
  c.wait_until_written()
end

local function backfill_round(program)
  local c <close> = bank(program.name, kit.shrunk(3), { nodes = 1, program = program.path })
  c.load()
  add_column(c, program.path)
  local meter = usage.meter(c)
  c.call "/v1/command/backfill"
  kit.time_until("the column is filled", kit.now(), function()
    cluster.sleep(100) -- each question costs the node some time
    return c.call("/v1/query/filled"):find "true"
  end)
  c.wait_until_written()
  local used = meter()
  local unfilled, count = c.sum("accounts", "region = 0")
  assert(unfilled == 0, "some accounts were not filled")
  return { us = used.us / count }
end

function M.backfill()
  local list = programs()
  local results = kit.alternate(list, backfill_round)
  for i, program in ipairs(list) do
    local own = results[program.name]
    row("processor time of a backfill per row: " .. program.name, kit.median(own, "us"), " µs")
    if i > 1 then
      ratio_row("this program against " .. program.name, results[list[1].name], "us", own)
    end
  end
end

-- ---- memory ----

function M.memory()
  local scale = kit.shrunk(500)
  local c <close> = bank("a single node", scale, { nodes = 1 })
  c.load()
  row(
    ("the most memory while the accounts of scale %d are inserted"):format(scale),
    usage.peak_mb(c),
    " MB"
  )
  usage.reset_peak(c)
  local result = c.transact(CLIENTS, 2 * options.rounds * round_seconds)
  c.wait_until_written()
  row("the most memory under pgbench's load afterwards", usage.peak_mb(c), " MB")
  row("transactions/s meanwhile", result.rate, "")
  pgbench.verify(c, scale, result.count)
end

local function start_bank(c)
  c.call("/v1/admin/snapshot", "{}", 600)
  c:stop "n1"
  local began = kit.now()
  c:launch()
  local seconds = kit.time_until("the node serves an account", began, function()
    local answer = c:ready "n1" and c:http("n1", "POST", "/v1/query/balance", '{"id":1}')
    return answer and answer.status == 200
  end)
  return { seconds = seconds }
end

local function backfill_under_load(c)
  add_column(c)
  c.call "/v1/command/backfill"
  local began, times = kit.now(), {}
  repeat
    local sent, account = kit.now(), math.random(100000 * kit.shrunk(500))
    c.call(
      "/v1/command/transact",
      ('{"account":%d,"teller":1,"branch":1,"delta":1}'):format(account)
    )
    times[#times + 1] = (kit.now() - sent) * 1000
    cluster.sleep(10)
  until c.call("/v1/query/filled"):find "true"
  table.sort(times)
  row("filling a new column of all accounts in the background", kit.now() - began, " s")
  row("p99 of a transaction meanwhile", times[math.ceil(#times * 0.99)], " ms")
  row("the most memory meanwhile", usage.peak_mb(c), " MB")
  assert(c.sum("accounts", "region = 0") == 0, "some accounts were not filled")
end

-- Each system is a single node, because three nodes have the same memory each.
function M.footprint()
  local group <close>, scale = kit.group(), kit.shrunk(500)
  group[1], group[2] =
    bank("sql", scale, { nodes = 1 }), bank("state", scale, { nodes = 1, accounts = "state" })
  load_all(group)
  local loads = kit.alternate(group, transact)
  local starts = kit.alternate(group, start_bank)
  for _, c in ipairs(group) do
    row(
      ("memory under load, scale %d, accounts in %s"):format(scale, c.name),
      kit.median(loads[c.name], "resident") / 1e6,
      " MB"
    )
    row("its transactions/s", kit.median(loads[c.name], "rate"), "")
    row("its start", kit.median(starts[c.name], "seconds"), " s")
  end
  row("memory with SQL against the state", kit.median(loads.sql, "resident", loads.state), "x")
  row("start with SQL against the state", kit.median(starts.sql, "seconds", starts.state), "x")
  group[2]:kill "n1"
  backfill_under_load(group[1])
end

-- Takes the options of tables.lua, its function row(title, value, unit) that reports a figure, and
-- the seconds of a round. Returns the bodies of the sections by name.
return function(...)
  options, row, round_seconds = ...
  return M
end
