-- Keys of any type, their times to live, and whole databases.
local blocking = require "blocking"
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"
local scanning = require "scanning"

local command, query, fail, OK = registry.command, registry.query, parse.fail, keyspace.OK
local keys_of, put, DATABASES = keyspace.of, keyspace.put, keyspace.DATABASES

local function int32(text, message)
  return parse.between(text, -(1 << 31), (1 << 31) - 1, message)
end

local function check_database(number)
  return DATABASES[number] and number or fail "DB index is out of range"
end

local function check_different(same)
  if same then fail "source and destination objects are the same" end
end

-- Copies or moves a key with its time to live.
local function transfer(state, database, name, to_database, to_name, keeps)
  local keys = keys_of(state, database)
  local value, time = keys[name], expires(keys, name)
  if not keeps then put(state, database, name, nil) end
  put(state, to_database, to_name, keeps and copy(value) or value)
  if time then keyspace.expire(state, to_database, to_name, time) end
  return 1
end

local function delete(state, args, _, database)
  local keys, deleted = keys_of(state, database), 0
  for i = 1, #args do
    if keys[args[i]] then
      put(state, database, args[i], nil)
      deleted = deleted + 1
    end
  end
  return deleted
end

local function exists(state, args, _, database)
  local keys, found = keys_of(state, database), 0
  for i = 1, #args do
    if keys[args[i]] then found = found + 1 end
  end
  return found
end

local CONDITIONS = { NX = true, XX = true, GT = true, LT = true }

local function expirer(name, unit, relative)
  return function(state, args, ctx, database)
    local only = {}
    for i = 3, #args do
      if not CONDITIONS[args[i]:upper()] then
        fail("Unsupported option " .. parse.shown(args[i]))
      end
      only[args[i]:upper()] = true
    end
    if only.NX and (only.XX or only.GT or only.LT) then
      fail "NX and XX, GT or LT options at the same time are not compatible"
    end
    if only.GT and only.LT then fail "GT and LT options at the same time are not compatible" end
    local time = parse.time(parse.integer(args[2]), unit, relative and ctx.time or 0, name)
    local keys = keys_of(state, database)
    if not keys[args[1]] then return 0 end
    local old = args[3] and expires(keys, args[1])
    if old and (only.NX or only.GT and time <= old or only.LT and time >= old) then return 0 end
    if not old and (only.XX or only.GT) then return 0 end
    keyspace.expire(state, database, args[1], time)
    return 1
  end
end

local function time_to_live(unit, relative)
  return function(state, args, ctx, database)
    local keys = keys_of(state, database)
    if not keys[args[1]] then return -2 end
    local time = expires(keys, args[1])
    if not time then return -1 end
    return (math.max(relative and time - ctx.time or time, 0) + unit // 2) // unit
  end
end

local function flush(state, args, first, last)
  local mode = args[1] and args[1]:upper()
  if args[2] or mode and mode ~= "SYNC" and mode ~= "ASYNC" then parse.syntax() end
  local moves = {}
  for database = first, last do
    state[DATABASES[database]], moves[database] = {}, false
  end
  blocking.moved(state, moves)
  return OK
end

local function rename(state, args, database, replaces)
  local keys = keys_of(state, database)
  if not keys[args[1]] then fail "no such key" end
  if args[1] == args[2] or keys[args[2]] and not replaces then return 0 end
  return transfer(state, database, args[1], database, args[2])
end

-- about what state_bytes counts for a table, and for each of its keys
local TABLE_BYTES, ITEM_BYTES = 224, 72
local SAMPLES, WHOLE = 5, 16 -- of a table with more than WHOLE keys, only some items are measured

-- Estimates the memory of a value from so many items of each of its tables; 0 means all.
local function bytes_of(value, samples)
  if type(value) ~= "table" then return type(value) == "string" and #value or 0 end
  local size, bytes, measured = count(value), 0, 0
  for name, item in range(value, { limit = size > WHOLE and samples > 0 and samples or nil }) do
    bytes, measured =
      bytes + ITEM_BYTES + bytes_of(name, samples) + bytes_of(item, samples), measured + 1
  end
  return TABLE_BYTES + bytes * size // math.max(measured, 1)
end

-- ---- the commands ----

command("COPY", -3, function(state, args, _, database)
  local target, replaces, i = database, false, 3
  while args[i] do
    local word = args[i]:upper()
    if word == "REPLACE" then
      replaces, i = true, i + 1
    elseif word == "DB" and args[i + 1] then
      target, i = check_database(int32(args[i + 1])), i + 2
    else
      parse.syntax()
    end
  end
  check_different(target == database and args[1] == args[2])
  if
    not keys_of(state, database)[args[1]] or keys_of(state, target)[args[2]] and not replaces
  then
    return 0
  end
  return transfer(state, database, args[1], target, args[2], true)
end)

query("DBSIZE", 1, function(state, _, _, database) return count(keys_of(state, database)) end)

command("DEL", -2, delete)

query("EXISTS", -2, exists)

command("EXPIRE", -3, expirer("expire", 1000, true))

command("EXPIREAT", -3, expirer("expireat", 1000))

query("EXPIRETIME", 2, time_to_live(1000))

command("FLUSHALL", -1, function(state, args) return flush(state, args, 0, #DATABASES) end)

command(
  "FLUSHDB",
  -1,
  function(state, args, _, database) return flush(state, args, database, database) end
)

query("KEYS", 2, function(state, args, _, database)
  local matches, prefix = scanning.matcher(args[1])
  local names = {}
  for name in range(keys_of(state, database), { prefix = prefix }) do
    if matches(name) then names[#names + 1] = name end
  end
  return names
end)

query(
  "MEMORY",
  -2,
  registry.subcommands("MEMORY", {
    USAGE = {
      -3,
      function(state, args, _, database)
        local samples = SAMPLES
        for i = 3, #args, 2 do
          samples = args[i]:upper() == "SAMPLES"
              and parse.integer(args[i + 1] or parse.syntax())
            or parse.syntax()
          if samples < 0 then parse.syntax() end
        end
        local value = keys_of(state, database)[args[2]]
        return value and ITEM_BYTES + #args[2] + bytes_of(value, samples)
      end,
    },
  })
)

command("MOVE", 3, function(state, args, _, database)
  local name, target = args[1], check_database(int32(args[2]))
  check_different(target == database)
  if not keys_of(state, database)[name] or keys_of(state, target)[name] then return 0 end
  return transfer(state, database, name, target, name)
end)

command("PERSIST", 2, function(state, args, _, database)
  if not expires(keys_of(state, database), args[1]) then return 0 end
  keyspace.expire(state, database, args[1], nil)
  return 1
end)

command("PEXPIRE", -3, expirer("pexpire", 1, true))

command("PEXPIREAT", -3, expirer("pexpireat", 1))

query("PEXPIRETIME", 2, time_to_live(1))

query("PTTL", 2, time_to_live(1, true))

query(
  "RANDOMKEY",
  1,
  function(state, _, _, database) return keyspace.sample(keys_of(state, database), 1)[1] end
)

command("RENAME", 3, function(state, args, _, database)
  rename(state, args, database, true)
  return OK
end)

command(
  "RENAMENX",
  3,
  function(state, args, _, database) return rename(state, args, database, false) end
)

command("SCAN", -2, function(state, args, ctx, database)
  scanning.check_cursor(args[1])
  local keys, options, found = keys_of(state, database), scanning.options(args, 1), {}
  local cursor, names = scanning.page(state, ctx, keys, options)
  for _, name in ipairs(names) do
    if not options.type or keyspace.type(keys[name]) == options.type then
      found[#found + 1] = name
    end
  end
  return { cursor, found }
end)

command("SWAPDB", 3, function(state, args)
  local a, b =
    int32(args[1], "invalid first DB index"), int32(args[2], "invalid second DB index")
  if check_database(a) == check_database(b) then return OK end
  local first, second, watched = keys_of(state, a), keys_of(state, b), state.watched
  for watch_key in pairs(watched or {}) do
    local database, name = unkey(watch_key)
    if (database == a or database == b) and (first[name] or second[name]) then
      watched[watch_key] = nil
    end
  end
  state[DATABASES[a]], state[DATABASES[b]] = nil, nil
  state[DATABASES[a]], state[DATABASES[b]] = second, first
  blocking.moved(state, { [a] = b, [b] = a })
  return OK
end)

query("TOUCH", -2, exists)

query("TTL", 2, time_to_live(1000, true))

query(
  "TYPE",
  2,
  function(state, args, _, database)
    return { ok = keyspace.type(keys_of(state, database)[args[1]]) }
  end
)

command("UNLINK", -2, delete)
