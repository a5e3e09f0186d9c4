-- Helpers for the specs of the membership policy.
local M = {}

-- Fires one node's timer until it is the leader, and returns before it has run another event loop
-- iteration or sent anything in its term. `meanwhile`, if given, is called after each request for
-- votes.
function M.elect_at_once(w, id, meanwhile)
  local node = w[id]
  for _ = 1, 50 do
    node:fire_timer()
    for _ = 1, 3 do
      node:iterate()
      if meanwhile then meanwhile() end
      node:flush()
      node:iterate()
      w:deliver_all(function(p) return p.to ~= id end)
      for _, other in ipairs(w.nodes) do
        if other ~= node then other:persist() end
      end
      w:deliver_all(function(p) return p.to == id end)
      if node.host:is_leader() then return end
    end
  end
  error(id .. " is not elected", 2)
end

function M.status(node) return node.host:status().policy end

return M
