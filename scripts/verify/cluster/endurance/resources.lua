-- Samples the memory, the open files and the disk space of the nodes, and judges their growth.
local cluster = require "support.cluster"
local shell = require "support.shell"
local testbed = require "support.workloads.testbed"
local uv = require "luv"

local PAUSE_S, PERIODS = 60, 6
local COLUMN = "%s %.1f/%.1f/%d/%.1f"
local JUDGED_S_MIN = 3600 -- In a shorter run, the logs and the kept keys are still filling up.
local GROWTH_MAX = 1.1 -- of the last third's median over the middle third's

local SEGMENT_BYTES = 16 << 20 -- JOURNAL_SEGMENT_BYTES in src/node/store/journal/journal.h
local WARM_UP_WRITES_MAX = 20000

local OTHERS = "other nodes"
local OTHERS_MAX = 2 -- of another node's disk space over the most that the survivor has used

-- `slack` is allowed on top of GROWTH_MAX. The journal and the write-ahead logs need about half an
-- hour to fill up, and begin again when a node is replaced or restarted. The whole disk space of
-- such nodes thus shows their ages rather than a leak, so it is compared with the survivor's.
local MEASURES = {
  { name = "memory", title = "memory, MiB", format = "%5.1f", slack = 0 },
  { name = "worker", title = "worker, MiB", format = "%5.1f", slack = 0 },
  { name = "files", title = "open files", format = "%5.0f", slack = 4 },
  { name = "disk", title = "disk, MiB", format = "%5.1f", slack = 0, refills = true },
  { name = "data", title = "data, MiB", format = "%5.1f", slack = 1 },
}

local M = {}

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
  return name ~= t.survivor and OTHERS or name .. (leads and " leads" or " follows")
end

-- Returns the size in MiB of each file in a node's data folder. Numbered files are added up.
local function file_sizes(node)
  local sizes, scan = {}, uv.fs_scandir(node.data)
  while scan do
    local name = uv.fs_scandir_next(scan)
    if not name then break end
    local kind, stat = name:gsub("%d+", "N"), uv.fs_stat(node.data .. "/" .. name)
    sizes[kind] = (sizes[kind] or 0) + (stat and stat.size or 0) / (1 << 20)
  end
  return sizes
end

local function measure(node)
  local pid = node.process.pid
  local found = {
    memory = testbed.resident_mib(pid),
    worker = 0, -- the largest of its worker processes
    files = count_files(pid),
    disk = shell.disk_bytes(node.data) / (1 << 20),
    data = 0, -- all files but the journal and the write-ahead logs
  }
  for kind, mib in pairs(file_sizes(node)) do
    if kind ~= "journal-N" and not kind:find "%-wal$" then found.data = found.data + mib end
  end
  for child in cluster.read_file(("/proc/%d/task/%d/children"):format(pid, pid)):gmatch "%d+" do
    found.worker = math.max(found.worker, testbed.resident_mib(child))
  end
  return found
end

-- Describes the files in a node's data folder with their sizes.
local function describe_files(node)
  local parts = {}
  for kind, mib in pairs(file_sizes(node)) do
    table.insert(parts, ("%s %.1f"):format(kind, mib))
  end
  table.sort(parts)
  return table.concat(parts, ", ")
end

-- Returns a list with the measures of each running node. It also checks that no node has diverged,
-- and restarts a node that has crashed.
local function take_sample(t)
  local sample, columns = {}, {}
  for _, name in ipairs(t.members) do
    local node, status = t.cluster.nodes[name], t:get(name, "/v1/status")
    if t:report_crash(name) then
      t.cluster:launch(name)
    elseif status then
      if status.divergence.found > 0 then t:fail("the state of %s has diverged", name) end
      local m, label = measure(node), name .. (status.leads and "*" or " ")
      m.group = group_of(t, name, status.leads)
      table.insert(sample, m)
      table.insert(columns, COLUMN:format(label, m.memory, m.worker, m.files, m.disk))
    end
  end
  t:say("sample  %s", table.concat(columns, "  "))
  t:say("files of %s: %s", t.survivor, describe_files(t.cluster.nodes[t.survivor]))
  return sample
end

local function has_full_size_segment(node)
  for name in uv.fs_scandir_next, assert(uv.fs_scandir(node.data)) do
    local stat = name:find "^journal%-" and uv.fs_stat(node.data .. "/" .. name)
    if stat and stat.size >= SEGMENT_BYTES then return true end
  end
  return false
end

---Sends commands, one at a time, until the survivor's journal has a file of the largest size.
---
---The size of the journal's files doubles whenever one fills before a snapshot, an election or a
---change of membership reaches it. Between this test's faults that is rare, so the last doublings
---would otherwise come at any time, and would look like a leak.
function M.warm_up(t)
  local writes = 0
  while not has_full_size_segment(t.cluster.nodes[t.survivor]) do
    assert(
      writes < WARM_UP_WRITES_MAX,
      "the journal's files have not reached their largest size"
    )
    t:call("command/nothing", nil, nil, false)
    writes = writes + 1
  end
  t:say("the journal's files have their largest size after %d commands", writes)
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

-- Returns the verdict on a measure of the nodes that are replaced, and the text of a failure.
local function judge_against_survivor(t, samples, m)
  local _, most = summarize(samples, OTHERS, m.name, 1, 1)
  local _, leading = summarize(samples, group_of(t, t.survivor, true), m.name, 1, 1)
  local _, following = summarize(samples, group_of(t, t.survivor, false), m.name, 1, 1)
  local own = math.max(leading or 0, following or 0)
  if most <= OTHERS_MAX * own then return "bounded" end
  return "grows", ("has reached %.1f, but %s at most %.1f"):format(most, t.survivor, own)
end

-- Returns the verdict on a group's measure, and the text of a failure.
local function judge(t, samples, group, m)
  local middle = summarize(samples, group, m.name, 2, 3)
  local last = summarize(samples, group, m.name, 3, 3)
  if not (middle and last and t.seconds >= JUDGED_S_MIN) then return "too few samples" end
  if m.refills and group == OTHERS then return judge_against_survivor(t, samples, m) end
  if last <= GROWTH_MAX * middle + m.slack then return "level" end
  return "grows", ("has grown from %.1f to %.1f"):format(middle, last)
end

local function report_row(t, samples, group, m)
  local cells, cell = {}, m.format .. " (" .. m.format .. ")"
  for period = 1, PERIODS do
    local median, max = summarize(samples, group, m.name, period, PERIODS)
    cells[period] = ("%13s"):format(median and cell:format(median, max) or "-")
  end
  local verdict, failure = judge(t, samples, group, m)
  print(("%-12s %-12s %s  %s"):format(m.title, group, table.concat(cells, " "), verdict))
  if failure then t:fail("%s (%s) %s", m.title, group, failure) end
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
