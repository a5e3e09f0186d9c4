-- The client's public functions. They check their arguments (misuse raises at the script's line) and send requests
-- through asking.lua.
local asking = require "moonclave.client.retry"
local book = require "moonclave.client.addresses"
local channel = require "moonclave.channel"
local check = require "moonclave.client.arguments"
local errors = require "moonclave.client.errors"
local events = require "moonclave.client.events"
local lines = require "moonclave.client.connection"
local live = require "moonclave.client.live"
local proof = require "moonclave.client.credentials"
local sessions = require "moonclave.client.session"
local waiting = require "moonclave.client.waiters"

local REFRESH_S, REFRESH_S_LOST = 5.0, 0.25 -- how often the members are asked for, along with other requests
local LEADER_S = 1.0                        -- how old leader()'s answer from memory may be
local CLOSE_S = 0.5                         -- how long close() waits for the session to be closed

---@class moonclave.client
---@field closed boolean
---@field cluster? string  the id of the only cluster that this client talks to; nil until a member has answered
local client = {}
client.__index = client
client.__name = "moonclave.client"

local NO_ARGUMENTS = channel.pack(nil)
local NO_PARAMS = "\x90"

-- ---- lines ----

local function open_line(self, address)
  local line = self.lines[address]
  return line and line:alive() and line
end

-- Has the node refuse all later requests on this line, unless it belongs to the client's cluster. A member's name may
-- lead to another cluster here than on the node that reported it.
local function expect_cluster(self, line)
  if self.cluster then line:submit { method = "cluster/expect", params = "\x91" .. channel.pack(self.cluster) } end
end

-- The connection to an address; nil, why.
---@private
function client:line(address, deadline)
  local open = open_line(self, address)
  if open then return open end
  local places, unresolved = self.waiting:resolve(address, deadline)
  if not places then return nil, unresolved end
  if self.closed then return nil, "the client was closed" end
  open = open_line(self, address) -- another coroutine may have opened it in the meantime
  if open then return open end
  local token, problem = proof.get(self.proof)
  if problem then return nil, problem end
  for key, former in pairs(self.lines) do
    if key == former and former.count == 0 and not former.settling then
      former:close "its secret has changed"
      self.lines[key] = nil
    end
  end
  local line, why = lines.new(address, places, self.waiting.set, token)
  self.lines[address] = line
  self:keep()
  if line then expect_cluster(self, line) end
  return line, why
end

-- After a refusal on this line: if the secret has changed since the line was opened, the next request gets a new line.
-- The old line stays, with itself as its key, for requests that wait for answers on it. false: the secret is the same.
---@private
function client:renew(line)
  if proof.get(self.proof) == line.token then return false end
  if self.lines[line.address] == line then self.lines[line.address], self.lines[line] = nil, line end
  return true
end

-- Takes over the list of members; the first list decides the client's cluster. Closes idle connections to nodes that
-- are not members any more.
---@private
function client:learn(members)
  if type(members) ~= "table" then return end
  local cluster = type(members[1]) == "table" and members[1].cluster
  if cluster and not self.cluster then
    self.cluster = cluster
    for _, line in pairs(self.lines) do expect_cluster(self, line) end
  end
  if cluster and cluster ~= self.cluster then return end -- it was asked before the client knew its cluster
  for _, address in ipairs(self.book:learn(members)) do
    local line = self.lines[address]
    if line and line.count == 0 and not line.settling then
      line:close "the node is not a member any more"
      self.lines[address] = nil
    end
  end
end

-- Sends a request that nobody waits for.
local function aside(line, method, arguments, answered)
  local request = { method = method, params = arguments and "\x91" .. channel.pack(arguments) or NO_PARAMS }
  request.wake = function() answered(request) end
  line:submit(request)
end

-- Sends two more requests along with the next one, when they are due: for the members, and to renew the session.
---@private
function client:refresh(line)
  local now = channel.clock()
  local age = now - (self.book.learned_at or -math.huge)
  if age > (self.book.leader and REFRESH_S or REFRESH_S_LOST) and now - self.refreshed_at > REFRESH_S_LOST then
    self.refreshed_at = now
    aside(line, "members", nil, function(request)
      if request.became == "answered" then self:learn(request.result) end
    end)
  end
  local renewal = self.session:due()
  if renewal then
    aside(line, "session/renew", renewal, function(request)
      if type(request.err) == "table" and request.err.code == "session_expired" then
        self.session:expired(renewal.session)
      end
    end)
  end
end

local function deadline_of(self, options) return channel.clock() + (options.timeout or self.timeout) end

-- The address that the options name; nil: any node. nil, err: there is no such node.
local function target_of(self, options)
  if options.address then return options.address end
  if not options.node then return nil end
  local node = self.book:by_id(options.node)
  if node then return node.address end
  self:members { timeout = options.timeout }
  node = self.book:by_id(options.node)
  if node then return node.address end
  local ids = {}
  for _, known in ipairs(self.book:list()) do ids[#ids + 1] = known.id end
  return nil, errors.new("not_found", ("there is no node %s: the members are %s"):format(options.node,
    #ids > 0 and table.concat(ids, ", ") or "not known"))
end

-- ---- commands and queries ----

local function plain(self, name, arguments, deadline, once)
  return asking.ask(self, { name = name, method = "command/" .. name, arguments = arguments, options = once or {},
    safe = once ~= nil }, deadline)
end

-- Sends a command in the session, with the same sequence in all attempts. If the session has expired, a new one is
-- opened only if no earlier attempt can have done the command.
local function in_session(self, name, arguments, deadline)
  for round = 1, 2 do
    local entry, err = self.session:enter(deadline)
    if not entry then return nil, err end
    local _ <close> = entry -- gives up its place, also when the caller's coroutine is closed
    local result, problem = plain(self, name, arguments, deadline, entry)
    if not problem or problem.code ~= "session_expired" or problem.rejected ~= nil then return result, problem end
    self.session:expired(entry.session)
    if round == 2 then return nil, problem end
  end
end

---Sends a command. With a `key` or in the client's session, the command is done exactly once, however often it is
---sent. Without either, it is retried only if it was certainly not done.
---@param name string       a command of the app
---@param arguments? any    plain data; nil is an empty table
---@param options? moonclave.client.propose_options
---@return any result
---@return moonclave.client.error? err  "timeout": the command may or may not have been done
function client:propose(name, arguments, options)
  check.open(self)
  check.name("propose", name)
  options = check.options("propose", options, check.PROPOSE)
  local packed = check.pack("propose", arguments)
  local deadline = deadline_of(self, options)
  if options.key then return plain(self, name, packed, deadline, { key = options.key }) end
  local use = options.session
  if use == nil then use = self.use_session end
  if use then return in_session(self, name, packed, deadline) end
  return plain(self, name, packed, deadline)
end

---Asks a query.
---@param name string
---@param arguments? any
---@param options? moonclave.client.query_options
---@return any result       may be nil without an error
---@return moonclave.client.error? err
function client:query(name, arguments, options)
  check.open(self)
  check.name("query", name)
  options = check.options("query", options, check.QUERY)
  local packed = check.pack("query", arguments)
  local target, err = target_of(self, options)
  if err then return nil, err end
  return asking.ask(self, { name = name, method = "query/" .. name, arguments = packed,
    options = { consistency = options.consistency }, safe = true, effect = false, target = target },
    deadline_of(self, options))
end

---Iterates over the results of a query: for top in client:live("top", { n = 10 }) do ... end. The first result comes
---at once, then each that differs. If a node fails, another one goes on, never with an older result.
---A nil result is `null`; a refusal by the query is `null, err`. Any other error is raised.
---@param name string
---@param arguments? any
---@param options? moonclave.client.query_options  timeout: the loop ends after so long without a new result
---@return fun(): any, moonclave.client.error?
function client:live(name, arguments, options)
  check.open(self)
  check.name("live", name)
  options = check.options("live", options, check.QUERY)
  local packed = check.pack("live", arguments)
  return live(function(tag, seconds)
    local target, err = target_of(self, options)
    if err then return nil, err end
    local wait = tag and seconds or 0
    return asking.ask(self, { name = name, method = "live/" .. name, arguments = packed, safe = true, effect = false,
      options = { consistency = options.consistency, after = tag, wait = wait }, target = target, wait = wait },
      channel.clock() + self.timeout)
  end, channel.null, errors.of, options.timeout)
end

-- ---- everything else ----

local HARMLESS = { status = true, members = true, events = true, ["session/open"] = true, ["session/renew"] = true }

---Calls an RPC method directly. The call is retried only if it was certainly not done, or has no effect.
---@param method string     "status", "admin/transfer", "session/open" ...
---@param params? table     a list: the RPC's params; anything else: its only param
---@param options? moonclave.client.call_options
---@return any result
---@return moonclave.client.error? err
function client:call(method, params, options)
  check.open(self)
  check.name("call", method)
  options = check.options("call", options, check.CALL)
  local packed = params == nil and NO_PARAMS or check.pack("call", params)
  local first = packed:byte()
  local is_list = first & 0xf0 == 0x90 or first == 0xdc or first == 0xdd
  local target, err = target_of(self, options)
  if err then return nil, err end
  local harmless = HARMLESS[method] or method:sub(1, 6) == "query/"
  return asking.ask(self, { name = method, method = method, params = is_list and packed or "\x91" .. packed,
    safe = harmless or options.again, effect = not harmless, target = target, patient = method == "events" },
    deadline_of(self, options))
end

---The status of a node: any, or options.node.
---@param options? moonclave.client.call_options
---@return table? status
---@return moonclave.client.error? err
function client:status(options) return self:call("status", nil, options) end

---The members of the cluster as a node sees them.
---@param options? moonclave.client.call_options
---@return table[]? members
---@return moonclave.client.error? err
function client:members(options)
  check.open(self)
  options = check.options("members", options, check.CALL)
  local members, err = self:call("members", nil, options)
  if members then self:learn(members) end
  return members, err
end

---Calls an RPC method that has no params and no effect on several nodes at once, without retries.
---@param addresses string[]
---@param method string     "status", "health" ...
---@param timeout number    seconds
---@return { result?: any, err?: moonclave.client.error, seconds?: number }[] answers  in the addresses' order
function client:ask_each(addresses, method, timeout)
  check.open(self)
  return asking.ask_each(self, addresses, method, channel.clock() + timeout)
end

---Changes the cluster itself: "add", "remove", "promote", "demote", "transfer", "snapshot" ...
---@param action string
---@param arguments? table
---@param options? moonclave.client.call_options
---@return any result
---@return moonclave.client.error? err
function client:admin(action, arguments, options)
  check.open(self)
  check.name("admin", action)
  options = check.options("admin", options, check.CALL)
  local packed = arguments == nil and NO_ARGUMENTS or check.pack("admin", arguments)
  local target, err = target_of(self, options)
  if err then return nil, err end
  return asking.ask(self, { name = action, method = "admin/" .. action, arguments = packed, options = {},
    safe = options.again, target = target }, deadline_of(self, options))
end

---Iterates over events from now on: for event in client:events() do ... end. The events come from one node; if that
---node fails, from another. The iterator returns nil, err when there is no next event.
---@param options? moonclave.client.events_options
---@return fun(): moonclave.client.event?, moonclave.client.error?
function client:events(options)
  check.open(self)
  options = check.options("events", options, check.EVENTS)
  local stream = events.new(self, options, function(named) return target_of(self, named) end)
  return function() return stream:next() end
end

---The leader. Asks the cluster only if the last answer is older than a second.
---@param options? { timeout?: number }
---@return string? id
---@return string? address
function client:leader(options)
  check.open(self)
  check.options("leader", options, check.CALL)
  local known = self.book
  if not known.leader or channel.clock() - (known.learned_at or -math.huge) > LEADER_S then self:members(options) end
  if known.leader then return known.leader.id, known.leader.address end
end

---All nodes that the client knows.
---@return moonclave.client.node[]
function client:nodes() return self.book:list() end

-- ---- connecting and closing ----

---From now on, calls within coroutines yield to luv's loop instead of blocking. Many coroutines may share the client.
---@return moonclave.client self
function client:use_luv()
  check.open(self)
  if self.waiting.uv then return self end
  self.waiting = waiting.luv(self.lines, check.luv("luv"), self.waiting.set)
  return self
end

---Connects to a cluster. nil, err: no node answers at any of the addresses.
---@param options moonclave.client.connect_options
---@return moonclave.client? client
---@return moonclave.client.error? err
function client.connect(options)
  options = check.connect(options)
  local self = setmetatable({ lines = {}, book = book.new(options.addresses), timeout = options.timeout,
    use_session = options.session, proof = options, refreshed_at = -math.huge, closed = false,
    cluster = options.cluster }, client)
  self.waiting = options.uv and waiting.luv(self.lines, options.uv) or waiting.blocking(self.lines)
  self.session = sessions.new(function(method, arguments, deadline)
    return asking.ask(self, { name = method, method = method, safe = true, effect = false,
      params = arguments and "\x91" .. channel.pack(arguments) or NO_PARAMS }, deadline)
  end, function(waiter, deadline) return self.waiting:wait(waiter, deadline) end)
  local ok, err = self:greet(options.addresses, channel.clock() + options.timeout)
  if ok then return self end
  self:close()
  return nil, err
end

-- Asks each address once, until one answers.
---@private
function client:greet(addresses, deadline)
  local reasons, denied = {}, nil
  self.refreshed_at = channel.clock() -- this call asks for the members itself
  for i, address in ipairs(addresses) do
    local share = (deadline - channel.clock()) / (#addresses - i + 1)
    local call = { name = "members", method = "members", params = NO_PARAMS, safe = true, effect = false,
      target = address }
    local members, err = asking.ask(self, call, channel.clock() + math.max(share, 0.01))
    if members then
      self:learn(members)
      return true
    end
    if err.code == "unauthorized" then denied = err end
    reasons[i] = address .. ": " .. (call.reasons[address] or tostring(err))
  end
  if denied then return nil, denied end
  return nil, errors.new("unavailable", ("no node answers (%s)"):format(table.concat(reasons, "; ")))
end

-- Closes the session, to free its place in the cluster. An answer is not needed.
local function end_session(self, patience)
  local id = self.session.id
  self.session.id = nil
  if not id then return end
  local address = self.book:choose {}
  local line = address and self.lines[address]
  if not line or line.state ~= "open" then return end
  local request = { method = "session/close", params = "\x91" .. channel.pack { session = id } }
  line:submit(request)
  if patience then self.waiting:wait(request, channel.clock() + patience) end
end

local function close(self, patience)
  if self.closed then return end
  end_session(self, patience)
  self.closed = true
  for _, line in pairs(self.lines) do line:close "the client was closed" end
  self.waiting:close()
end

---Closes the session and all connections. Pending calls get an error. Closing again does nothing.
function client:close() close(self, CLOSE_S) end

client.__close = function(self) close(self, CLOSE_S) end

-- Closes a client that the script has not closed, without waiting. Objects collected together are finalized in the
-- reverse order of their creation. The keeper must come before the channels, so each new channel gets a new keeper.
local keeper = { __gc = function(self)
  if self.client then close(self.client, nil) end
end }

---@private
function client:keep()
  if self.keeper then self.keeper.client = nil end
  self.keeper = setmetatable({ client = self }, keeper)
end

return client
