-- Two ways to wait for a request: block until a socket is readable; or, within a coroutine on luv's
-- loop, yield.
--
-- A waiter has these members:
--   wait(request, deadline)     returns true if the request finished before the deadline
--   resolve(address, deadline)  returns a list of numeric addresses, or nil and the reason
--   set                         holds the channels of the connections
--   close()                     ends the waiter
local channel = require "moonclave.channel"

local M = {}

-- ---- blocking ----

local blocking = {}
blocking.__index = blocking

-- `connections` is the client's map from addresses to connections.
function M.blocking(connections, set)
  return setmetatable(
    { connections = connections, set = set or channel.set(), ready = {} },
    blocking
  )
end

function blocking:close() self.set:close() end

-- The system's resolver has no deadline.
function blocking.resolve(_, address) return channel.resolve(address) end

-- Waits up to `seconds` for the sockets. Callers that get responses may open and close connections,
-- so the loop iterates over a copy of the list.
function blocking:poll(seconds)
  self.set:wait(seconds)
  local ready, count = self.ready, 0
  self.ready = {}
  for _, connection in pairs(self.connections) do
    count = count + 1
    ready[count] = connection
  end
  for i = 1, count do
    ready[i]:dispatch()
    ready[i] = nil
  end
  self.ready = ready
end

function blocking:wait(request, deadline)
  while not request.done do
    local left = deadline - channel.clock()
    if left <= 0 then return false end
    self:poll(left)
  end
  return true
end

-- ---- on luv's loop ----

local loop = {}
loop.__index = loop

-- `uv` is the luv module. Outside a coroutine, calls block as they do without luv. The poll handle
-- does not keep the loop alive (the timer of a waiting call does), and its callback does not keep
-- the client alive.
function M.luv(connections, uv, set)
  local self =
    setmetatable({ uv = uv, blocking = M.blocking(connections, set), timers = {} }, loop)
  self.slot = {
    __close = function(slot) -- runs when the wait ends
      slot.timer:stop()
      slot.request.wake, slot.request, slot.box.thread = nil, nil, nil
      table.insert(self.timers, slot)
    end,
  }
  local weak = setmetatable({ blocking = self.blocking }, { __mode = "v" })
  self.set = self.blocking.set
  self.handle = assert(uv.new_poll(self.set:fd()))
  self.handle:start("r", function()
    if weak.blocking then weak.blocking:poll(0) end
  end)
  self.handle:unref()
  return self
end

-- Only stops the handle. The garbage collector closes the handle and then the set's descriptor, for
-- two reasons. luv (1.44) crashes if a Lua state is closed before the loop has finished closing a
-- handle. And if libuv closes a handle after its descriptor, it stops polling any other file that
-- has reused the descriptor number.
function loop:close() self.handle:stop() end

local function resume(thread)
  if coroutine.status(thread) ~= "suspended" then return end
  local ok, problem = coroutine.resume(thread)
  if not ok then error(debug.traceback(thread, problem), 0) end
end

-- Returns an idle timer, or a new one. luv keeps a reference to the timer's callback, so the
-- callback refers only to `box`, and an idle timer does not keep a coroutine alive.
local function take_timer(self)
  local idle = self.timers[#self.timers]
  if idle then
    self.timers[#self.timers] = nil
    return idle
  end
  local box = {}
  local slot = setmetatable({
    timer = self.uv.new_timer(),
    box = box,
    callback = function()
      if box.thread then resume(box.thread) end
    end,
  }, self.slot)
  return slot
end

function loop:wait(request, deadline)
  if not coroutine.isyieldable() then return self.blocking:wait(request, deadline) end
  local thread = coroutine.running()
  local slot <close> = take_timer(self)
  slot.box.thread, slot.request = thread, request
  request.wake = function() resume(thread) end
  while not request.done do
    local left = deadline - channel.clock()
    if left <= 0 then return false end
    slot.timer:start(math.max(1, math.ceil(math.min(left, 86400) * 1000)), 0, slot.callback)
    coroutine.yield()
  end
  return true
end

local function numbers_of(found, port)
  local resolved = {}
  for i, one in ipairs(found) do
    resolved[i] = (one.family == "inet6" and "[%s]:%d" or "%s:%d"):format(one.addr, port)
  end
  return resolved
end

-- Resolves names on luv's threads.
function loop:resolve(address, deadline)
  local resolved, why, host, port = channel.resolve(address, true)
  if resolved or why then return resolved, why end
  if not coroutine.isyieldable() then return self.blocking:resolve(address) end

  local asked = {}
  local begun, problem = self.uv.getaddrinfo(
    host,
    nil,
    { socktype = "stream" },
    function(err, found)
      asked.err, asked.found, asked.done = err, found, true
      if asked.wake then asked.wake() end
    end
  )
  if not begun then return nil, "the host is not known: " .. tostring(problem) end

  if not self:wait(asked, deadline) then
    return nil, "the host's name was not resolved in time"
  end
  if asked.err then return nil, "the host is not known: " .. tostring(asked.err) end
  return numbers_of(asked.found, port)
end

return M
