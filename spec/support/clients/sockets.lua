-- Raw connections for specs about clients that misbehave: they send some bytes, and read only when
-- they are told to.
--
--   local crowd <close> = sockets.crowd()
--   local one = crowd:open(port, "GET / HTTP/1.1\r\n\r\n")
--   one:read_until "\r\n\r\n"
local cluster = require "support.cluster"
local uv = require "luv"

local M = {}

local socket = {}
socket.__index = socket

-- Reads until `done(text)` returns true for all bytes received, or the connection ends. `done` may
-- also be a plain string to find. Returns all bytes received, and whether the connection has ended.
function socket:read_until(done)
  local function is_done()
    if type(done) == "string" then return self.text:find(done, 1, true) end
    return done and done(self.text)
  end
  while not self.ended and not is_done() do
    local timer = uv.new_timer()
    local chunk, late = cluster.await(function(resume)
      timer:start(60000, 0, function() resume(nil, true) end)
      self.stream:read_start(function(_, bytes) resume(bytes) end)
    end)
    timer:close()
    self.stream:read_stop()
    assert(not late, "nothing more comes after: " .. self.text:sub(1, 300))
    self.text, self.ended = self.text .. (chunk or ""), not chunk
  end
  return self.text, self.ended
end

local crowd = {}
crowd.__index = crowd

function M.crowd() return setmetatable({}, crowd) end

-- Connects to a port of 127.0.0.1 or to the path of a unix socket, and begins to send a string or a
-- list of strings. `from` is an optional source address, such as 127.0.0.2.
function crowd:open(port, bytes, from)
  local is_path = type(port) == "string"
  local one = setmetatable(
    { stream = is_path and uv.new_pipe() or uv.new_tcp(), text = "", ended = false },
    socket
  )
  self[#self + 1] = one
  if from then assert(one.stream:bind(from, 0)) end
  local problem = cluster.await(function(resume)
    if is_path then
      one.stream:connect(port, resume)
    else
      one.stream:connect("127.0.0.1", port, resume)
    end
  end)
  assert(not problem, problem)
  if bytes then one.stream:write(bytes, function() end) end
  return one
end

function crowd:close()
  for _, one in ipairs(self) do
    if not one.stream:is_closing() then one.stream:close() end
  end
end
crowd.__close = crowd.close

return M
