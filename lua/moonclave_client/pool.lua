-- The idle connections to a node, for the hosts that have no pool of their own.
local M = {}

local IDLE_MAX = 256

---Keeps a connection for a later request, or closes it if there are enough.
function M.keep(connection)
  local idle = connection.node.idle
  if #idle < IDLE_MAX then
    idle[#idle + 1] = connection
  else
    connection:close()
  end
end

---Returns an idle connection that the node has not closed in the meantime, or nil.
function M.take(node)
  while #node.idle > 0 do
    local connection = table.remove(node.idle)
    if connection:is_quiet() then return connection end
    connection:close()
  end
end

---Closes the idle connections to a node.
function M.close(node)
  while #node.idle > 0 do
    table.remove(node.idle):close()
  end
end

return M
