-- Helpers for the specs of the host's snapshots.
local world = require "unit.node.host.world"

local M = {}

-- Settings with which snapshots are taken only on request.
M.NEVER = { snapshot_log_bytes = 1 << 40, trailing_entries = 0, snapshot_chunk_bytes = 1 << 20 }

-- Returns a world with a single node, which is the leader.
function M.lone(settings)
  local w = world.elected { nodes = 1, settings = settings or M.NEVER }
  w:settle()
  return w
end

-- Submits `count` commands, one after the other, to `node` (by default n1).
function M.write(w, count, size, node)
  for i = 1, count do
    (node or w.n1):submit(("put %d "):format(i) .. ("x"):rep(size or 20))
    w:settle()
  end
end

-- Lets the single node n1 elect itself and apply its log. Returns early if it has a fatal error.
function M.until_fatal(w)
  for _ = 1, 10 do
    if w.n1.fatal then break end
    w.n1:fire_timer()
    w:settle()
  end
end

return M
