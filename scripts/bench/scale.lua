-- `make bench WHAT=scale`: the cost of requests, and a node's memory, as one dimension grows at a
-- time (README.md).
local kit = require "scripts.bench.support.kit"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "rounds", 3, "how often each figure is measured" },
  { "steps", 5, "measure only the first so many sizes of each section" },
}
local tables = {}

-- One row, from a new cluster. work: as for kit.measure, and `nodes`.
local function measure(label, work)
  local c <close> = systems.moonclave { nodes = work.nodes, flags = kit.split(options.flags) }
  c.title = label
  c:start()
  kit.fill(c, work.keys, work.size)
  local filled = kit.resident(c)
  local results = kit.alternate({ { name = "put" }, { name = "get" } }, function(operation)
    work.gets = operation.name == "get"
    return kit.measure(c, work)
  end)
  local row = { label }
  for _, list in ipairs { results.put, results.get } do
    for _, field in ipairs { "rate", "server_us", "p99_ms" } do
      row[#row + 1] = kit.median(list, field)
    end
  end
  row[#row + 1] = filled / 2 ^ 20
  row[#row + 1] = select(3, kit.median(results.put, "resident")) / 2 ^ 20
  return row
end

local function section(name, title, field, steps, work)
  return {
    name,
    function()
      local rows = {
        {
          title,
          "puts/s",
          "µs per put",
          "p99 ms",
          "gets/s",
          "µs per get",
          "p99 ms",
          "MiB filled",
          "MiB under load",
        },
      }
      tables[#tables + 1] = rows
      for i = 1, math.min(#steps, options.steps) do
        work[field] = field == "keys" and kit.shrunk(steps[i]) or steps[i]
        rows[i + 1] = measure(kit.number(work[field]), work)
      end
    end,
  }
end

kit.main({
  section(
    "items",
    "items (16 B, 64 clients, 16 deep)",
    "keys",
    { 1000, 10000, 100000, 1000000, 10000000 },
    { size = 16, clients = 64, pipeline = 16 }
  ),
  section(
    "values",
    "bytes per value (100 items, 16 clients)",
    "size",
    { 16, 256, 4096, 65536, 1048576 },
    { keys = 100, clients = 16 }
  ),
  section(
    "nodes",
    "nodes (1,000 items, 256 B, 64 clients)",
    "nodes",
    { 1, 3, 5, 7 },
    { keys = 1000, size = 256, clients = 64 }
  ),
  section(
    "connections",
    "connections (1,000 items, 256 B)",
    "clients",
    { 1, 10, 100, 1000, 10000 },
    { keys = 1000, size = 256 }
  ),
}, function()
  print(
    ("%s. Medians of %d rounds of %g s."):format(kit.machine(), options.rounds, options.seconds)
  )
  print(
    "Three nodes unless stated. µs: processor time of all nodes together. MiB: "
      .. "resident memory of the largest node."
  )
  for _, rows in ipairs(tables) do
    kit.markdown(rows)
  end
end)
