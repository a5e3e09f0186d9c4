-- The 16 databases, and what all types of values have in common.
--
-- state.db0 to state.db15 map names to values. A string is stored as it is. Any other value is a
-- table whose items are under the name of its type, such as { set = { ann = true } }; the file of
-- each type describes the rest. A key's time to live is its expiry in the state, so no command has
-- to look at the clock.
local parse = require "parse"

local keyspace = { OK = { ok = "OK" }, NONE = { none = true }, DATABASES = {} }

local DATABASES = keyspace.DATABASES
for database = 0, 15 do
  DATABASES[database] = "db" .. database
end

local TIME_MAX = (1 << 53) - 1 -- the latest time that expire() takes
local type, at, count, expire, expires = type, at, count, expire, expires

function keyspace.init()
  local state = { serial = 0, cursors = {}, waiters = {} }
  for database = 0, 15 do
    state[DATABASES[database]] = {}
  end
  return state
end

-- Returns a number that has not been given out before. A restore takes state.serial back, but never
-- ctx.index.
function keyspace.serial(state, ctx)
  state.serial = math.max(state.serial + 1, ctx.index)
  return state.serial
end

-- ---- reading ----

function keyspace.of(state, database) return state[DATABASES[database]] end

function keyspace.type(value)
  if type(value) ~= "table" then return value and "string" or "none" end
  return value.hash and "hash"
    or value.list and "list"
    or value.set and "set"
    or value.zset and "zset"
    or "stream"
end

local function wrong_type()
  parse.fail("Operation against a key holding the wrong kind of value", "WRONGTYPE")
end

-- Returns the string under this name, or nil. Raises if the key has another type.
function keyspace.text(state, database, name)
  local value = state[DATABASES[database]][name]
  if value and type(value) ~= "string" then wrong_type() end
  return value
end

-- Returns the items of the value under this name and the value itself, or nil. Raises if the key
-- has another type.
function keyspace.find(state, database, name, kind)
  local value = state[DATABASES[database]][name]
  if not value then return nil end
  return value[kind] or wrong_type(), value
end

-- Returns the items of the value under this name, or nil if there is none or it has another type.
function keyspace.items(state, database, name, kind)
  local value = state[DATABASES[database]][name]
  return value and value[kind]
end

-- Makes the command that counts the items of a value: HLEN, LLEN and so on.
function keyspace.counter(kind)
  return function(state, args, _, database)
    local items = keyspace.find(state, database, args[1], kind)
    return items and count(items) or 0
  end
end

-- Returns a list of `size` values of a table, from the one at position `first` on. `step` is 1 or
-- -1.
function keyspace.slice(items, first, size, step)
  if size <= 0 then return {} end
  local start, value = at(items, first)
  local values, length = { value }, 1
  if size == 1 then return values end
  for _, following in range(items, { after = start, limit = size - 1, reverse = step < 0 }) do
    length = length + 1
    values[length] = following
  end
  return values
end

-- Returns a list of random keys of a table: at most `size` different ones, or exactly -size that
-- may repeat.
function keyspace.sample(items, size)
  local length, chosen, swapped = count(items), {}, {}
  for i = 1, size < 0 and -size or math.min(size, length) do
    local position = math.random(size < 0 and 1 or i, length)
    chosen[i] = at(items, swapped[position] or position)
    if size > 0 then swapped[position] = swapped[i] or i end
  end
  return chosen
end

-- ---- writing ----

-- Every change of a key ends here, so that WATCH sees it. If `items` is given and empty, the key is
-- removed.
function keyspace.changed(state, database, name, items)
  if items and count(items) == 0 then state[DATABASES[database]][name] = nil end
  local watched = state.watched
  if watched then watched[key(database, name)] = nil end
end

-- The key may have something new for clients that wait for this kind of value. They are served when
-- the command ends, key by key in the order of these calls (blocking.lua).
function keyspace.signal(state, database, name, kind)
  local queues = state.queues
  local queue_key = queues and key(database, kind, name)
  if not (queue_key and queues[queue_key]) then return end
  if not state.signaled then state.signaled = {} end
  local signaled = state.signaled
  signaled[queue_key] = signaled[queue_key] or count(signaled) + 1
end

local changed, signal = keyspace.changed, keyspace.signal

-- Replaces the key, or removes it if the value is nil. The key loses its time to live.
function keyspace.put(state, database, name, value)
  local keys = state[DATABASES[database]]
  if state.queues then
    -- readers get an error
    if keyspace.type(keys[name]) == "stream" then signal(state, database, name, "stream") end
    if type(value) == "table" then signal(state, database, name, keyspace.type(value)) end
  end
  keys[name] = value
  if state.watched then changed(state, database, name) end
end

-- Replaces a string. The key keeps its time to live.
function keyspace.update(state, database, name, text)
  local keys = state[DATABASES[database]]
  local time = expires(keys, name)
  keys[name] = text
  if time then expire(keys, name, time) end
  changed(state, database, name)
end

-- Stores a copy of an empty value for the caller to fill, and returns what `find` does.
function keyspace.create(state, database, name, kind, empty)
  local value = copy(empty)
  state[DATABASES[database]][name] = value
  signal(state, database, name, kind)
  return value[kind], value
end

-- Stores a result of `size` items, or removes the key if there are none. Returns the size.
function keyspace.store(state, database, name, value, size)
  if size == 0 then value = nil end
  if value or state[DATABASES[database]][name] then
    keyspace.put(state, database, name, value)
  end
  return size
end

-- Sets the time at which a key ends; nil means never.
function keyspace.expire(state, database, name, time)
  expire(state[DATABASES[database]], name, time and math.min(time, TIME_MAX))
  changed(state, database, name)
end

return keyspace
