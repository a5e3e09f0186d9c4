-- Gives each command a sequence number in a session, or else a random key. The cluster keeps a key
-- and its reply for minutes, but only the replies of a session's last request. A session serves one
-- command, or one gathered request, at a time. It is abandoned if an error carries one of its keys,
-- so that no later command displaces the reply that a retry may still ask for.
local json = require "moonclave_client.json"
local nodes = require "moonclave_client.nodes"

local M = { WINDOW_MAX = 128 } -- the most calls in one gathered request

local KEYS_PER_SESSION = 32 -- after so many random keys, a client opens one more session
local IDLE_S_MAX = 60
local OPEN_S = 1 -- the time limit for opening a session, and the pause after a failure
local REJECTED_S = 60 -- the pause after a rejection

-- math.random is unsuitable: LuaJIT and Lua before 5.4 produce the same numbers after every start.
-- The file is opened each time, so that forked processes share no buffer.
---@param count integer
---@return string
local function random_bytes(count)
  local file = io.open("/dev/urandom", "rb")
  if not file then
    error("this system has no /dev/urandom: give each command a random `key` of its own", 0)
  end
  file:setvbuf "no"
  local bytes = assert(file:read(count))
  file:close()
  return bytes
end

---@param host table
---@return string
function M.new_key(host)
  return ("%02x"):rep(16):format((host.random_bytes or random_bytes)(16):byte(1, 16))
end

---Gives a command its key, and the header lines for it. A session's key is never sent as a key,
---because a node of 1.2.0 would find it new. If the session has ended without applying the command,
---every retry continues with the same `lasting_key`.
---@param call table
---@param key string
---@param session? table the client's own session to which the key belongs
function M.use_key(call, key, session)
  local id, sequence = key:match "^%$session%.(%d+)%.(%d+)$"
  call.key, call.session, call.sequence = key, session, sequence
  call.lasting_key = id and "ended." .. id .. "." .. sequence or key
  call.once = id
      and ("moonclave-session: %s\r\nmoonclave-sequence: %s\r\n"):format(id, sequence)
    or "idempotency-key: " .. key .. "\r\n"
end

---@param host table
---@return integer?
local function process_id(host) return host.process_id and host.process_id() end

-- Returns an idle session, and drops those that cannot be used. Their age is measured by the wall
-- clock, which also advances while the computer sleeps.
---@param client table
---@return table?
local function take(client)
  while client.sessions[1] do
    local session = table.remove(client.sessions)
    if
      session.owner == client.credentials.owner
      and session.process == process_id(client.host)
      and math.abs(os.time() - session.used_at) + 1 <= session.idle_s
    then
      return session
    end
  end
end

---Gives keys to commands that will be sent together.
---@param client table
---@param commands table[]
function M.number(client, commands)
  local session = take(client)
  -- Skipping a window of numbers lets the cluster drop the replies of the previous request.
  if session then session.sequence = session.sequence + session.window - 1 end
  for _, call in ipairs(commands) do
    if session then
      session.sequence = session.sequence + 1
      M.use_key(call, "$session." .. session.id .. "." .. session.sequence, session)
    else
      client.keys = client.keys + 1
      M.use_key(call, M.new_key(client.host))
    end
  end
end

-- Makes one short attempt, which no command depends on.
---@param client table
---@param deadline number
local function open(client, deadline)
  local credentials, now = client.credentials, client.host.now()
  local is_user = credentials.header ~= "" and not credentials.name -- Users have no sessions.
  if is_user or now < client.open_at or now > deadline or client.closed then return end

  client.keys = 0
  local status, body = nodes.request(client, client.current, {
    method = "POST",
    path = "/v1/sessions?spare&timeout=" .. OPEN_S,
    headers = "content-type: application/json\r\n" .. credentials.header,
    body = "{}",
  }, math.min(now + OPEN_S, deadline))
  local reply = status == 200 and json.decode(body)
  if type(reply) ~= "table" or not reply.window then
    client.open_at = client.host.now() + (status and status < 500 and REJECTED_S or OPEN_S)
    return
  end

  client.window = math.min(reply.window, M.WINDOW_MAX)
  table.insert(client.sessions, {
    id = json.encode(reply.session, "session"), -- Before Lua 5.3, tostring rounds large integers.
    window = reply.window,
    idle_s = math.min(reply.timeout_ms / 2000, IDLE_S_MAX),
    owner = credentials.owner,
    process = process_id(client.host),
    used_at = os.time(),
    sequence = 0,
  })
end

---Frees the session of commands that have ended, or opens one if they have used keys.
---@param client table
---@param commands table[]
---@param deadline number for opening a session
function M.finish(client, commands, deadline)
  local session, is_answered = commands[1].session, false
  for _, call in ipairs(commands) do
    local err = call.err
    if
      not call.session or err and (err.key == call.key or err.code == "idempotency_conflict")
    then
      session = nil
    end
    is_answered = is_answered or call.is_settled
  end

  if session then
    -- Other commands have not renewed the session in the cluster.
    if is_answered then session.used_at = os.time() end
    table.insert(client.sessions, session)
  elseif is_answered and client.keys >= KEYS_PER_SESSION then
    open(client, deadline)
  end
end

return M
