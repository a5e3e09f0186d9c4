-- The requests, errors and latency of the app over time, for GET /v1/traffic. Each node keeps its
-- own history in memory, and the node that is asked merges the histories of all members.
--
-- A history has a ring of slots for each range of time. A slot covers `step_ms` of the wall clock,
-- so the slots of different nodes line up. It keeps the buckets of the latency histogram, because
-- percentiles cannot be added.
local M = {}

local RANGES = {
  { step_ms = 5000, slots = 60 }, -- 5 minutes
  { step_ms = 60000, slots = 60 }, -- 1 hour
  { step_ms = 900000, slots = 96 }, -- 24 hours
}
local SETTLED_MS = 2500 -- By this time after a slot begins, every node has added a sample to it.
local FIRST_BOUND_US = 64 -- of the histogram's buckets, as in src/base/histogram.h
local DEPLOYS_MAX = 50
local CALLS_BYTES_MAX, CALL_BYTES = 24000, 100 -- A node's part is sent every second.
local SUMMED = { "calls", "errors", "rejections", "time_us" }

-- ---- the history of one node ----

---Returns an empty history.
function M.new() return { rings = { {}, {}, {} }, deploys = {} } end

local function slot_at(ring, range, wall_ms)
  local number = wall_ms // range.step_ms
  local at, time_ms = number % range.slots, number * range.step_ms
  if not ring[at] or ring[at].time_ms ~= time_ms then
    ring[at] = { time_ms = time_ms, span_ms = 0, requests = 0, errors = 0, buckets = {} }
  end
  return ring[at]
end

local function add_difference(slot, totals, last)
  slot.span_ms = slot.span_ms + totals.uptime_ms - last.uptime_ms
  slot.requests = slot.requests + totals.requests - last.requests
  slot.errors = slot.errors + totals.errors - last.errors
  for i, count in ipairs(totals.latency.counts) do
    local added = count - last.latency.counts[i]
    if added > 0 then slot.buckets[i] = (slot.buckets[i] or 0) + added end
  end
end

---Records what has happened since the previous call.
---@param totals table  { wall_ms, uptime_ms, requests, errors, latency = { counts }, app = { hash,
---                     index } }, with counts since the start of the node. The history keeps it.
function M.sample(history, totals)
  local last = history.last
  history.last, history.since_ms = totals, history.since_ms or totals.wall_ms
  if not last then return end
  for i, range in ipairs(RANGES) do
    add_difference(slot_at(history.rings[i], range, totals.wall_ms), totals, last)
  end
  if totals.app.index ~= last.app.index then
    -- With the earliest possible time, a deploy never appears after the errors that it has caused.
    local deploy = { time_ms = last.wall_ms, index = totals.app.index, hash = totals.app.hash }
    table.insert(history.deploys, 1, deploy)
    history.deploys[DEPLOYS_MAX + 1] = nil
  end
end

local function is_more_important(a, b)
  if a.errors ~= b.errors then return a.errors > b.errors end
  if a.time_us ~= b.time_us then return a.time_us > b.time_us end
  return a.kind .. a.name < b.kind .. b.name
end

---Returns a node's part of the report. Of a very large app it has only the calls with the most
---errors and time.
---@param calls table[]  as in GET /v1/app/stats
function M.part(history, calls)
  local kept, bytes = {}, 0
  table.sort(calls, is_more_important)
  for _, call in ipairs(calls) do
    bytes = bytes + CALL_BYTES + #call.name
    if bytes > CALLS_BYTES_MAX then break end
    kept[#kept + 1] = call
  end
  return {
    calls = kept,
    calls_omitted = #kept < #calls,
    deploys = history.deploys,
    rings = history.rings,
    since_ms = history.since_ms,
  }
end

-- ---- merging ----

local function sorted_values(map, order)
  local list = {}
  for _, value in pairs(map) do
    list[#list + 1] = value
  end
  table.sort(list, order)
  return list
end

local function is_earlier(a, b) return a.time_ms < b.time_ms end

-- Assumes that durations are spread evenly within a bucket. Returns nil if there are none.
local function percentile_us(buckets, percent)
  local total, last = 0, 0
  for i, count in pairs(buckets) do
    total, last = total + count, math.max(last, i)
  end
  local rank = total * percent / 100
  for i = 1, last do
    local count, to_us = buckets[i] or 0, FIRST_BOUND_US << (i - 1)
    local from_us = i > 1 and to_us // 2 or 0
    if count >= rank then return math.floor(from_us + (to_us - from_us) * rank / count) end
    rank = rank - count
  end
end

local function add_slot(samples, slot)
  local sample = samples[slot.time_ms]
    or { time_ms = slot.time_ms, requests_per_s = 0, errors_per_s = 0, buckets = {} }
  samples[slot.time_ms] = sample
  sample.requests_per_s = sample.requests_per_s + slot.requests * 1000 / slot.span_ms
  sample.errors_per_s = sample.errors_per_s + slot.errors * 1000 / slot.span_ms
  for i, count in pairs(slot.buckets) do
    sample.buckets[i] = (sample.buckets[i] or 0) + count
  end
end

local function merge_range(parts, number, now_ms)
  local step_ms, samples = RANGES[number].step_ms, {}
  local span_ms = step_ms * RANGES[number].slots
  for _, part in pairs(parts) do
    for _, slot in pairs(part.rings[number]) do
      local age_ms = now_ms - slot.time_ms
      if age_ms >= SETTLED_MS and age_ms < span_ms then add_slot(samples, slot) end
    end
  end
  for _, sample in pairs(samples) do
    sample.p50_us = percentile_us(sample.buckets, 50)
    sample.p99_us = percentile_us(sample.buckets, 99)
    sample.buckets = nil
  end
  return { step_ms = step_ms, span_ms = span_ms, samples = sorted_values(samples, is_earlier) }
end

local function add_call(calls, call)
  local key = call.kind .. " " .. call.name
  local sum = calls[key] or { kind = call.kind, name = call.name }
  calls[key] = sum
  sum.longest_us = math.max(sum.longest_us or 0, call.longest_us)
  -- Every node runs every command, so the node that has counted the most stands for all.
  local is_replicated = call.kind == "command"
  if is_replicated and call.calls < (sum.calls or 0) then return end
  for _, field in ipairs(SUMMED) do
    sum[field] = call[field] + (not is_replicated and sum[field] or 0)
  end
end

---Returns the response of GET /v1/traffic, from which the dashboard draws its charts:
---{ ranges, deploys, calls, calls_omitted, nodes, unanswered, wall_ms }.
---@param gathered table  { nodes = { ID = part }, unanswered = { ID ... } }
---@param now_ms integer  the wall clock of this node
function M.merge(gathered, now_ms)
  local report = { ranges = {}, unanswered = gathered.unanswered, wall_ms = now_ms }
  local calls, deploys, nodes = {}, {}, {}
  for id, part in pairs(gathered.nodes) do
    nodes[id] = { id = id, since_ms = part.since_ms }
    report.calls_omitted = report.calls_omitted or part.calls_omitted
    for _, call in ipairs(part.calls) do
      add_call(calls, call)
    end
    for _, deploy in ipairs(part.deploys) do
      local known = deploys[deploy.index]
      if not known or is_earlier(deploy, known) then deploys[deploy.index] = deploy end
    end
  end

  for number in ipairs(RANGES) do
    report.ranges[number] = merge_range(gathered.nodes, number, now_ms)
  end
  report.calls = sorted_values(calls, is_more_important)
  report.deploys = sorted_values(deploys, is_earlier)
  report.nodes = sorted_values(nodes, function(a, b) return a.id < b.id end)
  return report
end

return M
