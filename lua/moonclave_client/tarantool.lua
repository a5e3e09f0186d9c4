-- The host for Tarantool, where the name "socket" belongs to a module of its own, so LuaSocket
-- cannot be loaded. Its HTTP client suspends only the calling fiber, and keeps the idle
-- connections.
local clock = require "clock"
local fiber = require "fiber"
local http = require "http.client"

local M = { now = clock.monotonic, sleep = fiber.sleep, spawn = fiber.create }

-- Tarantool's statuses for a bad certificate, and for no connection
local NOT_SENT = { [495] = true, [595] = true }

function M.tls_problem() end

function M.post(node, request, deadline)
  local headers = {}
  for name, value in request.headers:gmatch "([^:]+): ([^\r]*)\r\n" do
    headers[name] = value
  end
  local fine, response = pcall(http.post, node.url .. request.path, request.body, {
    headers = headers,
    proxy = "",
    timeout = math.max(deadline - M.now(), 0.001),
    ca_file = node.ca_file,
    follow_location = false,
  })
  if not fine then
    fiber.testcancel()
    return nil, tostring(response), true
  end
  if response.body then return response.status, response.body end
  return nil, tostring(response.reason), not NOT_SENT[response.status]
end

return M
