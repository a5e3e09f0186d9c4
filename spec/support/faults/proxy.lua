-- A TCP proxy whose connections can go silent, as when a NAT or a load balancer forgets them. It
-- runs on the loop of support/cluster.lua.
--
--   local link <close> = proxy.to(c.nodes.n1.port, c.claims) -- connect to link.port instead
--   link:silence "dropped"
--
-- There are two kinds of silence. With "dropped", packets vanish without an acknowledgement. With
-- "swallowed", the proxy acknowledges all data and forwards nothing. Neither end of a silent
-- connection learns that the other one has closed it. New connections work.
local cluster = require "support.cluster"
local packets = require "native.packets"
local uv = require "luv"

local M = { SILENCES = { "dropped", "swallowed" } }

local TICK_MS = 10

local Proxy = {}
Proxy.__index = Proxy

local function close(handle)
  if not handle:is_closing() then handle:close() end
end

local function silence_connection(connection, kind)
  if connection.is_silent then return end
  connection.is_silent = true
  if kind == "dropped" then
    packets.drop(connection.near:fileno())
    packets.drop(connection.far:fileno())
  end
end

local function is_affected(self, connection)
  return not self.affects or self.affects(connection.first_data or "")
end

-- Ends a connection on both sides, after the data that was already forwarded.
local function finish(self, connection)
  self.connections[connection] = nil
  for _, socket in ipairs { connection.near, connection.far } do
    if not socket:shutdown(function() close(socket) end) then close(socket) end
  end
end

-- Writes data to one side of a connection. If a silence is due within the data, only the part
-- before it is written.
local function deliver(self, connection, to, data)
  local due = is_affected(self, connection) and self.due
  connection.bytes = connection.bytes + #data
  self.bytes = self.bytes + #data
  local excess = due and connection.bytes - (due.bytes_before[connection] or 0) - due.bytes
  if not excess or excess <= 0 then return to:write(data) end

  to:write(data:sub(1, #data - excess))
  self.due = nil
  self:silence(due.kind)
end

-- Forwards one direction of a connection, at the proxy's speed.
local function forward(self, connection, from, to)
  local timer = uv.new_timer()
  self.handles[#self.handles + 1] = timer

  local function on_data(_, data)
    if connection.is_silent or not self.connections[connection] then return end
    if not data then return finish(self, connection) end
    connection.first_data = connection.first_data or data
    local is_slow = self.bytes_per_second and is_affected(self, connection)
    if not is_slow then return deliver(self, connection, to, data) end

    local at = 1
    from:read_stop()
    timer:start(TICK_MS, TICK_MS, function()
      local size = self.bytes_per_second and self.bytes_per_second * TICK_MS // 1000 or #data
      if not self.connections[connection] then return timer:stop() end
      if not connection.is_silent then
        deliver(self, connection, to, data:sub(at, at + size - 1))
      end
      at = at + size
      if at <= #data then return end
      timer:stop()
      from:read_start(on_data)
    end)
  end
  from:read_start(on_data)
end

local function accept(self, server, target_port)
  local connection = { near = uv.new_tcp(), far = uv.new_tcp(), bytes = 0 }
  table.move({ connection.near, connection.far }, 1, 2, #self.handles + 1, self.handles)
  server:accept(connection.near)
  self.accepted = self.accepted + 1
  if self.is_refusing then return close(connection.near) end

  connection.far:connect("127.0.0.1", target_port, function(problem)
    if problem or self.is_refusing then return close(connection.near), close(connection.far) end
    connection.near:nodelay(true)
    connection.far:nodelay(true)
    self.connections[connection] = true
    forward(self, connection, connection.near, connection.far)
    forward(self, connection, connection.far, connection.near)
  end)
end

---Starts a proxy for a port of 127.0.0.1. `claims` are those of a cluster, or nil.
---
---The proxy has its own `port`. It counts the connections that it has `accepted`, the `bytes` that
---it has forwarded, and its `silences`. Set `bytes_per_second` to slow each direction of each
---connection down. Close the proxy with `proxy:close()` or a `<close>` variable.
---
---To silence or slow down only some connections, set `affects` to a predicate of their first data.
function M.to(target_port, claims)
  local server = uv.new_tcp()
  local self = setmetatable({
    port = cluster.free_port(claims),
    accepted = 0,
    bytes = 0,
    silences = 0,
    connections = {},
    handles = { server },
  }, Proxy)
  assert(server:bind("127.0.0.1", self.port))
  assert(server:listen(1024, function() accept(self, server, target_port) end))
  return self
end

---Makes the connections that are now open silent. `kind` is one of M.SILENCES.
function Proxy:silence(kind)
  assert(kind == "dropped" or kind == "swallowed", kind)
  self.silences = self.silences + 1
  for connection in pairs(self.connections) do
    if is_affected(self, connection) then silence_connection(connection, kind) end
  end
end

---Calls `silence` in the middle of a transfer, when one connection has carried `bytes` more.
function Proxy:silence_after(bytes, kind)
  self.due = { bytes = bytes, kind = kind, bytes_before = {} }
  for connection in pairs(self.connections) do
    self.due.bytes_before[connection] = connection.bytes
  end
end

---Closes all connections, and each new one at once, until `proxy:heal()` is called.
function Proxy:cut()
  self.is_refusing = true
  for connection in pairs(self.connections) do
    finish(self, connection)
  end
end

function Proxy:heal() self.is_refusing = false end

function Proxy:close()
  self.connections = {}
  for _, handle in ipairs(self.handles) do
    close(handle)
  end
end
Proxy.__close = Proxy.close

return M
