-- The starting situations that many specs of the core share.
local Cluster = require "support.units.raft.cluster"

local M = {}

-- Returns a cluster in which only server a runs. The spec plays ("scripts") the other servers by
-- hand.
function M.played(options)
  options = options or {}
  options.ids, options.run = options.ids or { "a", "b", "c" }, options.run or { "a" }
  return Cluster.new(options)
end

-- A leader whose NOOP is committed, with b and c played.
function M.leader(options)
  local c = M.played(options)
  c:crown "a"
  c.a:persist()
  local last = c.a:status().last_index
  c:ack("b", "a", last)
  c:ack("c", "a", last)
  c:take "b"
  c:take "c"
  return c
end

-- All servers run (a, b and c, unless options.ids says otherwise), and a has just been elected.
function M.elected(options)
  options = options or {}
  options.ids = options.ids or { "a", "b", "c" }
  local c = Cluster.new(options)
  c:elect "a"
  return c
end

-- Returns a cluster two heartbeats after its election.
function M.led(options)
  local c = M.elected(options)
  c:advance(2 * Cluster.HEARTBEAT)
  return c
end

-- The indexes of the entries in a message or a write.
function M.indexes(carrier)
  local list = {}
  for i, entry in ipairs(carrier.entries) do
    list[i] = entry.index
  end
  return list
end

return M
