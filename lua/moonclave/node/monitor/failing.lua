-- Finds the commands, queries and routes that keep failing through a bug of the app, on any node.
-- src/node/process/monitor/failing.c supplies the counters, and carries the findings between the
-- nodes.
--
-- An incident of a call begins with its first failure on a node, and lasts until the call has
-- recovered there, or the node loads an app. Incidents count failures instead of measuring a rate,
-- so they also reveal a call that is rare, or that fails for only a few of its many callers.
--
-- All names come from the app's source, so clients cannot make these tables grow.
local M = {}

local FAILURES_MIN = 5 -- in the incidents of all nodes together
local RECOVERY_MS, RECOVERY_SUCCESSES = 60000, 100
local FORGET_MS = 25 * 3600000 -- long enough for a call that is made once a day
local NOTE_LIFETIME_MS = 10000
local NOTE_CALLS_MAX, NAME_BYTES_MAX = 200, 200 -- a note fits in the smallest frame_bytes_max

local tracker = {}
tracker.__index = tracker

---Returns a tracker that knows of no failures.
function M.new() return setmetatable({ calls = {}, incidents = {}, notes = {} }, tracker) end

local function key_of(call) return call.kind .. " " .. call.name end

local function is_worse(a, b)
  if a.failures ~= b.failures then return a.failures > b.failures end
  return key_of(a) < key_of(b)
end

-- A call that has always failed proves its recovery with one success. Any other call needs many,
-- because the affected callers may not have returned yet.
local function has_ended(incident, successes, now_ms)
  local quiet_ms = now_ms - incident.failed_ms
  local always_failed = incident.failures >= FAILURES_MIN
    and incident.successes_at_last == incident.successes_at_first
  local needed = always_failed and 1 or RECOVERY_SUCCESSES
  return quiet_ms >= FORGET_MS
    or quiet_ms >= RECOVERY_MS and successes - incident.successes_at_last >= needed
end

-- Returns the incident of a call after a sample, or nil. `before` is the call's previous sample.
local function next_incident(before, call, sample)
  local incident, successes = before.incident, call.calls - call.errors - call.rejections
  if call.bugs > before.bugs then
    incident = incident
      or { failures = 0, since_ms = sample.wall_ms, successes_at_first = successes }
    incident.failures = incident.failures + call.bugs - before.bugs
    incident.failed_ms, incident.successes_at_last = sample.now_ms, successes
  end
  return incident and not has_ended(incident, successes, sample.now_ms) and incident or nil
end

local function previous_sample(self, call)
  -- Before its first sample, the node has replayed commands that may have failed long ago.
  if not self.now_ms and call.kind == "command" then return call end
  local before = self.calls[key_of(call)]
  return before and before.generation == call.generation and before or { bugs = 0 }
end

---Takes this node's counters. Returns a note for the other members, and whether to send it.
---@param sample table  { now_ms, wall_ms, calls }. `now_ms` is monotonic. `calls` has the rows of
---                     /v1/app/stats with bugs, and a `generation` that changes at each reset.
function tracker:sample(sample)
  local calls, incidents = {}, {}
  for _, call in ipairs(sample.calls) do
    call.incident = next_incident(previous_sample(self, call), call, sample)
    calls[key_of(call)] = call
    if call.incident then
      incidents[#incidents + 1] = {
        kind = call.kind,
        name = call.name:sub(1, NAME_BYTES_MAX),
        failures = call.incident.failures,
        since_ms = call.incident.since_ms,
      }
    end
  end

  for id, note in pairs(self.notes) do
    if sample.now_ms - note.received_ms > NOTE_LIFETIME_MS then self.notes[id] = nil end
  end

  table.sort(incidents, is_worse)
  local must_send = #incidents > 0 or #self.incidents > 0
  self.calls, self.incidents, self.now_ms = calls, incidents, sample.now_ms
  return { failing_calls = table.move(incidents, 1, NOTE_CALLS_MAX, 1, {}) }, must_send
end

local function is_incident(value)
  return type(value) == "table"
    and type(value.kind) == "string"
    and type(value.name) == "string"
    and math.type(value.failures) == "integer"
    and math.type(value.since_ms) == "integer"
end

---Takes the `failing_calls` of another member's note, and ignores anything malformed in them.
---The tracker must have had a sample.
function tracker:receive(id, incidents)
  local note = { received_ms = self.now_ms }
  for _, incident in ipairs(type(incidents) == "table" and incidents or {}) do
    if #note < NOTE_CALLS_MAX and is_incident(incident) then note[#note + 1] = incident end
  end
  self.notes[id] = note
end

local function merge(calls, id, incidents)
  for _, one in ipairs(incidents) do
    local call = calls[key_of(one)]
      or { kind = one.kind, name = one.name, failures = 0, since_ms = one.since_ms, nodes = {} }
    calls[key_of(one)] = call
    -- Every node runs every command, but only one node serves a query or a route.
    call.failures = one.kind == "command" and math.max(call.failures, one.failures)
      or call.failures + one.failures
    call.since_ms = math.min(call.since_ms, one.since_ms)
    table.insert(call.nodes, id)
  end
end

---Returns the calls that keep failing in the cluster, the one with the most failures first. Each is
---{ kind, name, failures, since_ms, nodes }, with a Unix time and a sorted list of ids.
---@param own_id string  the id of this node
function tracker:list(own_id)
  local calls, list = {}, {}
  merge(calls, own_id, self.incidents)
  for id, note in pairs(self.notes) do
    merge(calls, id, note)
  end
  for _, call in pairs(calls) do
    table.sort(call.nodes)
    if call.failures >= FAILURES_MIN then list[#list + 1] = call end
  end
  table.sort(list, is_worse)
  return list
end

return M
