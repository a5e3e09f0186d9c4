-- A line: the connection to one address, and the requests that wait for answers on it. A new line connects at once.
-- Requests made before it is connected are held back, and can still be cancelled.
--
-- A request is a table { method, params }. When it is `done`, `became` says how it ended:
--   "answered"   err and result hold the answer
--   "unsent"     certainly not sent completely, or only to a node of another cluster; `why` says why
--   "lost"       it may have arrived, but no answer will come; `why` says why
-- If `began` (a time) is set, `took` gets the seconds since then. Then `wake` is called, if set; it may do anything,
-- also with this line.
local channel = require "moonclave.channel"

local line = {}
line.__index = line

-- Starts connecting to all places at once, since some of a name's addresses may be dead. The first connection to open
-- is used. false: no connection could be started.
local function open_all(self, places, token)
  for _, place in ipairs(places) do
    local made, why = channel.open(place, token)
    local state, problem
    if made then state, problem = made:state() end
    if made and state ~= "closed" then
      self.set:add(made)
      self.tries[#self.tries + 1] = made
    else
      self.why = why or problem
    end
  end
  self.channel = self.tries[1]
  return self.channel ~= nil
end

-- The first open connection, after closing the others; or false and how many are still connecting.
local function first_open(self)
  local left = {}
  for _, made in ipairs(self.tries) do
    local state, why = made:state()
    if state == "open" then
      for _, other in ipairs(self.tries) do
        if other ~= made then other:close() end
      end
      return made
    elseif state == "closed" then
      self.why = why
    else
      left[#left + 1] = made
    end
  end
  self.tries = left
  return false, #left
end

-- Starts a line to an address. `places`: what the address resolves to; `set`: the channels that the client waits for;
-- `token`: proves the client to the node, or nil. nil, why: no place accepts connections.
function line.new(address, places, set, token)
  local self = setmetatable({ address = address, token = token, state = "connecting", tries = {}, set = set,
    waiting = {}, count = 0, held = {}, last_id = 0 }, line)
  self.settled = setmetatable({}, { __close = function() self.settling = false end })
  if not open_all(self, places, token) then return nil, self.why end
  self:settle()
  return self
end

local function finish(request, became, why)
  request.done, request.became, request.why = true, became, why
  request.took = request.began and channel.clock() - request.began
  local wake = request.wake
  if wake then wake(request) end
end

local function send(self, request)
  local state, why = self.channel:state()
  if state == "closed" then return finish(request, "unsent", why) end
  local id, mark = self.channel:send(request.method, request.params)
  request.id, request.mark = id, mark
  self.waiting[id] = request
  self.last_id = id
  self.count = self.count + 1
end

-- false: the connection is closed, perhaps unnoticed until now.
function line:alive()
  if self.state == "open" and self.count == 0 then
    self.channel:work()
    self:settle()
  end
  return self.state == "connecting" or self.state == "open" and self.channel:state() ~= "closed"
end

function line:submit(request)
  if self.state == "closed" then return finish(request, "unsent", self.why) end
  if self.state == "connecting" then
    self.held[#self.held + 1] = request
    return
  end
  send(self, request)
  if not self.settling then self:flush() end
end

function line:flush()
  self.channel:flush()
  if self.channel:state() == "closed" then self:settle() end
end

-- Cancels a request that is still held back. true: the request was not sent, and never will be.
function line:take_back(request)
  for i, held in ipairs(self.held) do
    if held == request then
      table.remove(self.held, i)
      return true
    end
  end
  return false
end

-- Nobody waits for this request any more: its answer will be ignored.
function line:forget(request)
  if not request.id or self.waiting[request.id] ~= request then return end
  self.waiting[request.id] = nil
  self.count = self.count - 1
end

-- Removes nulls: in a node's own answers they stand for unknown values. An app's answers keep theirs.
local function without_nulls(value)
  for key, inner in pairs(type(value) == "table" and value or {}) do
    if inner == channel.null then value[key] = nil else without_nulls(inner) end
  end
  return value
end

local function is_from_another_cluster(err)
  return type(err) == "table" and err.code == "id_mismatch" and err.cluster ~= nil and err.rejected == nil
end

local function answers(self)
  local id, err, result = self.channel:next()
  while id do
    local request = self.waiting[id]
    if request then
      if not request.method:find "^command/" and not request.method:find "^query/" then without_nulls(result) end
      self.waiting[id] = nil
      self.count = self.count - 1
      if is_from_another_cluster(err) then
        finish(request, "unsent", err.message)
      else
        request.err, request.result = err, result
        finish(request, "answered")
      end
    elseif id > self.last_id then
      self:close "the node has answered a request that was never sent"
      return
    end -- else: forgotten, because its time was up
    id, err, result = self.channel:next()
  end
end

local function ended(self, why)
  local written = self.channel:written()
  local waiting, held = self.waiting, self.held
  self.state, self.why, self.waiting, self.held, self.count = "closed", why, {}, {}, 0
  self.channel:close()
  for _, made in ipairs(self.tries) do made:close() end
  for _, request in pairs(waiting) do
    finish(request, request.mark <= written and "lost" or "unsent", why)
  end
  for _, request in ipairs(held) do finish(request, "unsent", why) end
end

-- The line is connected: sends the requests that were held back.
local function opened(self, made)
  self.state, self.channel, self.tries = "open", made, {}
  local held = self.held
  self.held = {}
  for _, request in ipairs(held) do send(self, request) end
end

-- Checks the channel once: hands out answers, and notices when it has connected or closed.
local function look(self)
  if self.state == "connecting" then
    local made, left = first_open(self)
    if left == 0 then ended(self, self.why) end
    if not made then return end
    opened(self, made)
  end
  local state, why = self.channel:state()
  answers(self)
  if self.state ~= "closed" and state == "closed" then ended(self, why) end
end

-- Called after the channel has worked. Requests made meanwhile, by callers who got their answers, are sent together at
-- the end. Callers and the script's hooks (Ctrl-C) may raise: the line stays usable.
function line:settle()
  if self.settling or self.state == "closed" then return end
  self.settling = true
  local _ <close> = self.settled
  look(self)
  if self.state == "open" then
    self.channel:flush()
    if self.channel:state() == "closed" then look(self) end
  end
end

-- Sends what can be sent without waiting, then closes.
function line:close(why)
  if self.state == "closed" then return end
  self.channel:flush()
  ended(self, why)
end

return line
