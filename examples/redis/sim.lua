-- For `moonclave sim examples/redis`: a model of a counter, a lock, a job queue, a hash and a
-- sorted set, each under its own keys; and invariants of how values are stored, which also cover a
-- set and a stream with a group.
local OK, NONE = { ok = "OK" }, { none = true }
local TWICE = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[1])"

local function same(a, b)
  if type(a) ~= "table" or type(b) ~= "table" then return (a or nil) == (b or nil) end
  for name, item in pairs(a) do
    if not same(item, b[name]) then return false end
  end
  for name in pairs(b) do
    if a[name] == nil then return false end
  end
  return true
end

local function clone(value)
  if type(value) ~= "table" then return value end
  local copied = {}
  for name, item in pairs(value) do
    copied[name] = clone(item)
  end
  return copied
end

local function size(items)
  local found = 0
  for _ in pairs(items) do
    found = found + 1
  end
  return found
end

-- ---- the model: each function changes `keys`, and returns the right reply ----

local model = {}

local function add(keys, amount)
  keys.counter, keys.mark = (keys.counter or 0) + amount, nil
  return keys.counter
end

function model.INCR(keys) return add(keys, 1) end
function model.EVAL(keys) return add(keys, 2) end
function model.GET(keys) return keys.counter and tostring(keys.counter) end

-- A mark lasts for an hour after the last WATCH, and clocks jump.
local function mark_at(keys, time)
  return keys.mark and time < keys.watched + 3600 * 1000 and keys.mark or nil
end

function model.WATCH(keys, args, operation)
  keys.mark = mark_at(keys, operation.time) or operation.result and operation.result[1].mark
  keys.watched = operation.time
  return { { database = 0, name = args[1], mark = keys.mark, exists = keys.counter ~= nil } }
end

function model.EXEC(keys, transaction, operation)
  local token = transaction.tokens[1]
  if token and token.mark ~= mark_at(keys, operation.time) then return NONE end
  return {
    add(keys, 1),
    { err = "WRONGTYPE Operation against a key holding the wrong kind of value" },
    add(keys, 1),
  }
end

-- SET lock owner NX PX ms.
function model.SET(keys, args, operation)
  if operation.time < keys.ends then return nil end
  keys.ends = operation.time + tonumber(args[5])
  return OK
end

function model.LPUSH(keys, args)
  table.insert(keys.waiting, 1, args[2])
  return #keys.waiting
end

function model.RPOPLPUSH(keys)
  local job = table.remove(keys.waiting)
  if job then table.insert(keys.active, 1, job) end
  return job
end

function model.LREM(keys, args)
  for i, job in ipairs(keys.active) do
    if job == args[3] then return table.remove(keys.active, i) and 1 end
  end
  return 0
end

function model.LRANGE(keys, args) return keys[args[1]] end

-- A hash and a sorted set are both a list of { name, value }.
local function take(items, name)
  for i, item in ipairs(items) do
    if item[1] == name then return table.remove(items, i), i end
  end
end

local function flat(items)
  local list = {}
  for i, item in ipairs(items) do
    list[2 * i - 1], list[2 * i] = item[1], item[2]
  end
  return list
end

function model.HSET(keys, args)
  local old, position = take(keys.items, args[2])
  table.insert(keys.items, position or #keys.items + 1, { args[2], args[3] })
  return old and 0 or 1
end

function model.HDEL(keys, args) return take(keys.items, args[2]) and 1 or 0 end
function model.HGETALL(keys) return { map = flat(keys.items) } end

function model.ZADD(keys, args)
  local old = take(keys.items, args[3])
  table.insert(keys.items, { args[3], tonumber(args[2]) })
  table.sort(keys.items, function(a, b) return a[2] < b[2] or a[2] == b[2] and a[1] < b[1] end)
  return old and 0 or 1
end

function model.ZPOPMIN(keys) return table.remove(keys.items, 1) or {} end
function model.ZRANGE(keys) return keys.items[1] and { pairs = flat(keys.items) } or {} end

local PARTS = {
  EVAL = "counter",
  EXEC = "counter",
  LPUSH = "jobs",
  RPOPLPUSH = "jobs",
  LREM = "jobs",
  LRANGE = "jobs",
}

-- ---- invariants ----

-- An invariant that `holds(value)` is true for every value of this type.
local function every(kind, holds)
  return function(state)
    for name, value in pairs(state.db0) do
      if type(value) == "table" and value[kind] and not holds(value) then
        return false, "in the key " .. name
      end
    end
    return true
  end
end

local invariants = {}

function invariants.never_empty(state)
  for name, value in pairs(state.db0) do
    local items = type(value) == "table"
      and (value.hash or value.list or value.set or value.zset)
    if items and not next(items) then return false, name .. " is empty" end
  end
  return true
end

invariants.scores_ordered = every("zset", function(value)
  for member, score in pairs(value.zset) do
    if value.order[key(score, member)] ~= member then return false end
  end
  return size(value.order) == size(value.zset)
end)

invariants.nodes_counted = every("stream", function(value)
  local entries = value.added - value.counted
  for _, left in pairs(value.nodes) do
    entries = entries + left
  end
  return entries == size(value.stream)
end)

invariants.one_owner = every("stream", function(value)
  for _, group in pairs(value.groups) do
    local owned = 0
    for name, consumer in pairs(group.consumers) do
      for id in pairs(consumer.pending) do
        if not group.pending[id] or group.pending[id].consumer ~= name then return false end
        owned = owned + 1
      end
    end
    if owned ~= size(group.pending) then return false end
  end
  return true
end)

-- ---- what clients ask ----

-- the last results of these commands
local learned = { WATCH = {}, RPOPLPUSH = "none", XADD = "0-1" }

local function always(...)
  local args = { ... }
  return function() return args end
end

local function member(random) return random:choice { "a", "b", "c", "d" } end

return {
  commands = {
    EVAL = always(TWICE, "1", "counter"),
    EXEC = function()
      local requests = { { "INCR", "counter" }, { "LLEN", "counter" }, { "INCR", "counter" } }
      return { tokens = learned.WATCH, requests = requests }
    end,
    HDEL = function(random) return { "hash", member(random) } end,
    HSET = function(random) return { "hash", member(random), tostring(random:unique()) } end,
    INCR = always "counter",
    LPUSH = function(random) return { "waiting", tostring(random:unique()) } end,
    LREM = function() return { "active", "-1", learned.RPOPLPUSH } end,
    RPOPLPUSH = always("waiting", "active"),
    SADD = function(random) return { "set", member(random) } end,
    SET = function(random) return { "lock", member(random), "NX", "PX", tostring(random(300)) } end,
    SPOP = always "set",
    SSCAN = always("set", "0", "COUNT", "1"),
    WATCH = always "counter",
    XACK = function() return { "events", "workers", learned.XADD } end,
    XADD = function(random)
      return { "events", "MAXLEN", random:choice { "=", "~" }, "5", "*", "n", "1" }
    end,
    XAUTOCLAIM = function(random) return { "events", "workers", member(random), "20", "0" } end,
    XDEL = function() return { "events", learned.XADD } end,
    XGROUP = always("CREATE", "events", "workers", "0", "MKSTREAM"),
    XREADGROUP = function(random)
      return { "GROUP", "workers", member(random), "STREAMS", "events", ">" }
    end,
    ZADD = function(random) return { "board", tostring(random(-4, 4) / 2), member(random) } end,
    ZPOPMIN = always "board",
  },
  queries = {
    GET = always "counter",
    HGETALL = always "hash",
    LRANGE = function(random) return { random:choice { "waiting", "active" }, "0", "-1" } end,
    ZRANGE = always("board", "0", "-1", "WITHSCORES"),
  },
  weights = { RPOPLPUSH = 2, LREM = 3 },
  -- each restart of a node loads the app again, which takes time
  settings = { clients = 4, duration = 10 },
  answered = function(operation)
    if learned[operation.name] then
      learned[operation.name] = operation.result or learned[operation.name]
    end
  end,
  model = {
    init = function() return { ends = 0, waiting = {}, active = {}, items = {} } end,
    partition = function(operation)
      return model[operation.name] ~= nil and (PARTS[operation.name] or operation.arguments[1])
    end,
    step = function(before, operation)
      if operation.unknown and not operation.time then return false end -- it is in no log
      local keys = clone(before)
      local reply = model[operation.name](keys, operation.arguments, operation)
      return operation.unknown or not operation.error and same(reply, operation.result), keys
    end,
  },
  invariants = invariants,
}
