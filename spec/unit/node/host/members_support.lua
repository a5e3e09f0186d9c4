-- Helpers for the specs of cluster membership.
local M = {}

-- Starts an uninitialized node that is in no other node's list of peers. `options` are those of
-- world:add.
function M.newcomer(w, id, options)
  options = options or {}
  options.address = "127.0.0.1:" .. 5000 + tonumber(id:match "%d+")
  options.join = options.join or { w.peers[1] }
  return w:add(id, options):start()
end

-- Starts a new node, connects it, and waits long enough for it to be admitted.
function M.join(w, id, options)
  local node = M.newcomer(w, id, options)
  w:connect_all()
  w:advance(100)
  w:connect_all()
  w:advance(1500)
  return node
end

-- Returns the members and their roles as this node knows them, such as "n1 voter, n2 learner".
function M.roles(node)
  local list = {}
  for _, member in ipairs(node.host:members()) do
    list[#list + 1] = member.id .. " " .. member.role
  end
  return table.concat(list, ", ")
end

-- Advances time until the request is answered, and returns the reply's code and body.
function M.done(w, node, request_id)
  for _ = 1, 100 do
    if node:reply_to(request_id) then return node:reply_to(request_id) end
    w:advance(50)
  end
  error("no answer", 2)
end

return M
