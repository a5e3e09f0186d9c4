-- Partitions a real cluster without privileges. Each node advertises the address of a relay. During
-- a partition, the relays hold back the bytes between the two sides, and deliver them afterwards,
-- as TCP does. Clients and tools still reach all nodes.
local cluster = require "support.cluster"
local shell = require "support.shell"
local uv = require "luv"

local M = {}
local Network = {}
Network.__index = Network

-- Returns the system's table of TCP sockets, as read after `link` was accepted. With thousands of
-- sockets, reading it for each link would stall the relays until all nodes connect again, for ever.
local function socket_table(network, link)
  if network.read_ns < link.accepted_ns then
    network.read_ns = uv.hrtime()
    network.socket_table = shell.read "/proc/net/tcp"
  end
  return network.socket_table
end

-- Returns the name of the node that has opened a connection, or false for any other process.
-- This blocks all relays, so it reads /proc itself: `ss -p` is too slow on a busy machine.
local function owner(network, link)
  local established = (":%04X 0100007F:%04X 01"):format(link.peer.port, link.relay_port)
  local text = socket_table(network, link)
  local _, last = text:find(established, 1, true)
  local inode = last and text:match("^" .. (" +%S+"):rep(5) .. " +(%d+)", last + 1)
  if not inode then return false end

  local socket = ("socket:[%s]"):format(inode)
  for name, node in pairs(network.c.nodes) do
    local folder = ("/proc/%d/fd/"):format(node.process.pid)
    local scan = uv.fs_scandir(folder)
    if scan then
      for descriptor in uv.fs_scandir_next, scan do
        if uv.fs_readlink(folder .. descriptor) == socket then return name end
      end
    end
  end
  return false
end

local function is_cut(network, link)
  if not network.minority then return false end
  if link.from == nil then link.from = link.peer and owner(network, link) end
  return link.from and network.minority[link.from] ~= network.minority[link.to]
end

local function close(socket)
  if not socket:is_closing() then socket:close() end
end

local function copy(network, link, source, target)
  source:read_start(function(_, bytes)
    local function deliver()
      if target:is_closing() then return close(source) end
      if bytes then return target:write(bytes) end
      close(source)
      if not target:shutdown(function() close(target) end) then close(target) end
    end
    if not is_cut(network, link) then return deliver() end
    table.insert(network.held, deliver)
  end)
  source:nodelay(true)
end

local function accept(network, server, name)
  local caller, node = uv.new_tcp(), uv.new_tcp()
  network.sockets[caller], network.sockets[node] = true, true
  server:accept(caller)
  local link = { to = name, peer = caller:getpeername(), accepted_ns = uv.hrtime() }
  link.relay_port = server:getsockname().port
  node:connect("127.0.0.1", network.c.nodes[name].port, function(problem)
    if problem then return close(caller), close(node) end
    copy(network, link, caller, node)
    copy(network, link, node, caller)
  end)
end

---Puts a relay in front of each node of a cluster that is not yet started. A `<close>` variable
---closes the relays.
function M.new(c)
  local network, addresses, peers =
    setmetatable({ c = c, held = {}, sockets = {}, read_ns = 0 }, Network), {}, {}
  for i, name in ipairs(c.names) do
    local server, port = uv.new_tcp(), cluster.free_port(c.claims)
    network.sockets[server] = true
    assert(server:bind("127.0.0.1", port))
    assert(server:listen(128, function() accept(network, server, name) end))
    addresses[name] = "127.0.0.1:" .. port
    peers[i] = name .. "=" .. addresses[name]
  end

  local arguments = c.arguments
  function c.peers() return table.concat(peers, ",") end
  function c.arguments(_, name) return arguments(c, name, { "--advertise=" .. addresses[name] }) end
  return network
end

---Separates two nodes, or one node that is named twice, from the others.
function Network:cut(first, second) self.minority = { [first] = true, [second] = true } end

---Ends the partition. Returns the number of writes that it has held back.
function Network:heal()
  local count = #self.held
  for _, deliver in ipairs(self.held) do
    deliver()
  end
  self.minority, self.held = nil, {}
  return count
end

function Network:__close()
  for socket in pairs(self.sockets) do
    close(socket)
  end
end

return M
