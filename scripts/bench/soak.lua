-- The soak test at its full size (spec/support/workloads/soak.lua): make soak MINUTES=60
-- It prints a line for each sample, then a summary, and writes the plot to build/soak.svg. It exits
-- with 1 after a failure, if the cluster did not keep up, or if memory or disk still grew in the
-- last third of the run.
local cluster = require "support.cluster"
local soak = require "support.workloads.soak"
local timeline = require "scripts.bench.support.timeline"

local MIB = 1 << 20
local GROWTH_MAX = 1.1 -- of the last third's peak over the middle third's

local minutes = tonumber(arg[1]) or 60
local plan = {
  seconds = minutes * 60,
  accounts = 1000000,
  commands_per_s = 2000,
  live_queries = 1000,
  stalled_readers = 100,
  scan_s = 10,
  kill_s = math.min(300, minutes * 30),
  sample_s = 10,
}

local function mebibytes(nodes)
  return ("%4d %4d %4d"):format(nodes[1] // MIB, nodes[2] // MIB, nodes[3] // MIB)
end

local printed = 0
local function print_failures(failures)
  for i = printed + 1, math.min(#failures, printed + 5) do
    print("  " .. failures[i])
  end
  printed = #failures
end

function plan.on_sample(sample, result)
  print(
    (
      "%4.0f s  %4.0f commands/s  median %6.1f ms  longest %4.0f ms  memory %s "
      .. "MiB  disk %s MiB"
    ):format(
      sample.time_s,
      sample.commands_per_s,
      sample.median_s * 1000,
      sample.longest_s * 1000,
      mebibytes(sample.memory),
      mebibytes(sample.disk)
    )
  )
  print_failures(result.failures)
  io.flush()
end

local result
cluster.run(function() result = soak(plan) end)
local samples, failures = result.samples, result.failures

-- Returns the most bytes of any node in one third of the run.
local function peak(field, third)
  local max = 0
  for i = #samples * (third - 1) // 3 + 1, #samples * third // 3 do
    max = math.max(max, table.unpack(samples[i][field]))
  end
  return max
end

local rate = result.commands / plan.seconds
print(
  ("%d keyed commands (%.0f a second), %d live results, %d scans, %d kills"):format(
    result.commands,
    rate,
    result.live_results,
    result.scans,
    #result.kills
  )
)
if rate < 0.99 * plan.commands_per_s then
  failures[#failures + 1] = "the cluster did not keep up"
end
for _, field in ipairs { "memory", "disk" } do
  print(
    ("%s of a node, at most, in each third: %s MiB"):format(
      field,
      mebibytes { peak(field, 1), peak(field, 2), peak(field, 3) }
    )
  )
  if peak(field, 3) > GROWTH_MAX * peak(field, 2) then
    failures[#failures + 1] = field .. " did not level off"
  end
end
print_failures(failures)
print(#failures .. " failures")

local function series(title, value)
  local points = { title = title }
  for i, sample in ipairs(samples) do
    points[i] = { sample.time_s / 60, value(sample) }
  end
  return points
end

local function panel_of_nodes(title, field)
  local panel = { title = title }
  for i = 1, 3 do
    panel[i] = series("n" .. i, function(sample) return sample[field][i] / MIB end)
  end
  return panel
end

local marks = {}
for i, kill in ipairs(result.kills) do
  marks[i] = { kill.time_s / 60, kill.leader and "L" or "F" }
end
cluster.write_file(
  cluster.program:match "^(.*)/" .. "/soak.svg",
  timeline({
    panel_of_nodes("resident memory, MiB", "memory"),
    panel_of_nodes("data folder, MiB", "disk"),
    {
      title = "keyed commands a second",
      series(nil, function(sample) return sample.commands_per_s end),
    },
    {
      title = "delay of a command, ms",
      series("median", function(sample) return sample.median_s * 1000 end),
      series("longest", function(sample) return sample.longest_s * 1000 end),
    },
  }, minutes, marks, "minutes; L and F mark a kill of the leader and of a follower")
)
os.exit(#failures == 0)
