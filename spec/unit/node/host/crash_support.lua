-- Helpers for the specs of log entries that crash a node.
local M = {}

-- Ends the node's process, if it still runs, and starts a new one on the same disk.
function M.again(w, node, changes)
  node:restart(changes)
  w:connect_all()
  w:advance(300)
end

-- Restarts every node that has crashed, until no node crashes any more.
function M.die_twice(w)
  for _ = 1, 20 do
    local died = false
    for _, node in ipairs(w.nodes) do
      if node.fatal then
        assert(node.fatal.code == "internal", node.fatal.text)
        died = true
        M.again(w, node)
      end
    end
    w:advance(5000)
    for _, node in ipairs(w.nodes) do
      died = died or node.fatal ~= nil
    end
    if not died then return end
  end
  error "the nodes keep crashing"
end

return M
