-- Every script of BullMQ on a real Redis 7.0 and on examples/redis. bullmq_scripts.js records the
-- commands.
local cluster = require "support.cluster"
local pair_support = require "system.redis.pair_support"
local resp = require "support.resp"

local DUMP = [[
local reads = { string = { "GET" }, hash = { "HGETALL" }, list = { "LRANGE", 0, -1 }, set = { "SORT", "ALPHA" },
  zset = { "ZRANGE", 0, -1, "WITHSCORES" }, stream = { "XRANGE", "-", "+" } }
local keys = redis.call("KEYS", "*")
table.sort(keys)
for i, key in ipairs(keys) do
  local read = reads[redis.call("TYPE", key).ok]
  keys[i] = { key, math.ceil(redis.call("PTTL", key) / 1e6), redis.call(read[1], key, unpack(read, 2)) }
end
return keys]]

-- The replies to these commands describe the server, or have no defined order.
local UNCOMPARED = { client = true, hello = true, info = true, scan = true }

local function printable(text) return (text:gsub("[^ -~]+", " ")) end

local function assert_same(pair, command, after)
  local theirs, ours = pair_support.ask(pair, command)
  if theirs == ours then return end
  theirs, ours = pair_support.with_sorted_json(theirs), pair_support.with_sorted_json(ours)
  if theirs == ours then return end
  local at = 1
  while theirs:byte(at) == ours:byte(at) do
    at = at + 1
  end
  local function near(text) return printable(text:sub(math.max(1, at - 200), at + 200)) end
  error(
    ("%s of %s %s\nRedis: %s\nhere:  %s"):format(
      after and "keys" or "reply",
      (after or command)[1],
      printable(table.concat(after or command, " ", 3)),
      near(theirs),
      near(ours)
    ),
    0
  )
end

describe("BullMQ's scripts #extra", function()
  cluster.it(
    "give the same replies and keys as on Redis, except for the order in JSON objects",
    function()
      local pair <close> = pair_support.start()
      local file = pair.folder .. "/commands"
      local driver = cluster.nodejs(
        { "spec/system/redis/bullmq_scripts.js", tostring(pair.redis_port), file },
        { log = file .. ".log" }
      )
      assert(cluster.wait(driver) == 0, cluster.read_file(driver.log))
      pair.redis:call "FLUSHALL"
      -- Otherwise Redis returns the fields of a hash in random order.
      pair.redis:call("CONFIG", "SET", "hash-max-listpack-value", 100000)
      local bytes, at, scripts, in_transaction = cluster.read_file(file), 1, {}, false
      while at <= #bytes do
        local command
        at, command = resp.decode(bytes, at)
        local name = command[1]:lower()
        if name == "eval" then scripts[command[2]] = true end
        if not UNCOMPARED[name] then assert_same(pair, command) end
        in_transaction = name == "multi" or in_transaction and name ~= "exec"
        if not in_transaction and name:find "^e[vx]" then
          assert_same(pair, { "EVAL", DUMP, 0 }, command)
        end
      end
      local count = 0
      for _ in pairs(scripts) do
        count = count + 1
      end
      assert.equal(tonumber(cluster.read_file(driver.log)), count)
    end
  )
end)
