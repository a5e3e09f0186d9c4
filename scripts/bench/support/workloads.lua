-- The same work on each system. A workload has a `title`, Moonclave's `app`, and a function for
-- each system that can do the work. That function takes a connection (batches.lua) and its cluster,
-- and prepares the system. It returns a function that makes a request, and the pattern of a success
-- if that differs from the system's.
local systems = require "scripts.bench.support.systems"

local M = { ACCOUNTS = 5000 }
local KEYS, VALUE = 500, ("0123456789abcdef"):rep(16)
local BANK = "scripts/bench/apps/tpcb"
local rpc, resp, iproto = systems.rpc, systems.resp, systems.iproto

-- Loads a script into Redis. Returns a function that makes a call from keys and arguments.
local function script(connection, key_count, text)
  local loaded = "%$40\r\n(%x+)\r\n"
  local sha = connection:exchange({ resp("SCRIPT", "LOAD", text) }, loaded):match(loaded)
  return function(...) return resp("EVALSHA", sha, key_count, ...) end
end

-- ---- the put of examples/kv ----

local PUT = [[
local key, value = KEYS[1], ARGV[1]
if type(key) ~= 'string' or key == '' or #key > 4096 then return redis.error_reply('bad key') end
if type(value) ~= 'string' or #value > 1048576 then return redis.error_reply('bad value') end
local revision = redis.call('INCR', 'revision')
redis.call('HSET', key, 'value', value, 'revision', revision)
return revision]]

-- Returns a function that makes Redis' put from a key and a value.
function M.redis_put(connection) return script(connection, 1, PUT) end

local function key_of(serial) return ("k%08x"):format(serial * 7919 % KEYS) end

local function own_put(_, c)
  return function(serial) return (c.requests(key_of(serial), VALUE, serial)) end
end

M.put = { title = "put", moonclave = own_put, etcd = own_put, tarantool = own_put }

function M.put.redis(connection)
  local put = M.redis_put(connection)
  return function(serial) return put(key_of(serial), VALUE) end
end

M.set = { title = "plain SET" }

function M.set.redis()
  return function(serial) return resp("SET", "s" .. key_of(serial), VALUE) end, "%+OK\r\n"
end

-- ---- a new record of five fields ----

M.insert = { title = "insert", app = BANK }

-- Redis gets the time from its client, which is cheaper than a call of TIME.
local INSERT = [[
return redis.call('HSET', KEYS[1], 'name', ARGV[1], 'email', ARGV[2], 'age', ARGV[3],
  'balance', ARGV[4], 'time', ARGV[5])]]

local function record()
  return ("r%012x"):format(math.random(1 << 47)), "Ada Lovelace", "ada@example.com", 36, 1000
end

function M.insert.moonclave()
  return function()
    local key, name, email, age, balance = record()
    return rpc(
      "insert",
      { key = key, name = name, email = email, age = age, balance = balance }
    )
  end
end

function M.insert.redis(connection)
  local insert = script(connection, 1, INSERT)
  return function()
    local key, name, email, age, balance = record()
    return insert(key, name, email, age, balance, os.time())
  end
end

function M.insert.tarantool()
  return function() return iproto("insert", record()) end
end

-- ---- pgbench's transaction, with one branch ----

M.pgbench = { title = "pgbench", app = BANK }

local LOAD = [[
for id = 1, tonumber(ARGV[1]) do
  redis.call('HSET', 'a' .. id, 'branch', '1', 'balance', '0', 'filler', string.rep(' ', 84))
end
return 1]]

-- The id of a stream's entry is its time.
local TRANSACT = [[
local balance = redis.call('HINCRBY', KEYS[1], 'balance', ARGV[1])
redis.call('HINCRBY', KEYS[2], 'balance', ARGV[1])
redis.call('HINCRBY', KEYS[3], 'balance', ARGV[1])
redis.call('XADD', 'history', '*', 'account', KEYS[1], 'teller', KEYS[2], 'branch', KEYS[3],
  'delta', ARGV[1])
return balance]]

local function transfer()
  return math.random(M.ACCOUNTS), math.random(10), 1, math.random(-5000, 5000)
end

function M.pgbench.moonclave(connection)
  connection:send(M.ACCOUNTS // 500, 1, function() return rpc("load", { count = 500 }) end)
  return function()
    local account, teller, branch, delta = transfer()
    return rpc(
      "transact",
      { account = account, teller = teller, branch = branch, delta = delta }
    )
  end
end

function M.pgbench.redis(connection)
  connection:exchange { resp("EVAL", LOAD, 0, M.ACCOUNTS) }
  local transact = script(connection, 3, TRANSACT)
  return function()
    local account, teller, branch, delta = transfer()
    return transact("a" .. account, "t" .. teller, "b" .. branch, delta)
  end
end

function M.pgbench.tarantool(connection)
  connection:exchange { iproto("load_accounts", M.ACCOUNTS) }
  return function() return iproto("transact", transfer()) end
end

return M
