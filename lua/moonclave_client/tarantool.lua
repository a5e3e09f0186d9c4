-- The host for Tarantool, where the name "socket" belongs to a module of its own, so LuaSocket
-- cannot be loaded. Its HTTP client suspends only the calling fiber. It asks the node to close each
-- connection, so there are no idle ones that could go silent.
local clock = require "moonclave_client.clock"
local fiber = require "fiber"
local http = require "http.client"
local socket = require "socket"

local M = { now = require "clock".monotonic, sleep = fiber.sleep, spawn = fiber.create }

-- Tarantool's statuses for a bad certificate, and for no connection
local NOT_SENT = { [495] = true, [595] = true }

-- Tarantool counts a timeout from the start of the event loop's iteration, which is long ago if the
-- program has computed since then.
local function timeout_until(deadline) return math.max(deadline - fiber.clock(), 0.001) end

function M.tls_problem() end

-- The HTTP client checks a certificate against the host in the URL, so https must use the name.
function M.resolve(node, deadline)
  if node.tls then return { node.name } end
  local seconds = timeout_until(deadline)
  local addresses = socket.getaddrinfo(node.name, node.port, seconds, { type = "SOCK_STREAM" })
  if not addresses or #addresses == 0 then return nil, "its name cannot be resolved" end
  for i, address in ipairs(addresses) do
    addresses[i] = address.host
  end
  return addresses
end

local function send(node, request, deadline)
  local headers = { host = node.authority }
  for name, value in request.headers:gmatch "([^:]+): ([^\r]*)\r\n" do
    headers[name] = value
  end
  local format = node.address:find ":" and "http://[%s]:%d%s" or "http://%s:%d%s"
  local url = node.tls and node.url or format:format(node.address, node.port, node.prefix)
  return http.request(request.method, url .. request.path, request.body, {
    headers = headers,
    proxy = "",
    timeout = timeout_until(deadline),
    ca_file = node.ca_file,
    follow_location = false,
  })
end

-- The request has its own fiber, so that the caller can watch it.
function M.request(node, request, deadline)
  local done, fine, response = fiber.channel(1), nil, nil
  local sender = fiber.create(function()
    fine, response = pcall(send, node, request, deadline)
    done:put(true)
  end)
  local why = clock.wait(
    M,
    deadline,
    request.watch,
    function(seconds) return done:get(seconds) end
  )
  if sender:status() ~= "dead" then sender:cancel() end
  if why or not fine then return nil, why or tostring(response), true end
  if response.body then return response.status, response.body end
  return nil, tostring(response.reason), not NOT_SENT[response.status]
end

return M
