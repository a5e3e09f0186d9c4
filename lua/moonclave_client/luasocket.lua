-- The host for an ordinary Lua program: LuaSocket, and LuaSec for https. The sockets are
-- non-blocking, and loops.lua waits for them.
local clock = require "moonclave_client.clock"
local http = require "moonclave_client.http"
local loops = require "moonclave_client.loops"
local pool = require "moonclave_client.pool"
local socket = require "socket"

-- `sleep` and `spawn` depend on the event loop, if any, in which the caller runs.
local M = setmetatable({ now = socket.gettime }, {
  __index = function(_, name) return loops.current()[name] end,
})

local PIECE_BYTES = 65536
local SYSTEM_CERTIFICATES = "/etc/ssl/certs"
-- the extension of a certificate that lists its hosts (RFC 5280, 4.2.1.6)
local ALTERNATIVE_NAMES = "2.5.29.17"

-- LuaSocket has only the wall clock. Linux shows a monotonic one in a file, in steps of 10 ms.
local function uptime()
  local file = assert(io.open "/proc/uptime")
  local seconds, hundredths = file:read():match "(%d+)%.(%d%d)"
  file:close()
  return tonumber(seconds) + tonumber(hundredths) / 100
end
M.monotonic = pcall(uptime) and uptime or nil

-- Returns the id of this process, or nil on a system that does not show it in a file.
function M.process_id()
  local file = io.open "/proc/self/stat"
  if not file then return nil end
  local id = file:read "*n"
  file:close()
  return id
end

local connection = { keep = pool.keep }
connection.__index = connection

-- Waits until an operation that would have blocked can be retried. `why` is the operation's error,
-- and `usual` ("wantread" or "wantwrite") is the meaning of "timeout" for that operation. Fails if
-- the error is final, the deadline has passed, or `watch` ends the wait.
function connection:wait(why, usual, deadline, watch)
  if why == "timeout" then why = usual end
  if why ~= "wantread" and why ~= "wantwrite" then return nil, why end
  why = clock.wait(
    M,
    deadline,
    watch,
    function(seconds) return loops.current().wait(self.socket, why, seconds) end
  )
  return not why, why
end

function connection:send(bytes, deadline, watch)
  local sent = 0
  while true do
    local all, why, last = self.socket:send(bytes, sent + 1)
    if all then return true end
    sent, all, why = last, self:wait(why, "wantwrite", deadline, watch)
    if not all then return nil, why end
  end
end

function connection:receive(deadline, watch)
  while M.now() < deadline do
    local bytes, why, part = self.socket:receive(PIECE_BYTES)
    if bytes or part ~= "" then return bytes or part end
    bytes, why = self:wait(why, "wantread", deadline, watch)
    if not bytes then return nil, why end
  end
  return nil, "timeout"
end

function connection:is_quiet()
  -- After a fork, two processes could receive each other's responses.
  if self.process ~= M.process_id() then return false end
  local _, why = self.socket:receive(1)
  return why == "timeout" or why == "wantread"
end

function connection:close() self.socket:close() end

-- ---- TLS ----

function M.tls_problem(node)
  local found, ssl = pcall(require, "ssl")
  if not found then
    return "https needs LuaSec: install the rock luasec, or the package lua-sec"
  end
  local why
  node.context, why = ssl.newcontext {
    mode = "client",
    protocol = "any",
    verify = "peer",
    options = { "all", "no_sslv3", "no_tlsv1", "no_tlsv1_1" },
    cafile = node.ca_file,
    capath = not node.ca_file and SYSTEM_CERTIFICATES or nil,
  }
  return not node.context and ("%s: %s"):format(node.ca_file or SYSTEM_CERTIFICATES, why)
end

local function is_numeric(name) return name:find "^[%d.]+$" or name:find ":" end

-- Returns true if the certificate is valid for the host name. LuaSec verifies the signature of a
-- certificate, but not its names. A wildcard matches one label (RFC 9525, 6.3).
local function is_for(certificate, name)
  local names = certificate:extensions()[ALTERNATIVE_NAMES] or {}
  local wildcard = not is_numeric(name) and name:gsub("^[^.]+", "*")
  for _, listed in ipairs(names[wildcard and "dNSName" or "iPAddress"] or {}) do
    if listed:lower() == name or listed:lower() == wildcard then return true end
  end
  return false
end

function connection:start_tls(deadline, watch)
  local secure, why = require "ssl".wrap(self.socket, self.node.context)
  if not secure then return nil, why end
  self.socket = secure
  secure:settimeout(0)
  if not is_numeric(self.node.name) then secure:sni(self.node.name) end
  while true do
    local done, problem = secure:dohandshake()
    if done then break end
    done, problem = self:wait(problem, "wantread", deadline, watch)
    if not done then return nil, problem end
  end
  if is_for(secure:getpeercertificate(), self.node.name:lower()) then return true end
  return nil, "its certificate is not for " .. self.node.name
end

-- ---- connecting ----

function connection:open(deadline, watch)
  local fine, why = self.socket:connect(self.node.address, self.node.port)
  if why == "timeout" then
    fine, why = self:wait(why, "wantwrite", deadline, watch)
    -- A second connect reports the result of the first.
    if fine then
      fine, why = self.socket:connect(self.node.address, self.node.port)
    end
  end
  if not fine and why ~= "already connected" then return nil, why end
  self.socket:setoption("tcp-nodelay", true)
  if self.node.tls then return self:start_tls(deadline, watch) end
  return true
end

-- The system's resolver has no deadline.
function M.resolve(node)
  local addresses, why = socket.dns.getaddrinfo(node.name)
  for i, address in ipairs(addresses or {}) do
    addresses[i] = address.addr
  end
  return addresses, why
end

local function connect(node, deadline, watch)
  local idle = pool.take(node)
  if idle then return idle end
  local tcp, problem = socket.tcp()
  if not tcp then return nil, problem end
  tcp:settimeout(0)
  local self = setmetatable({ socket = tcp, node = node, process = M.process_id() }, connection)
  local fine, why = self:open(deadline, watch)
  if fine then return self end
  self:close()
  return nil, why
end

function M.request(node, request, deadline)
  return http.request(connect, node, request, deadline)
end

return M
