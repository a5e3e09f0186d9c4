-- A Redis as a side of a copy (README.md): one connection that speaks RESP2.
local channel = require "moonclave.channel"
local fail = require "moonclave.cli.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local sockets = require "moonclave.sockets"

local M = {}

local BYTES_MAX = 512 << 20 -- Redis' default for proto-max-bulk-len
local SEND_BYTES = 262144

-- These errors concern the whole server rather than one key. Each maps to its advice.
local PASSWORD, MOVING =
  " Set REDISCLI_AUTH to its password.", ". Its slots are moving: wait until that has ended."
local FATAL = {
  ASK = MOVING,
  BUSY = "",
  CLUSTERDOWN = "",
  DENIED = "",
  LOADING = "",
  MASTERDOWN = "",
  MISCONF = "",
  MOVED = MOVING,
  NOAUTH = PASSWORD,
  NOREPLICAS = "",
  OOM = "",
  READONLY = "",
  TRYAGAIN = MOVING,
  WRONGPASS = PASSWORD,
}

local function decoded(text)
  return (text:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end))
end

-- Returns { address, user, password, database } for
-- redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]. Raises a usage error, which never shows the
-- password.
function M.parse(url)
  if url:find "^rediss:" then
    flags.usage(
      "rediss:// is not supported: open a TLS tunnel, as `moonclave help "
        .. "redis/connecting-to-a-protected-redis-server` shows"
    )
  end
  local login, rest = url:match "^redis://(.*)@(.*)$"
  local address, database = (rest or url:sub(#"redis://" + 1)):match(
    "^([^/?#]+)/?(%d?%d?%d?%d?%d?)$"
  )
  if not address then
    flags.usage "the URL of a Redis is redis://[[USER:]PASSWORD@]HOST[:PORT][/DATABASE]"
  end
  local user, password = (login or ""):match "^([^:]*):(.*)$"
  password = password or login
  return {
    address = address:find ":%d+$" and address or address .. ":6379",
    database = tonumber(database),
    user = user and user ~= "" and decoded(user) or nil,
    password = password and password ~= "" and decoded(password) or os.getenv "REDISCLI_AUTH",
  }
end

-- ---- the connection ----

local connection = {}
connection.__index = connection

function connection:lost(why) fail("unavailable", "%s: %s", self.name, why) end

-- Returns the next bytes from Redis. It sends the waiting requests meanwhile.
function connection:receive()
  local deadline = channel.clock() + self.timeout
  while channel.clock() < deadline do
    local wanted = sockets.READ | (self.sent < #self.output and sockets.WRITE or 0)
    local ready = sockets.wait(
      { [self.socket] = wanted },
      math.max(deadline - channel.clock(), 0)
    )[self.socket] or 0
    if ready & sockets.READ ~= 0 then
      local bytes, why = sockets.receive(self.socket)
      return bytes ~= "" and bytes or self:lost(why or "it closed the connection")
    elseif ready ~= 0 then
      local count, why =
        sockets.send(self.socket, self.output:sub(self.sent + 1, self.sent + SEND_BYTES))
      self.sent, deadline =
        self.sent + (count or self:lost(why)), channel.clock() + self.timeout
    end
  end
  self:lost(("no answer for %d s; --timeout allows more"):format(self.timeout))
end

-- Reads until `count` bytes follow the position `at`.
function connection:fill(count)
  local parts = { self.input:sub(self.at) }
  local size = #parts[1]
  while size < count do
    parts[#parts + 1] = self:receive()
    size = size + #parts[#parts]
  end
  self.input, self.at = table.concat(parts), 1
end

function connection:reply()
  local kind, line, after = self.input:match("^(.)([^\r]*)\r\n()", self.at)
  if not kind then
    if not self.input:find("^[-+:$*]?[^\n]*$", self.at) then
      self:lost "it does not speak Redis' protocol"
    end
    self:fill(#self.input - self.at + 2)
    return self:reply()
  end
  self.at = after
  if kind == "+" then return line end
  if kind == "-" then
    return FATAL[line:match "^%u*"] and self:rejected(line) or { err = line }
  end
  local number = math.tointeger(tonumber(line)) or self:lost "it does not speak Redis' protocol"
  if kind == ":" then return number end
  if number < 0 then return false end
  if kind == "*" then
    local list = {}
    for i = 1, number do
      list[i] = self:reply()
    end
    return list
  end
  if #self.input < after + number + 1 then self:fill(number + 2) end
  self.at = self.at + number + 2
  return self.input:sub(self.at - number - 2, self.at - 3)
end

function connection:rejected(line)
  local advice = FATAL[line:match "^%u*"]
  fail(
    advice == PASSWORD and "unauthorized" or "rejected",
    "%s answers: %s%s",
    self.name,
    line,
    advice
  )
end

function connection:run(requests)
  local parts, count, replies = {}, 0, {}
  for _, request in ipairs(requests) do
    count = count + 1
    parts[count] = "*" .. #request
    for i = 1, #request do
      parts[count + i] = "$" .. #request[i] .. "\r\n" .. request[i]
    end
    count = count + #request
  end
  parts[count + 1] = ""
  self.output, self.sent = table.concat(parts, "\r\n"), 0
  for i = 1, #requests do
    replies[i] = self:reply()
  end
  return replies
end

function connection:call(...)
  local reply = self:run { { ... } }[1]
  if type(reply) == "table" and reply.err then
    fail("rejected", "%s rejects %s: %s", self.name, ..., reply.err)
  end
  return reply
end

-- Returns a socket that is connected to one of the name's addresses.
local function open(address, timeout)
  local numeric, why = channel.resolve(address)
  for _, one in ipairs(numeric or {}) do
    local host, port = one:match "^%[?([%x:.]-)%]?:(%d+)$"
    local socket, sent
    if host then
      socket, why = sockets.connect(host, tonumber(port))
    end
    if socket then
      why = ("no answer for %d s"):format(timeout)
      if sockets.wait({ [socket] = sockets.WRITE }, timeout)[socket] then
        sent, why = sockets.send(socket, "")
      end
      if sent then return socket end
      sockets.close(socket)
    end
  end
  fail("unavailable", "no Redis answers at %s: %s", address, why or "this is not an address")
end

-- ---- the side ----

-- Connects to the Redis that M.parse has described. `timeout` is the longest wait for data, in
-- seconds. The caller must close the returned side.
function M.connect(url, timeout)
  local redis = setmetatable({
    name = "the Redis at " .. url.address,
    socket = open(url.address, timeout),
    timeout = timeout,
    input = "",
    at = 1,
  }, connection)
  local function run(requests) return redis:run(requests) end
  local side = setmetatable(
    { name = redis.name, read = run, write = run, scan = run, bytes_max = BYTES_MAX },
    { __close = function() sockets.close(redis.socket) end }
  )
  if url.password then
    redis:call("AUTH", table.unpack { url.user or url.password, url.user and url.password })
  end
  local info = redis:call "INFO"
  local major, minor = info:match "redis_version:(%d+)%.(%d+)"
  local version = (tonumber(major) or 7) * 100 + (tonumber(minor) or 0)
  if version < 602 then
    fail(
      "rejected",
      "%s has version %s.%s, and a copy needs 6.2: make a newer Redis its replica, "
        .. "and use that one",
      redis.name,
      major,
      minor
    )
  end
  side.is_before_7 = version < 700
  side.has_expiring_fields = (
    info:find "subexpiry=[1-9]" or info:find "keys_with_volatile_items=[1-9]"
  ) ~= nil
  side.is_shard = info:find "cluster_enabled:1" ~= nil
  side.cluster = info:match "moonclave_cluster:(%x+)"
  function side.select(number) redis:call("SELECT", tostring(number)) end
  function side.sizes()
    local sizes = {}
    for number, keys in redis:call("INFO", "keyspace"):gmatch "db(%d+):keys=(%d+)" do
      sizes[tonumber(number)] = keys ~= "0" and tonumber(keys) or nil
    end
    return sizes
  end
  return side
end

return M
