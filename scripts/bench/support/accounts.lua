-- The section `accounts` of peers.lua: pgbench with its accounts in an SQL table.
--
-- The history is in an SQL table too. `--branches` changes the scale, and a round takes five times
-- `--seconds`.
-- - Processor time is the user and system time of all threads and child processes of the nodes,
--   without the clients. It runs until each node has written all rows and is idle. For Postgres,
--   that is when both standbys have replayed the log.
-- - Costs are divided by the number of new rows in the history. A ratio is the median of the
--   rounds, followed by its range.
-- - Bytes and context switches are those of the node that has the most. Bytes to the disk are
--   `write_bytes` of `/proc/PID/io`, which counts whole folios of the page cache. On kernels with
--   large folios it overstates small writes, above all those to Postgres' log. Bytes in write calls
--   are `wchar`, which includes such calls on sockets.
-- - The first round of transactions is not counted. Before it, each system runs 250,000
--   transactions, because the first update of each full page costs more than later ones.
--   Moonclave's cost during this warm-up is printed too. Postgres' clients stay connected.
-- - Leaving out its checkpoints favours Postgres, whose primary does not have to write the changed
--   pages during the run. Moonclave's checkpoints are counted.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local pgbench = require "scripts.bench.support.pgbench"
local usage = require "scripts.bench.support.usage"

local CLIENTS, WARMUP_TRANSACTIONS = 64, 250000
local row, round_seconds

-- ---- systems and rounds ----

local function load_all(group)
  local bodies = {}
  for i, c in ipairs(group) do
    bodies[i] = c.load
  end
  cluster.all(bodies)
end

local function transact(c) return c.transact(CLIENTS, round_seconds) end

-- Calls `run`, which sends transactions to the system, and waits until it has written all rows.
-- Returns the fields of usage.meter per transaction, with `count` and `rate`.
local function measure(c, run)
  local before = c.transactions()
  local meter, began = usage.meter(c), kit.now()
  run()
  c.wait_until_written()
  local result, seconds = meter(), kit.now() - began
  local count = c.transactions() - before
  assert(count > 0, "no transaction reached " .. c.title)
  for field, total in pairs(result) do
    result[field] = total / count
  end
  result.count, result.rate = count, count / seconds
  return result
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
    c,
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
  local used = measure(c, function()
    local count = 0
    repeat
      count = count + transact(c).count
    until count >= kit.shrunk(WARMUP_TRANSACTIONS)
  end)
  row("processor time of a transaction during the warm-up: " .. c.name, used.us, " µs")
  row("bytes in write calls during the warm-up: " .. c.name, used.call_bytes, "")
end

-- `setup` has scale, flags, with_postgres, round_seconds, and row(title, value, unit), which
-- reports a figure.
return function(setup)
  row, round_seconds = setup.row, setup.round_seconds
  local group <close>, scale = kit.group(), setup.scale
  group[1] = pgbench.moonclave(scale, { flags = setup.flags, in_sql = true })
  group[1].name, group[1].title = "this program", "this program"
  if setup.with_postgres then group[2] = warmed_postgres(scale) end
  load_all(group)
  warm(group[1])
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
end
