-- Decides when this node checks which of the app's invariants, and keeps the cluster's results.
-- src/node/process/monitor/invariants.c runs the SELECTs, and carries the notes.
--
-- One node checks, and sends its results to the others every second. Any node begins to check when
-- it has not heard from a more suitable one for a while. Two may briefly check at once, which
-- only wastes time.
local head = require "moonclave.node.monitor.head"

local M = {}

M.ROWS_MAX = 1000 -- A check ends when it has found this many rows.

local COUNT = "SELECT count(*) AS n FROM (SELECT 1 FROM (%s) LIMIT %d)"
local ALL = -1 -- the set of all tables
local REST_FACTOR, REST_MS_MIN = 20, 1000
local NOTE_MS, SILENCE_MS = 900, 3000 -- The leader waits for twice that silence.
local STUCK_MS = 90000 -- longer than a SELECT may run
local ERROR_BYTES_MAX = 200 -- so that a note fits in the smallest frame_bytes_max

---@class monitor.InvariantResult
---@field index integer The check has seen at least the rows of this log index; 0: none has ended.
---@field rows? integer How many rows break the invariant; nil: that is not known.
---@field error? string Why the last check has failed. It may contain the values of rows.
---@field is_slow? boolean The last check has not ended in time.
---@field waited_ms integer For how long a check has been due.

---@class monitor.Invariants
---@field all table<string, table>
---@field running? table The invariant whose SELECT has not ended.
---@field rank? string This node's. The node with the lowest rank checks.
---@field app_index? integer
---@field generation? integer
---@field now_ms? integer
---@field yielded_ms? integer When this node last had a reason to leave the checks to another.
---@field sent_ms integer
local tracker = {}
tracker.__index = tracker

---@return monitor.Invariants
function M.new() return setmetatable({ all = {}, sent_ms = 0 }, tracker) end

---Takes the invariants of each app that the node loads, and makes them due. An unchanged one keeps
---its result until then, so that a deploy does not hide it.
---@param statements? table<string, string>
function tracker:set_app(statements)
  local all = {}
  for name, sql in pairs(statements or {}) do
    local old = self.all[name]
    local result = old and old.sql == sql and old.result or { index = 0, waited_ms = 0 }
    all[name] =
      { sql = sql, result = result, changed = ALL, tables = ALL, weight = 0, ended_ms = 0 }
  end
  self.yielded_ms = next(self.all) and self.yielded_ms
  self.all = all
end

local function finish(invariant, outcome, now_ms)
  local body = outcome.body or { code = "unavailable" }
  invariant.ended_ms, invariant.weight = now_ms, math.sqrt(outcome.took_us / 1000)
  invariant.tables = outcome.tables
  if body.code or outcome.reads_clock then
    invariant.changed, invariant.tables = ALL, ALL
  end
  if body.code == "unavailable" or body.code == "corrupt" then return end -- faults of this node

  -- A failed check shows neither that the invariant holds, nor that it has been repaired.
  local before = invariant.result.rows
  invariant.due_ms = nil
  invariant.result = {
    index = invariant.index,
    rows = not body.code and body[1].n or before ~= 0 and before or nil,
    error = body.code and head(body.message, ERROR_BYTES_MAX),
    is_slow = body.code == "timeout",
    waited_ms = 0,
  }
end

-- Returns the invariant that has been due for longest. Each rests in proportion to the square root
-- of its cost, which keeps the sum below 1 / REST_FACTOR without letting a slow one delay the quick
-- ones much.
local function most_due(self, is_checker)
  local weights, first, first_ms = 0, nil, math.huge
  for _, one in pairs(self.all) do
    weights = weights + one.weight
  end

  for _, one in pairs(self.all) do
    local at_ms = one.ended_ms + math.max(REST_FACTOR * one.weight * weights, REST_MS_MIN)
    local is_due = one.changed & one.tables ~= 0 and at_ms <= self.now_ms
    one.due_ms = is_checker and (one.due_ms or is_due and self.now_ms)
    if one.due_ms then one.result.waited_ms = self.now_ms - one.due_ms end
    if is_checker and is_due and at_ms < first_ms then
      first, first_ms = one, at_ms
    end
  end
  return first
end

---Takes a sample of this node, as write_sample in invariants.c makes it. Returns the statement to
---start and the note to send, each of which may be missing.
---@param sample table
---@return { select?: string, note?: table }
function tracker:step(sample)
  local now_ms, step = sample.now_ms, {}
  local changed = sample.generation == self.generation and sample.changed or ALL
  self.now_ms, self.app_index, self.generation = now_ms, sample.app_index, sample.generation
  for _, one in pairs(self.all) do
    one.changed = one.changed | changed
  end
  if sample.outcome then
    finish(self.running, sample.outcome, now_ms)
    self.running = nil
  end

  local is_stuck = self.running and now_ms - self.running.began_ms > STUCK_MS
  local unfitness = ((is_stuck or not sample.can_read) and 2 or 0) + (sample.leads and 1 or 0)
  self.rank = unfitness .. " " .. sample.id
  self.yielded_ms = sample.is_ready and self.yielded_ms or now_ms
  local silence_ms = sample.is_alone and 0 or sample.leads and 2 * SILENCE_MS or SILENCE_MS
  local is_checker = sample.is_ready and now_ms - self.yielded_ms >= silence_ms

  local due = most_due(self, is_checker)
  if due and not self.running then
    due.changed, due.index, due.began_ms = 0, sample.applied, now_ms
    self.running, step.select = due, COUNT:format(due.sql, M.ROWS_MAX)
  end
  if is_checker and now_ms - self.sent_ms >= NOTE_MS then
    self.sent_ms = now_ms
    step.note = { invariants = self:results(), app_index = self.app_index, rank = self.rank }
  end
  return step
end

---Takes the note of another member.
---@param note table
function tracker:receive(note)
  if note.app_index ~= self.app_index then return end
  local yields = note.rank < self.rank
  if yields then self.yielded_ms = self.now_ms end
  for name, result in pairs(note.invariants) do
    local one = self.all[name]
    if one and (result.index >= one.result.index or yields and result.index > 0) then
      one.result = result
    end
  end
end

---Returns the newest results that this node knows, by name.
---@return table<string, monitor.InvariantResult>
function tracker:results()
  local results = {}
  for name, one in pairs(self.all) do
    results[name] = one.result
  end
  return results
end

return M
