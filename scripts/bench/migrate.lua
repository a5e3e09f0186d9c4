-- Copies keys of all types from a Redis into three local nodes of examples/redis, and back into the
-- emptied Redis.
--   make bench WHAT=migrate ARGS="[KEYS]"
-- The default is 1,000,000 keys. It fails unless Redis' own digest of its data, DEBUG DIGEST, is
-- the same afterwards.
local cluster = require "support.cluster"
local resp = require "support.resp"
local uv = require "luv"

local keys = tonumber(arg[1]) or 1000000
local LIMIT_MS, STEP = 3600 * 1000, 10000

-- Of 100 keys, 80 are strings, 10 hashes, 3 each lists, sets and sorted sets, and one a stream with
-- a pending entry that was trimmed. Each seventh key expires.
local FILL = [[
for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
  local name, kind, text = "key:" .. i, i % 100, string.format("%064d", i)
  if kind < 80 then redis.call("SET", name, text)
  elseif kind < 90 then redis.call("HSET", name, "id", i, "name", text, "state", "new")
  elseif kind < 93 then redis.call("RPUSH", name, "a", "b", i, text)
  elseif kind < 96 then redis.call("SADD", name, "a", "b", i, text)
  elseif kind < 99 then redis.call("ZADD", name, 1, "a", i / 7, "b", -i, text)
  else
    for id = 1, 3 do redis.call("XADD", name, id, "job", text) end
    redis.call("XGROUP", "CREATE", name, "workers", 0)
    redis.call("XREADGROUP", "GROUP", "workers", "ann", "COUNT", 2, "STREAMS", name, ">")
    redis.call("XTRIM", name, "MAXLEN", 2)
  end
  if i % 7 == 0 then redis.call("PEXPIREAT", name, 4102444800000 + i) end
end]]

-- Returns the processor time of a process, and that of its children that have ended, in seconds.
local function processor_seconds(pid)
  local times = {
    cluster
      .read_file("/proc/" .. pid .. "/stat")
      :match("%) " .. ("%S+ "):rep(11) .. ("(%d+) "):rep(4)),
  }
  return (times[1] + times[2]) / 100, (times[3] + times[4]) / 100
end

local function figures(c)
  local nodes = 0
  for _, node in pairs(c.nodes) do
    nodes = nodes + processor_seconds(node.process.pid)
  end
  return uv.hrtime() / 1e9, select(2, processor_seconds "self"), nodes
end

local function measure(c, command, url)
  local before = { figures(c) }
  local code, text = cluster.execute(
    cluster.program,
    { command, url, "--addr=" .. c:address(c:leader()) },
    { limit_ms = LIMIT_MS }
  )
  assert(code == 0, text)
  local now, own, nodes = figures(c)
  io.write(
    text,
    (
      "%s: %.1f s with the comparison; processor time of the command %.1f s, "
      .. "of the nodes %.1f s\n"
    ):format(command, now - before[1], own - before[2], nodes - before[3])
  )
end

cluster.run(function()
  local c <close> = cluster.started { app = "examples/redis", flags = { "--log-level=warn" } }
  local port = cluster.free_port(c.claims)
  local server = cluster.process("redis-server", {
    "--bind",
    "127.0.0.1",
    "--port",
    tostring(port),
    "--save",
    "",
    "--enable-debug-command",
    "yes",
    "--dir",
    c.folder,
  }, { log = c.folder .. "/redis.log" })
  local _ <close> = setmetatable(
    {},
    { __close = function() cluster.signal(server, "sigkill") end }
  )
  local redis <close> = cluster.eventually(
    "Redis listens",
    function() return (resp.connect(port)) end
  )
  for first = 1, keys, STEP do
    local reply = redis:call("EVAL", FILL, 0, first, math.min(first + STEP - 1, keys))
    assert(reply == resp.null, reply.err)
  end
  local digest = assert(redis:call("DEBUG", "DIGEST").ok)
  measure(c, "import", "redis://127.0.0.1:" .. port)
  assert(redis:call "FLUSHALL".ok)
  measure(c, "export", "redis://127.0.0.1:" .. port)
  assert(
    redis:call "DBSIZE" == keys and redis:call("DEBUG", "DIGEST").ok == digest,
    "the keys have changed"
  )
  print(("%d keys went in and out, and Redis' digest is the same: %s"):format(keys, digest))
end)
