-- The nodes that a client knows: their addresses, and their readiness. A node is one address of a
-- URL's host, so the list `client.nodes` grows when a name turns out to have several addresses.
local pool = require "moonclave_client.pool"

local M = {}

local CHECK_S = 0.5 -- the time limit of a readiness check, and the least time between two of them
local ADDRESS_S = 30 -- a host name is resolved again after this time, and after each failure

---Adds a node to a list. `site` has the URL and its parts, which all nodes of that URL share.
function M.add(nodes, site)
  local node =
    { site = site, number = #nodes + 1, idle = {}, resolve_at = 0, check_at = 0, gather_at = 0 }
  nodes[node.number] = setmetatable(node, { __index = site })
end

---Returns the node that is tried after this one.
function M.after(client, node) return client.nodes[node.number % #client.nodes + 1] end

---Returns the name of a node in error messages.
function M.label(node)
  return (node.address or node.name) == node.name and node.url
    or node.url .. " at " .. node.address
end

-- Gives the node an address that no other node of its URL has, and adds nodes for the rest.
local function assign(nodes, node, addresses)
  local taken, count, chosen = {}, 1, nil
  for _, other in ipairs(nodes) do
    if other ~= node and other.site == node.site then
      taken[other.address or ""], count = true, count + 1
    end
  end
  for i, address in ipairs(addresses) do
    if not taken[address] and (not chosen or address == node.address) then chosen = address end
    if i > count then M.add(nodes, node.site) end
  end
  chosen = chosen or addresses[1]
  if chosen ~= node.address then pool.close(node) end
  node.address = chosen
end

---Sends one request to a node. The arguments and results are those of http.request.
function M.request(client, node, request, deadline)
  local host = client.host
  if host.resolve and host.now() >= node.resolve_at then
    local addresses, why = host.resolve(node, deadline, request.watch)
    if addresses then assign(client.nodes, node, addresses) end
    -- A known address may outlast an outage of the name server.
    if not node.address then return nil, why, false end
    node.resolve_at = host.now() + ADDRESS_S
  end
  local status, body, sent = host.request(node, request, deadline)
  -- If this connection has gone silent, the idle ones probably have too.
  if client.closed or not status then pool.close(node) end
  if not status then node.resolve_at = 0 end
  return status, body, sent
end

local function first_ready(client, node, deadline)
  local now = client.host.now
  for _ = 1, #client.nodes do
    if now() >= deadline or client.closed then return nil end
    local request = { method = "GET", path = "/readyz", headers = "", body = "" }
    local status = M.request(client, node, request, math.min(now() + CHECK_S, deadline))
    if status and status < 500 then return node end
    node = M.after(client, node)
  end
end

---Checks before the deadline whether a node is ready, unless another request has just done so.
function M.check(client, node, deadline)
  local began = client.host.now()
  if began < node.check_at or #client.nodes == 1 then return end
  -- A flag would stay set if the host ended this thread during the check.
  node.check_at = began + CHECK_S * #client.nodes
  local ready = first_ready(client, node, deadline)
  node.substitute, node.checked_at = ready ~= node and ready, client.host.now()
  node.check_at = began + CHECK_S
end

---Returns another node that is ready, if this node has failed a check after the time `since`.
function M.substitute(node, since)
  return node.substitute and node.checked_at > since and node.substitute
end

return M
