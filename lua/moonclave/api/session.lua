-- Implements cluster.session() for api.lua. A session numbers its commands, so that they can be
-- retried until their outcome is known. The host opens, renews and closes sessions
-- (src/script/api/cluster.c).
--
-- A command keeps its sequence number in all attempts. `waiting` holds the numbers of pending
-- commands. The oldest must stay within the window of replies that the cluster keeps, or its retry
-- would find no reply. If a client disconnects, its waiting handler is closed, which removes the
-- number. Weak keys do the same for coroutines that a script has dropped.
--
-- Errors that are not in AGAIN end the attempts. However, if an earlier attempt got no answer, a
-- rejection is not the command's outcome, because that attempt may have been applied. The same
-- holds for a rejection by the app that means "try again".
local command, manage, means_retry, ERROR = ...
local AGAIN = { timeout = true, unavailable = true, not_leader = true }
local OUTCOME =
  { timeout = true, command_failed = true, no_such_command = true, bad_request = true }
local Session = {}
Session.__index = Session
Session.__name = "moonclave.session"

-- Returns the code of an error from the cluster, or false for any other value. An app's own
-- "timeout" is a known outcome.
local function code_of(err) return getmetatable(err) == ERROR and err.code end

local function failure(code, message)
  return setmetatable({ code = code, message = message }, ERROR)
end

local function oldest(self)
  local oldest_sequence = self.next
  for _, sequence in pairs(self.waiting) do
    if sequence < oldest_sequence then oldest_sequence = sequence end
  end
  return oldest_sequence
end

local function again(self, name, arguments, options)
  local unknown = false
  for attempt = 1, self.attempts do
    local result, err = command(name, arguments, options)
    local code = err ~= nil and code_of(err)
    if code == "timeout" then unknown = true end
    if not AGAIN[code] or attempt == self.attempts then
      local final = err == nil or OUTCOME[code] or (not code and not means_retry(err))
      if unknown and not final then
        return nil,
          failure(
            "timeout",
            "no attempt had an outcome, and the last was rejected: " .. tostring(err)
          )
      end
      return result, err
    end
  end
end

local function check(options, known)
  for name in pairs(options or {}) do
    if name ~= known then
      error(("there is no option %s, only %s"):format(tostring(name), known), 3)
    end
  end
end

function Session:command(name, arguments, options)
  check(options, "timeout")
  if self.closed then return nil, failure("session_expired", "the session was closed") end
  local sequence = self.next
  if sequence - oldest(self) >= self.window then
    return nil,
      failure(
        "overloaded",
        ("%d commands of this session are pending: session_window allows no more"):format(
          self.window
        )
      )
  end
  self.next = sequence + 1
  local pending <close> = setmetatable(
    {},
    { __close = function(pending) self.waiting[pending] = nil end }
  )
  self.waiting[pending] = sequence
  local result, err = again(
    self,
    name,
    arguments,
    { session = self.id, sequence = sequence, timeout = options and options.timeout }
  )
  return result, err
end

function Session:renew() return manage("renew", self.id, oldest(self) - 1) end

function Session:close()
  self.closed = true
  return manage("close", self.id, 0)
end

return function(options)
  check(options, "attempts")
  options = options or {}
  local attempts = options.attempts or 3
  if math.type(attempts) ~= "integer" or attempts < 1 then
    error("attempts must be a whole number, at least 1", 2)
  end
  local opened, err = manage("open", 0, 0)
  if not opened then return nil, err end
  return setmetatable({
    id = opened.session,
    window = opened.window,
    timeout = opened.timeout_ms / 1000,
    attempts = attempts,
    next = 1,
    waiting = setmetatable({}, { __mode = "k" }),
  }, Session)
end
