-- Reads the cluster's events from one node by long polls, and from another node when that one
-- fails. Each node numbers its own events and starts again after a restart, so the stream keeps a
-- cursor for each node.
local meaning_of = require "moonclave.client.errors".meaning
local retry = require "moonclave.client.retry"
local channel = require "moonclave.channel"
local errors = require "moonclave.base.errors"

local M = {}

local POLL_S = 5.0 -- the length of one long poll
local PAUSE_S, PAUSE_S_MAX = 0.05, 1.0 -- the pause while no node can be asked

---An event that `client:events` returns.
---@class moonclave.client.event
---@field id? integer The sequence number of the event since the node started. It is nil for the
---  type "lost".
---@field boot_id? integer The time at which the node started, in milliseconds. It changes with each
---  restart.
---@field node? string The id of the node that reports the event.
---@field time_ms? integer The time of the event, in milliseconds since 1970.
---@field type string The type of the event, such as "role" or "leader". The type "lost" means that
---  the client has missed some events.
---@field data table The details of the event. For the type "lost", `lost` is the number of events
---  that the node no longer has, `restarted` is true if the node has restarted, and `moved` is the
---  new address if the client has switched nodes.

---The options of `client:events`.
---@class moonclave.client.events_options
---@field types? string[] If set, only events of these types are returned.
---@field node? string If set, only the node with this id is asked. By default, the client uses any
---  node, and switches to another if it fails.
---@field address? string If set, only the node at this address is asked.
---@field after? integer The id of the event after which to resume, which also requires `node` and
---  `boot_id`. By default, only new events are returned.
---@field boot_id? integer The `boot_id` of the event that `after` refers to.
---@field timeout? number The number of seconds without an event after which the iterator returns
---  nil and an error. By default, it waits indefinitely.

local stream = {}
stream.__index = stream

-- `options` have already been checked. `target(options)` returns the address of the node that they
-- select, or nil and an error.
function M.new(client, options, target)
  return setmetatable({
    client = client,
    options = options,
    target = target,
    queue = {},
    first = 1,
    cursors = {},
    pause = PAUSE_S,
  }, stream)
end

local function add(self, event) self.queue[#self.queue + 1] = event end

-- Returns the address to ask, or false if there is none for now. Returns nil and an error if a
-- retry cannot succeed.
local function address_of(self)
  if self.address then return self.address end
  if self.options.node or self.options.address then
    local address, err = self.target(self.options)
    if not address then return nil, err end
    self.address = address
    return address
  end
  self.tried = self.tried or {}
  local address = self.client.address_book:choose(self.tried)
  if not address then
    self.tried = nil
    return false
  end
  self.tried[address] = true
  return address
end

local function take(self, address, response)
  local cursor = self.cursors[address]
  if response.restarted or (response.lost or 0) > 0 then
    add(self, {
      type = "lost",
      data = { lost = response.lost, restarted = response.restarted or false },
    })
  elseif self.last_address and self.last_address ~= address then
    add(self, { type = "lost", data = { moved = address, restarted = false } })
  end
  self.last_address = address
  for _, event in ipairs(response.events) do
    event.boot_id = response.boot_id
    add(self, event)
  end
  cursor.after, cursor.boot_id = response.next, response.boot_id
end

-- Makes one long poll. Returns true to continue, or nil and an error if a retry cannot succeed.
local function poll(self, address, deadline)
  local client, options = self.client, self.options
  local wait = math.min(POLL_S, deadline - channel.clock())
  local cursor = self.cursors[address]
    or (self.last_address and {})
    or { after = options.after, boot_id = options.boot_id }
  self.cursors[address] = cursor

  local ask = {
    after = cursor.after,
    boot_id = cursor.boot_id,
    types = options.types,
    wait_ms = math.floor(wait * 1000),
  }
  local response, err = retry.ask(client, {
    name = "events",
    method = "events",
    safe = true,
    effect = false,
    target = address,
    may_move = not (options.node or options.address),
    params = "\x91" .. channel.pack(channel.object(ask)),
  }, channel.clock() + wait + client.timeout)

  if type(response) == "table" and type(response.events) == "table" then
    self.address, self.tried, self.pause = address, nil, PAUSE_S
    take(self, address, response)
    return true
  end

  self.address = nil
  local meaning = err and meaning_of(err)
  if meaning == "outcome" or meaning == "rejected" then return nil, err end
  return true
end

-- Returns the next event. Returns nil and an error if no event arrives in time, the client was
-- closed, or the node rejects the request.
function stream:next()
  local deadline = self.options.timeout and channel.clock() + self.options.timeout or math.huge
  while not self.queue[self.first] do
    if self.client.closed then
      return nil, errors.new("unavailable", "the client was closed")
    end
    if channel.clock() >= deadline then
      return nil, errors.new("timeout", "nothing has happened in time")
    end

    self.queue, self.first = {}, 1
    local address, err = address_of(self)
    if address == nil then return nil, err end
    if address then
      local ok, problem = poll(self, address, deadline)
      if not ok then return nil, problem end
    end

    local is_fixed = self.options.node or self.options.address
    if not self.client.closed and (not address or (is_fixed and not self.address)) then
      self.client.waiter:wait({}, math.min(deadline, channel.clock() + self.pause))
      self.pause = math.min(self.pause * 2, PAUSE_S_MAX)
    end
  end

  local event = self.queue[self.first]
  self.queue[self.first] = nil
  self.first = self.first + 1
  return event
end

return M
