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

-- Asks each node that has halted to agree to a skip of its entry, as `moonclave repair skip` does.
function M.agree(w)
  for _, node in ipairs(w.nodes) do
    local index = node.host and not node.fatal and node.host:status().halted_at or 0
    if index > 0 then
      node:admin("halt", { index = index, force = true })
      node:iterate()
    end
  end
end

return M
