-- A client's session. Within a session the cluster applies each command once, however often it is
-- sent. The session is opened for the first command. Each command takes the next sequence number
-- and keeps it in all attempts.
local channel = require "moonclave.channel"
local errors = require "moonclave.base.errors"

local RENEW_SHARE = 3 -- a session is renewed when it has not been used for a third of its timeout

local session = {}
session.__index = session

-- `ask(method, arguments, deadline)` sends a request with retries, and returns its result, or nil
-- and an error. `wait(waiter, deadline)` waits until `waiter.done` is set, and returns false after
-- the deadline.
function session.new(ask, wait)
  -- The keys are weak, because a script may drop a coroutine.
  local in_flight = setmetatable({}, { __mode = "k" })
  local self =
    setmetatable({ ask = ask, wait = wait, in_flight = in_flight, blocked = {} }, session)
  self.entry_metatable = { __close = function(entry) self:leave(entry) end }
  return self
end

local function wake_all(waiters)
  for _, waiter in ipairs(waiters) do
    waiter.done = true
    if waiter.wake then waiter.wake() end
  end
end

-- Opens the session. Other callers wait in the meantime, and are always woken, even if this
-- caller's coroutine is closed or the script's hook raises an error.
local function open(self, deadline)
  local waiters = {}
  local _ <close> = setmetatable({}, {
    __close = function()
      self.opening = nil
      wake_all(waiters)
    end,
  })
  self.opening = waiters
  local opened, err = self.ask("session/open", nil, deadline)
  if not opened then return nil, err end
  self.id, self.window, self.timeout_s = opened.session, opened.window, opened.timeout_ms / 1000
  self.next, self.window_start, self.used_at = 1, 1, channel.clock()
  return true
end

-- Returns the oldest sequence number that may still be resent. The cluster must keep the replies
-- from that number onwards.
local function oldest(self)
  local sequence = self.next
  for entry in pairs(self.in_flight) do
    if entry.session == self.id and entry.sequence < sequence then sequence = entry.sequence end
  end
  return sequence
end

-- Returns true if the session's window allows another command. `window_start` is updated only when
-- the window seems full.
local function window_allows(self)
  if self.next - self.window_start < self.window then return true end
  self.window_start = oldest(self)
  return self.next - self.window_start < self.window
end

-- Releases the sequence number of a command that has finished or was abandoned. Wakes the callers
-- that wait for space in the window, in order of arrival.
function session:leave(entry)
  self.in_flight[entry] = nil
  while self.blocked[1] and self.id and window_allows(self) do
    local waiter = table.remove(self.blocked, 1)
    waiter.done = true
    if waiter.wake then waiter.wake() end
  end
end

-- Takes the next sequence number. Returns { session, sequence }, which the caller must close; or
-- nil and an error if there is none before the deadline.
function session:enter(deadline)
  while true do
    local waiter = {}
    if self.opening then
      table.insert(self.opening, waiter)
      if not self.wait(waiter, deadline) then break end
    elseif not self.id then
      local ok, err = open(self, deadline)
      if not ok then return nil, err end
    elseif window_allows(self) then
      local entry =
        setmetatable({ session = self.id, sequence = self.next }, self.entry_metatable)
      self.next, self.used_at = self.next + 1, channel.clock()
      self.in_flight[entry] = true
      return entry
    else
      table.insert(self.blocked, waiter)
      if not self.wait(waiter, deadline) then break end
    end
  end

  return nil,
    errors.new(
      "overloaded",
      self.window
          and ("%d commands of this session are pending: session_window allows no more"):format(
            self.window
          )
        or "no session could be opened in time"
    )
end

-- Records that the cluster has closed this session. The next command opens another.
function session:expired(id)
  if self.id ~= id then return end
  self.id = nil
  local blocked = self.blocked
  self.blocked = {}
  wake_all(blocked)
end

-- Returns the arguments of session/renew, or nil if the session need not be renewed yet.
function session:due()
  if not self.id or channel.clock() - self.used_at < self.timeout_s / RENEW_SHARE then
    return nil
  end
  self.used_at = channel.clock()
  return { session = self.id, acknowledged = oldest(self) - 1 }
end

return session
