-- `make bench WHAT=fills`: the processor time per row of a declared backfill, against that of a
-- chain of timers which fills 500 rows each. Each round has a new single node.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "rounds", 5, "how often each figure is measured" },
  { "rows", 200000, "the number of rows to fill" },
}
local APP, ROWS_PER_COMMAND = "scripts/bench/apps/fills.lua", 5000
local count = kit.shrunk(options.rows)
local lines = { { "declared µs", "timers µs", "ratio", "min to max", "goal" } }

local function must(code, text, errors)
  assert(code == 0, errors or text)
  return text
end

-- The time includes the deploy, and writing the rows to the file, for which a SELECT waits.
local function round(subject)
  local c <close> = systems.moonclave { nodes = 1, app = APP, flags = kit.split(options.flags) }
  c:start()
  local function run(name, ...)
    return must(cluster.moonclave(name, "--addr=" .. c:address "n1", ...))
  end
  local function select_count(condition)
    local text = run("sql", "SELECT count(*) FROM payments WHERE " .. condition, "--json")
    return tonumber(text:match ":(%d+)")
  end
  for from = 1, count, ROWS_PER_COMMAND do
    local body = ('{"from":%d,"to":%d}'):format(
      from,
      math.min(from + ROWS_PER_COMMAND - 1, count)
    )
    assert(c:http("n1", "POST", "/v1/command/add", body).status == 200)
  end
  assert(select_count "1" == count)
  local path = c.folder .. "/next.lua"
  cluster.write_file(
    path,
    (cluster.read_file(APP):gsub('"none"', ("%q"):format(subject.name), 1))
  )
  kit.settle(c)
  local stop = kit.stopwatch(c)
  run("deploy", path, "--yes", "--skip-dry-run")
  repeat
    kit.settle(c)
  until select_count(("id = %d AND kind NOT NULL"):format(count)) == 1
  kit.settle(c)
  local us = stop().n1 / count
  assert(select_count "kind IS NULL" == 0)
  return { us = us }
end

local function compare()
  local results = kit.alternate({ { name = "declared" }, { name = "timers" } }, round)
  local ratio, min, max = kit.median(results.declared, "us", results.timers)
  lines[2] = {
    (kit.median(results.declared, "us")),
    (kit.median(results.timers, "us")),
    ratio,
    kit.number(min) .. " to " .. kit.number(max),
    "at most 1",
  }
end

kit.main({ { "backfill", compare } }, function()
  print(kit.machine())
  local text = "Processor time per row, for %d rows. Medians of %d paired rounds."
  print(text:format(count, options.rounds))
  kit.markdown(lines)
end)
