-- The host for nginx's Lua module. It uses cosockets, which suspend only their own request, and
-- keeps idle connections in the pool of the nginx worker.
local clock = require "moonclave_client.clock"
local http = require "moonclave_client.http"
local semaphore = require "ngx.semaphore"

local M = {}

local IDLE_MS, IDLE_MAX = 30000, 256 -- limits of the idle connections to each node
local PIECE_BYTES = 65536
local REJECTIONS = { [404] = true, [409] = true, [429] = true } -- the usual statuses of an app

-- Old releases of lua-resty-core have only the wall clock.
local read_clock = require "resty.core.time".monotonic_time or ngx.now

function M.now()
  ngx.update_time()
  return read_clock()
end

function M.sleep(seconds) ngx.sleep(seconds) end

function M.spawn(body) ngx.thread.spawn(body) end

-- nginx logs a raised table, as from a failed `assert`, only as "unknown reason". So the client
-- logs its errors, as cosockets do. An app's rejections are routine, and get a lower level.
function M.report(err)
  local is_routine = REJECTIONS[err.status] and not err.code:find "^no_such_"
  ngx.log(is_routine and ngx.INFO or ngx.ERR, "moonclave: ", tostring(err))
end

function M.tls_problem(node)
  return node.ca_file
    and "nginx does not take ca_file: name the file in lua_ssl_trusted_certificate"
end

local connection = {}
connection.__index = connection

-- Returns the socket, with a timeout that ends at the deadline. A timeout of 0 would mean nginx's
-- default.
function connection:before(deadline)
  self.socket:settimeout(math.max(math.ceil((deadline - M.now()) * 1000), 1))
  return self.socket
end

function connection:send(bytes, deadline) return self:before(deadline):send(bytes) end

function connection:receive(deadline)
  if M.now() >= deadline then return nil, "timeout" end
  return self:before(deadline):receiveany(PIECE_BYTES)
end

function connection:keep() self.socket:setkeepalive(IDLE_MS, IDLE_MAX) end

function connection:close() self.socket:close() end

-- nginx cannot close the connections of a pool. So after a request without a response, its URL gets
-- a pool with the next number, and the idle connections of the old pool expire.
local pool_numbers = {}

local function connect(node, deadline)
  local self = setmetatable({ socket = ngx.socket.tcp() }, connection)
  local name = node.name:find ":" and "[" .. node.name .. "]" or node.name
  -- The pool has its own name, so that it holds no connection whose certificate other code has left
  -- unverified.
  local pool = ("moonclave %d %s"):format(pool_numbers[node.url] or 0, node.url)
  local fine, why = self:before(deadline):connect(name, node.port, { pool = pool })
  if fine and node.tls and self.socket:getreusedtimes() == 0 then
    fine, why = self:before(deadline):sslhandshake(false, node.name, true)
    -- lua-nginx-module 0.10.23 may close the socket for a rejected certificate without returning an
    -- error.
    if fine and not self.socket:getreusedtimes() then
      fine, why = nil, "its certificate was rejected"
    end
  end
  if fine then return self end
  self:close()
  return nil, why
end

-- The request has its own thread, so that the caller can watch it. A cosocket cannot wait in steps,
-- because nginx logs each timeout as an error.
local function send(node, request, deadline)
  local done = semaphore.new()
  local sender = ngx.thread.spawn(function()
    local fine, status, body, sent = pcall(http.request, connect, node, request, deadline)
    done:post()
    return fine, status, body, sent
  end)

  local why = clock.wait(
    M,
    math.huge,
    request.watch,
    function(seconds) return done:wait(seconds) end
  )
  if why then
    ngx.thread.kill(sender) -- This also closes the socket on which the thread waits.
    return nil, why, true
  end

  local _, fine, status, body, sent = ngx.thread.wait(sender)
  if not fine then error(status, 0) end
  return status, body, sent
end

function M.request(node, request, deadline)
  local status, body, sent = send(node, request, deadline)
  if sent then pool_numbers[node.url] = (pool_numbers[node.url] or 0) + 1 end
  return status, body, sent
end

return M
