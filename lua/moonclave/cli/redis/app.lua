-- A cluster that runs examples/redis, as one side of a copy (README.md). Requests are sent in the
-- same batches that the Redis port uses (src/redis/machine/batch.h). A batch that writes has an
-- idempotency key.
local channel = require "moonclave.channel"
local collections = require "moonclave.cli.base.collections"
local fail = require "moonclave.cli.base.errors".fail

local M = { DATABASES = 16 }

local BATCH = "$redis"
local BATCH_BYTES, BATCH_CALLS = 262144, 4096
-- The maximum overhead of a batch, a call and a word, in addition to their data.
local HEAD_BYTES, CALL_BYTES, WORD_BYTES = 64, 32, 5

local FATAL = { state_full = true, disk_full = true }

-- Turns a result of the app into the reply that RESP2 has for it (guide/appendix/redis.md).
local function reply_of(value)
  if type(value) ~= "table" then
    return value ~= channel.null
        and (math.type(value) == "float" and ("%.17g"):format(value) or value)
      or false
  end
  if value.ok or value.none or value.err then
    return value.ok or value.err and value or false
  end
  local list = value.map or value.set or value.pairs or value
  for i = 1, #list do
    list[i] = reply_of(list[i])
  end
  return list
end

local function size_of(request)
  local bytes = CALL_BYTES
  for i = 1, #request do
    bytes = bytes + #request[i] + WORD_BYTES
  end
  return bytes
end

local function runs_redis(cluster)
  return collections.contains(cluster:rpc "app".commands, "XSETID")
end

-- Returns the side for a cluster (../cluster.lua). `timeout` is the longest wait for a batch, in
-- seconds.
function M.connect(cluster, timeout)
  if not runs_redis(cluster) then
    fail(
      "not_found",
      "this cluster does not have Redis' commands: start one with the app examples/redis"
    )
  end
  local entry_bytes_max = cluster:rpc "config".settings.entry_bytes_max.value
  local side =
    { name = "the cluster", bytes_max = entry_bytes_max - HEAD_BYTES, gives_back = true }
  local batch_bytes, database = math.min(BATCH_BYTES, side.bytes_max), 0
  local tag, batches = ("redis-%x-"):format(math.floor(channel.random() * 2 ^ 53)), 0

  -- Sends as many requests from #replies + 1 on as fit into one batch, and appends the replies of
  -- those that were executed.
  local function send(kind, keyed, requests, replies)
    local batch, bytes = { 0 }, 0
    for i = #replies + 1, math.min(#requests, #replies + BATCH_CALLS) do
      local request = requests[i]
      bytes = bytes + size_of(request)
      if batch[2] and bytes > batch_bytes then break end
      if bytes > side.bytes_max then
        return table.insert(replies, {
          err = (
            "a command of %d bytes is needed, and entry_bytes_max is %d: raise it on "
            .. "all nodes"
          ):format(bytes + HEAD_BYTES, entry_bytes_max),
        })
      end
      batch[#batch + 1] =
        { request[1], kind == "query", database, table.move(request, 2, #request, 1, {}) }
    end
    batches = batches + 1
    local method = kind .. "/" .. BATCH
    local result, err = cluster.client:rpc(
      method,
      { batch, keyed and { key = tag .. batches } or nil },
      { again = true, timeout = timeout }
    )
    if err then cluster.explain_call(err, method) end
    local values, count = channel.unpack(result)
    for i = 1, count, 2 do
      local failed, value = values[i] ~= 0, values[i + 1]
      if failed and FATAL[value.code] then fail(value.code, "%s", value.message) end
      replies[#replies + 1] = failed and { err = value.message or value.code }
        or reply_of(value)
    end
  end

  local function sender(kind, keyed)
    return function(requests)
      local replies = {}
      while #replies < #requests do
        send(kind, keyed, requests, replies)
      end
      return replies
    end
  end

  -- A scan is a command, because the state has its cursor. It may run twice, so the cluster need
  -- not keep its reply.
  side.read, side.write, side.scan = sender "query", sender("command", true), sender "command"
  function side.select(number) database = number end
  function side.sizes()
    local sizes = {}
    for number = 0, M.DATABASES - 1 do
      side.select(number)
      local keys = side.read { { "DBSIZE" } }[1]
      sizes[number] = keys > 0 and keys or nil
    end
    return sizes
  end
  return side
end

return M
