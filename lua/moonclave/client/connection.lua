-- The connection to one address, and the requests that wait for responses on it. A new connection
-- starts to connect at once. Requests that are made before it is open are queued, and can still be
-- cancelled. If the node rejects the client's secret or token, the connection closes with
-- `unauthorized` set.
--
-- A request is a table { method, params }. When it ends, `done` is set, and `outcome` is one of:
--   "answered"   `err` and `result` hold the response
--   "unsent"     the request was certainly not sent completely, or only to a node of another
--                cluster; `why` gives the reason
--   "lost"       the request may have arrived, but no response will come; `why` gives the reason
--
-- A request for which a call waits also has the field `connection`.
--
-- If the request has a start time in `began`, `took` is set to the elapsed seconds. Then the
-- request's `wake` function is called, if it has one. That function may use or close this
-- connection.
local channel = require "moonclave.channel"

local connection = {}
connection.__index = connection

-- A node answers this request at once, even while it runs a long command or query.
local PROBE, NO_PARAMS = "members", "\x90"

-- A connection is closed if nothing arrives for this long after a probe. The second limit applies
-- if no call waits on the connection, so that closing it costs only a handshake.
local SILENCE_S, SILENCE_S_UNUSED = 10, 2
-- A probe cannot overtake the requests before it, and a node sends nothing while it receives them.
-- The first limit is therefore extended by the time that those requests take at this speed.
local BYTES_PER_S_MIN = 10000

-- Starts connecting to all resolved addresses at once, since some addresses of a name may be dead.
-- Returns false if none could be started.
local function open_all(self, resolved, token)
  for _, target in ipairs(resolved) do
    local candidate, why = channel.open(target, token)
    local state, problem
    if candidate then
      state, problem = candidate:state()
    end
    if candidate and state ~= "closed" then
      self.set:add(candidate)
      self.candidates[#self.candidates + 1] = candidate
    else
      self.why = why or problem
    end
  end
  self.channel = self.candidates[1]
  return self.channel ~= nil
end

-- Returns true if the node behind an open candidate has responded. The kernel accepts connections
-- for a frozen process too.
local function responds(self, candidate)
  if self.probed[candidate] then return candidate:next() ~= nil end
  self.probed[candidate], self.last_id = true, candidate:send(PROBE, NO_PARAMS)
  candidate:flush()
  return false
end

-- Returns the first usable channel, after closing the others; or false and the number of those that
-- are still connecting.
local function first_open(self)
  local left = {}
  for _, candidate in ipairs(self.candidates) do
    local state, why, unauthorized = candidate:state()
    if state == "open" and (#self.candidates == 1 or responds(self, candidate)) then
      for _, other in ipairs(self.candidates) do
        if other ~= candidate then other:close() end
      end
      return candidate
    elseif state == "closed" then
      self.why, self.unauthorized = why, self.unauthorized or unauthorized
    else
      left[#left + 1] = candidate
    end
  end
  self.candidates = left
  return false, #left
end

-- Starts a connection to an address. `resolved` lists its numeric addresses, `set` holds the
-- channels that the client waits for, and `token` (optional) authenticates the client. Returns nil
-- and the reason if no address accepts connections.
function connection.new(address, resolved, set, token)
  local self = setmetatable({
    address = address,
    token = token,
    state = "connecting",
    candidates = {},
    probed = {},
    set = set,
    pending = {},
    count = 0,
    unsent = {},
    last_id = 0,
    sent_offset = 0, -- the end of the last request
    answered_offset = 0, -- the end of the last request that the node has certainly read
  }, connection)
  self.dispatch_end = setmetatable({}, { __close = function() self.dispatching = false end })
  if not open_all(self, resolved, token) then return nil, self.why end
  self:dispatch()
  return self
end

local function finish(request, outcome, why)
  request.done, request.outcome, request.why = true, outcome, why
  request.took = request.began and channel.clock() - request.began
  local wake = request.wake
  if wake then wake(request) end
end

local function send(self, request)
  local state, why = self.channel:state()
  if state == "closed" then return finish(request, "unsent", why) end
  local id, end_offset = self.channel:send(request.method, request.params)
  request.id, request.end_offset = id, end_offset
  self.pending[id] = request
  self.last_id, self.sent_offset = id, end_offset
  self.count = self.count + 1
end

-- Returns false if the connection is closed or silent, even if that was not noticed until now.
function connection:alive()
  self:close_if_silent()
  if self.state == "open" and self.count == 0 then
    self.channel:work()
    self:dispatch()
  end
  return self.state == "connecting" or self.state == "open" and self.channel:state() ~= "closed"
end

function connection:submit(request)
  if self.state == "closed" then return finish(request, "unsent", self.why) end
  if self.state == "connecting" then
    self.unsent[#self.unsent + 1] = request
    return
  end
  send(self, request)
  if not self.dispatching then self:flush() end
end

function connection:flush()
  self.channel:flush()
  if self.channel:state() == "closed" then self:dispatch() end
end

-- Asks the node for a sign of life, unless that was already done after its last response.
function connection:probe()
  if self.probed_at then return end
  self.probed_at = channel.clock()
  self.heard_at, self.received = self.probed_at, self.channel:received()
  self.upload_s = (self.sent_offset - self.answered_offset) / BYTES_PER_S_MIN
  self:submit { method = PROBE, params = NO_PARAMS }
end

-- Returns the seconds for which a probe has been waiting for any response, or 0.
function connection:silent_s() return self.probed_at and channel.clock() - self.probed_at or 0 end

local function has_waiting_call(self)
  for _, requests in ipairs { self.pending, self.unsent } do
    for _, request in pairs(requests) do
      if request.connection then return true end
    end
  end
  return false
end

-- Closes the connection if the node has not sent a single byte for too long after a probe. TCP does
-- not notice this if a proxy acknowledges the data, and TCP_USER_TIMEOUT would also end an upload
-- that a proxy forwards slowly.
function connection:close_if_silent()
  if self:silent_s() < SILENCE_S_UNUSED or self.state == "closed" then return end

  -- This program may have been busy or paused while the response arrived.
  self.channel:work()
  self:dispatch()
  local now, received = channel.clock(), self.channel:received()
  if received ~= self.received then
    self.heard_at, self.received = now, received
  end

  local limit_s = has_waiting_call(self) and SILENCE_S + self.upload_s or SILENCE_S_UNUSED
  if now - self.heard_at < limit_s or not self.probed_at then return end
  self:close(("the connection has been silent for %.0f s"):format(now - self.heard_at))
end

-- Cancels a request that is still queued. Returns true if the request was not sent, and so never
-- will be.
function connection:cancel(request)
  for i, queued in ipairs(self.unsent) do
    if queued == request then
      table.remove(self.unsent, i)
      return true
    end
  end
  return false
end

-- Drops a request that nobody waits for any more. Its response will be ignored.
function connection:forget(request)
  if not request.id or self.pending[request.id] ~= request then return end
  self.pending[request.id] = nil
  self.count = self.count - 1
end

-- The responses of methods with these prefixes contain the app's data, so their nulls are kept.
local KEEPS_NULLS =
  { command = true, query = true, live = true, state = true, console = true, log = true }

-- Removes nulls: in a node's own responses they stand for unknown values.
local function without_nulls(value)
  for key, inner in pairs(type(value) == "table" and value or {}) do
    if inner == channel.null then
      value[key] = nil
    else
      without_nulls(inner)
    end
  end
  return value
end

local function is_from_another_cluster(err)
  return type(err) == "table"
    and err.code == "id_mismatch"
    and err.cluster ~= nil
    and err.rejected == nil
end

local function deliver_responses(self)
  local id, err, result = self.channel:next()
  while id do
    self.probed_at = nil
    local request = self.pending[id]
    if request then
      if not KEEPS_NULLS[request.method:match "^%l*"] then without_nulls(result) end
      self.pending[id] = nil
      self.count = self.count - 1
      self.answered_offset = math.max(self.answered_offset, request.end_offset)

      if is_from_another_cluster(err) then
        request.other_cluster = err.cluster
        finish(request, "unsent", err.message)
      else
        request.err, request.result = err, result
        finish(request, "answered")
      end
    elseif id > self.last_id then
      self:close "the node has answered a request that was never sent"
      return
    end -- otherwise the request was dropped, because its time was up

    id, err, result = self.channel:next()
  end
end

local function fail_all(self, why)
  local written = self.channel:written()
  local pending, unsent = self.pending, self.unsent
  self.state, self.why, self.pending, self.unsent, self.count = "closed", why, {}, {}, 0
  self.channel:close()
  for _, candidate in ipairs(self.candidates) do
    candidate:close()
  end
  for _, request in pairs(pending) do
    finish(request, request.end_offset <= written and "lost" or "unsent", why)
  end
  for _, request in ipairs(unsent) do
    finish(request, "unsent", why)
  end
end

-- Makes `candidate` the connection's channel, and sends the queued requests.
local function opened(self, candidate)
  self.state, self.channel, self.candidates = "open", candidate, {}
  local unsent = self.unsent
  self.unsent = {}
  for _, request in ipairs(unsent) do
    send(self, request)
  end
end

-- Polls the channel once: delivers responses, and detects that the channel has connected or closed.
local function poll(self)
  if self.state == "connecting" then
    local candidate, left = first_open(self)
    if left == 0 then fail_all(self, self.why) end
    if not candidate then return end
    opened(self, candidate)
  end
  local state, why = self.channel:state()
  deliver_responses(self)
  if self.state ~= "closed" and state == "closed" then fail_all(self, why) end
end

-- Delivers the responses that the channel has read. Callers who get their responses may make new
-- requests, which are sent together at the end. Callers and the script's hooks (Ctrl-C) may raise
-- errors; the connection stays usable.
function connection:dispatch()
  if self.dispatching or self.state == "closed" then return end
  self.dispatching = true
  local _ <close> = self.dispatch_end
  poll(self)
  if self.state == "open" then
    self.channel:flush()
    if self.channel:state() == "closed" then poll(self) end
  end
end

-- Flushes as much output as is possible without blocking, and closes the connection.
function connection:close(why)
  if self.state == "closed" then return end
  self.channel:flush()
  fail_all(self, why)
end

return connection
