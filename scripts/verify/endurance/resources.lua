-- Samples the memory, the open files and the disk space of the nodes, and judges their growth.
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local PAUSE_S, PERIODS = 60, 6
local COLUMN = "%s %.1f/%.1f/%d/%.1f"
local JUDGED_S_MIN = 3600 -- In a shorter run, the logs and the kept keys are still filling up.
local GROWTH_MAX = 1.1 -- of the last third's median over the middle third's

-- `slack` is allowed on top of GROWTH_MAX.
local MEASURES = {
  { name = "memory", title = "memory, MiB", format = "%5.1f", slack = 0 },
  { name = "worker", title = "worker, MiB", format = "%5.1f", slack = 0 },
  { name = "files", title = "open files", format = "%5.0f", slack = 4 },
  { name = "disk", title = "disk, MiB", format = "%5.1f", slack = 0 },
}

local M = {}

local function resident_mib(pid)
  return (cluster.read_file("/proc/" .. pid .. "/status"):match "VmRSS:%s*(%d+)" or 0) / 1024
end

local function count_files(pid)
  local count, scan = 0, uv.fs_scandir("/proc/" .. pid .. "/fd")
  while scan and uv.fs_scandir_next(scan) do
    count = count + 1
  end
  return count
end

-- A leader has more workers and connections than a follower, so the survivor's samples are compared
-- only with those of the same role.
local function group_of(t, name, leads)
  return name ~= t.survivor and "other nodes" or name .. (leads and " leads" or " follows")
end

local function measure(node)
  local pid = node.process.pid
  local found = {
    memory = resident_mib(pid),
    worker = 0, -- the largest of its worker processes
    files = count_files(pid),
    disk = shell.disk_bytes(node.data) / (1 << 20),
  }
  for child in cluster.read_file(("/proc/%d/task/%d/children"):format(pid, pid)):gmatch "%d+" do
    found.worker = math.max(found.worker, resident_mib(child))
  end
  return found
end

-- Returns the sizes of the files in a node's data folder. Numbered files are added up.
local function describe_files(node)
  local bytes, scan = {}, assert(uv.fs_scandir(node.data))
  for name in uv.fs_scandir_next, scan do
    local kind, stat = name:gsub("%d+", "N"), uv.fs_stat(node.data .. "/" .. name)
    bytes[kind] = (bytes[kind] or 0) + (stat and stat.size or 0)
  end
  local parts = {}
  for kind, size in pairs(bytes) do
    table.insert(parts, ("%s %.1f"):format(kind, size / (1 << 20)))
  end
  table.sort(parts)
  return table.concat(parts, ", ")
end

-- Returns a list with the measures of each running node. It also checks that no node has diverged,
-- and restarts a node that has crashed.
local function take_sample(t)
  local sample, columns = {}, {}
  for _, name in ipairs(t.members) do
    local node, status = t.c.nodes[name], t:get(name, "/v1/status")
    if t:report_crash(name) then
      t.c:launch(name)
    elseif status then
      if status.divergence.found > 0 then t:fail("the state of %s has diverged", name) end
      local m, label = measure(node), name .. (status.leads and "*" or " ")
      m.group = group_of(t, name, status.leads)
      table.insert(sample, m)
      table.insert(columns, COLUMN:format(label, m.memory, m.worker, m.files, m.disk))
    end
  end
  t:say("sample  %s", table.concat(columns, "  "))
  t:say("files of %s: %s", t.survivor, describe_files(t.c.nodes[t.survivor]))
  return sample
end

---Prints a sample at regular intervals until the time is over. Returns the list of samples.
function M.run(t)
  local samples = {}
  t:say "samples: node (* leads) memory/largest worker/open files/disk, with sizes in MiB"
  t:every(PAUSE_S * t.pace, function() table.insert(samples, take_sample(t)) end)
  return samples
end

-- Returns a group's median and maximum of a measure in one of `parts` equal parts of the run, or
-- nil if the group has no sample there.
local function summarize(samples, group, name, part, parts)
  local values = {}
  for i = #samples * (part - 1) // parts + 1, #samples * part // parts do
    for _, found in ipairs(samples[i]) do
      if found.group == group then table.insert(values, found[name]) end
    end
  end
  table.sort(values)
  return values[(#values + 1) // 2], values[#values]
end

local function report_row(t, samples, group, m)
  local cells, cell = {}, m.format .. " (" .. m.format .. ")"
  for period = 1, PERIODS do
    local median, max = summarize(samples, group, m.name, period, PERIODS)
    cells[period] = ("%13s"):format(median and cell:format(median, max) or "-")
  end
  local middle = summarize(samples, group, m.name, 2, 3)
  local last = summarize(samples, group, m.name, 3, 3)
  local verdict = not (middle and last and t.seconds >= JUDGED_S_MIN) and "too few samples"
    or last > GROWTH_MAX * middle + m.slack and "grows"
    or "level"
  print(("%-12s %-12s %s  %s"):format(m.title, group, table.concat(cells, " "), verdict))
  if verdict == "grows" then
    t:fail("%s (%s) has grown from %.1f to %.1f", m.title, group, middle, last)
  end
end

---Prints a table of the samples by period. Growth in the last third of the run is a failure.
function M.report(t, samples)
  print(("median (maximum) in each period of %.1f minutes:"):format(t.seconds / 60 / PERIODS))
  for _, m in ipairs(MEASURES) do
    report_row(t, samples, group_of(t, t.survivor, true), m)
    report_row(t, samples, group_of(t, t.survivor, false), m)
    report_row(t, samples, group_of(t), m)
  end
end

return M
