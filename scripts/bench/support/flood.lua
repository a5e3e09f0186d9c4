-- Floods a port with the requests of one row of surfaces.lua, and counts what was sent and
-- received. Everything must be called within cluster.run.
local cluster = require "support.cluster"
local native = require "native.bench"
local uv = require "luv"

local M = {}
local DRAIN_MS, DEAF_MS = 60000, 5000

-- ---- one connection ----

local link = {}
link.__index = link

-- Connects to a port of 127.0.0.1 from the address `from`. `tls` is nil or a native.bench.tls.
-- A connection that has failed behaves like one that the node has closed.
function M.connect(port, from, tls)
  local self = setmetatable({ socket = uv.new_tcp(), tls = tls, chunks = {} }, link)
  assert(self.socket:bind(from, 0))
  self.socket:nodelay(true)
  local problem = cluster.await(
    function(resume) assert(self.socket:connect("127.0.0.1", port, resume)) end
  )
  if problem then self:close() end
  return self
end

function link:send(bytes)
  if self.tls then bytes = self.tls:encrypt(bytes) end
  if not self.is_closed and #bytes > 0 then self.socket:write(bytes) end
end

function link:wake()
  local resume = self.resume
  self.resume = nil
  if resume then resume() end
end

-- Begins to read. The bytes are kept for `receive`.
function link:listen()
  self.socket:read_start(function(_, chunk)
    if not chunk then return self:close() end
    if self.tls then
      chunk = self.tls:decrypt(chunk)
      self:send ""
    end
    table.insert(self.chunks, chunk)
    self:wake()
  end)
end

-- Returns the next bytes, or nil when the connection has ended.
function link:receive()
  while #self.chunks == 0 and not self.is_closed do
    self:listen()
    cluster.await(function(resume) self.resume = resume end)
  end
  return table.remove(self.chunks, 1)
end

-- Resets the connection, because a flood would otherwise leave all local ports in TIME_WAIT.
function link:close()
  if self.is_closed then return end
  self.is_closed = true
  if not self.socket:close_reset() then self.socket:close() end
  if self.on_close then self.on_close() end
  self:wake()
end

-- ---- responses ----

-- Each reader takes the received bytes, the position of a response in them, and the request. It
-- returns the response's outcome and size, which may exceed the bytes, or nil if it needs more.
local READERS = {}

function READERS.http(text, at, request)
  local _, last = text:find("\r\n\r\n", at, true)
  if not last then return nil end
  local head = text:sub(at, last)

  -- A live query is rejected with status 200, and an event.
  if head:find("text/event-stream", 1, true) then
    local data = text:match("\ndata: ([^\n]*)\n", last)
    if not data then return nil end
    return data:find '"overloaded"' and "429" or data:match '"code":"(.-)"' or "200",
      #text + 1 - at
  end

  local length = request:sub(1, 4) ~= "HEAD" and head:match "\ncontent%-length: (%d+)"
  return head:sub(10, 12), #head + (length or 0)
end

-- All requests have the id 0, and the next response begins where the same bytes occur again.
function READERS.rpc(text, at)
  local first, last = text:find("\x94\1\0", at, true)
  if not first or last == #text then return nil end
  local following = text:find("\x94\1\0", last, true) or #text + 1
  return text:byte(last + 1) == 0xc0 and "result" or "error", following - at
end

function READERS.tls(text, at)
  if at > #text then return nil end
  return text:byte(at) == 0x16 and "hello" or "alert", #text + 1 - at
end

-- Sends a request `count` times at once, and calls note(outcome, size) for each response. Returns
-- false if the connection has ended before the last response.
function link:exchange(protocol, request, count, note)
  self:send(request:rep(count))
  local text, at = "", 1
  local function read_more()
    local chunk = self:receive()
    if chunk then
      text, at = text:sub(at) .. chunk, math.max(at - #text, 1)
    end
    return chunk
  end

  for _ = 1, count do
    local outcome, size = READERS[protocol](text, at, request)
    while not outcome do
      if not read_more() then return false end
      outcome, size = READERS[protocol](text, at, request)
    end
    at = at + size
    while at > #text + 1 do
      if not read_more() then return false end
    end
    note(outcome, size)
  end
  return true
end

-- ---- a flood ----

local flood = {}
flood.__index = flood

-- Returns a flood that has not begun. Its connections come from `addresses` addresses, beginning
-- with 127.0.SUBNET.2, where `subnet` is 0 by default. `outcomes` counts the responses of all its
-- runs by their outcome.
function M.new(row, port, addresses, subnet)
  local self = { row = row, port = port, addresses = addresses, open = {}, outcomes = {} }
  self.subnet, self.opened, self.sent = subnet or 0, 0, 0
  return setmetatable(self, flood)
end

function flood:connect()
  self.opened = self.opened + 1
  local from = ("127.0.%d.%d"):format(self.subnet, 2 + self.opened % self.addresses)
  local one = M.connect(self.port, from, self.row.encrypts and native.tls() or nil)
  self.open[one] = not one.is_closed or nil
  function one.on_close() self.open[one] = nil end
  return one
end

function flood:close()
  for one in pairs(self.open) do
    one:close()
  end
end
flood.__close = flood.close

-- Makes one connection, and uses it as the row's `manner` says.
function flood:visit(counts, going)
  local row, one = self.row, self:connect()
  local function note(outcome, size)
    self.outcomes[outcome] = (self.outcomes[outcome] or 0) + 1
    counts.returned = counts.returned + size
    if outcome == row.expect then counts.admitted = counts.admitted + 1 end
  end
  counts.connections = counts.connections + 1

  if row.manner == "deaf" then
    counts.requests = counts.requests + 1
    one:send(row.request(1))
    local ends_ms = uv.now() + DEAF_MS
    while going() and uv.now() < ends_ms do
      cluster.sleep(200)
    end
    -- The start of the response shows that the right thing was requested.
    local chunk = one:receive()
    if chunk then note(chunk:sub(10, 12), #chunk) end
    return one:close()
  end

  repeat
    self.sent = self.sent + 1
    local request, count = row.request(self.sent), row.pipeline or 1
    counts.requests = counts.requests + count
    counts.received = counts.received + #request * count
    local is_open = one:exchange(row.protocol, request, count, note)
  until row.manner or not is_open or not going()

  if row.manner == "hold" then
    repeat
      cluster.sleep(200)
      one.chunks = {}
    until one.is_closed or not going()
  end
  if row.manner ~= "leave" then one:close() end
end

-- Floods with `clients` connections at once while going() is true, and waits for the outstanding
-- responses. Returns { connections, requests, admitted, received, returned }, where the last two
-- are the bytes that the node has received and returned.
function flood:run(clients, going)
  local counts = { connections = 0, requests = 0, admitted = 0, received = 0, returned = 0 }
  local left = clients
  for _ = 1, clients do
    cluster.spawn(function()
      repeat
        self:visit(counts, going)
      until not going()
      left = left - 1
    end)
  end

  while going() do
    cluster.sleep(20)
  end
  cluster.eventually(
    "the flood's requests are answered",
    function() return left == 0 end,
    DRAIN_MS
  )
  return counts
end

return M
