-- The reports that a node derives from its status. src/node/script/monitor.c calls these functions,
-- in a Lua state that runs nothing else. A report takes the status and the value `null`, and
-- returns its result and whether HTTP should answer 200 instead of 503.
local errors = require "moonclave.node.monitor.errors"
local failing = require "moonclave.node.monitor.failing".new()
local health = require "moonclave.node.monitor.health"
local invariants = require "moonclave.node.monitor.invariants".new()
local prometheus = require "moonclave.node.monitor.prometheus"
local timezones = require "moonclave.node.monitor.timezones"
local traffic = require "moonclave.node.monitor.traffic"

local M = {}

-- The results that a node which is not ready has of the invariants may be out of date.
local function add_findings(status)
  status.failing_calls = failing:list(status.id)
  status.invariants = status.ready and invariants:results() or {}
end

function M.health(status, null)
  add_findings(status)
  local report = health.report(status, null)
  return report, report.state ~= "unavailable"
end

function M.metrics(status)
  add_findings(status)
  return prometheus.text(status), true
end

---Takes this node's counters. Returns a note for the other members, and whether to send it.
function M.sample_failing(sample) return failing:sample(sample) end

---Takes { from, calls }, the failing calls of another member.
function M.receive_failing(message) failing:receive(message.from, message.calls) end

-- These are for src/node/process/monitor/invariants.c.
function M.set_invariants(statements) invariants:set_app(statements) end
function M.step_invariants(sample) return invariants:step(sample), true end
function M.receive_invariants(note) invariants:receive(note) end

-- The two halves of a report that is gathered from all nodes (src/node/process/monitor/gather.c).
function M.errors() return errors.part(), true end
function M.merge_errors(gathered) return errors.merge(gathered), true end

-- `moonclave log` merges the lines itself, which spares the node's event loop.
function M.log(lines) return { lines = lines }, true end
function M.merge_log(gathered) return gathered, true end

M.note_error = errors.note
M.note_version = errors.note_version

local history = traffic.new()
function M.sample_traffic(totals) traffic.sample(history, totals) end
function M.traffic(stats) return traffic.part(history, stats.calls), true end
function M.merge_traffic(gathered) return traffic.merge(gathered, os.time() * 1000), true end

---Takes the files of each version of the app that the node loads.
M.set_app = timezones.set_app

return M
