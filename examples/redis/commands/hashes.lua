-- Hashes: { hash = { field = text }, order = { field, ... } }. As in Redis, only a small hash keeps
-- the `order` in which its fields were added.
local keyspace = require "keyspace"
local long_double = require "long_double"
local parse = require "parse"
local registry = require "registry"
local scanning = require "scanning"

local command, query, fail = registry.command, registry.query, parse.fail
local find, changed = keyspace.find, keyspace.changed

local SMALL = 512

local function get(state, database, name, field)
  local fields = find(state, database, name, "hash")
  return fields and fields[field]
end

-- One write of a whole table costs less than a write for each field.
local function create(state, database, args)
  local fields, order, size = {}, {}, 0
  for i = 2, #args, 2 do
    local field = args[i]
    if not fields[field] then
      size = size + 1
      order[size] = field
    end
    fields[field] = args[i + 1]
  end
  keyspace.put(
    state,
    database,
    args[1],
    { hash = fields, order = size <= SMALL and order or nil }
  )
  return size
end

-- `args` has the key, then fields and their values. `fields` and `hash` are from `find`. Returns
-- how many are new.
local function set_found(state, database, args, fields, hash)
  if not fields then return create(state, database, args) end
  local added, order, size = 0, nil, nil
  for i = 2, #args, 2 do
    local field = args[i]
    if not fields[field] then
      if added == 0 then
        order = hash.order
        size = order and #order
      end
      added = added + 1
      if order and size + added > SMALL then
        hash.order, order = nil, nil
      end
      if order then order[size + added] = field end
    end
    fields[field] = args[i + 1]
  end
  changed(state, database, args[1])
  return added
end

local function set(state, database, args)
  return set_found(state, database, args, find(state, database, args[1], "hash"))
end

local function in_order(_, hash) return hash.order and copy(hash.order) end

-- Returns the names of all fields, and the table of their values.
local function all(state, database, name)
  local fields, hash = find(state, database, name, "hash")
  if not fields then return {} end
  local names = in_order(fields, hash)
  if names then return names, fields end
  names = {}
  for field in pairs(fields) do
    names[#names + 1] = field
  end
  return names, fields
end

local function with_values(names, fields)
  local list = {}
  for i = 1, #names do
    list[2 * i - 1], list[2 * i] = names[i], fields[names[i]]
  end
  return list
end

-- ---- the commands ----

command("HDEL", -3, function(state, args, _, database)
  local fields, hash = find(state, database, args[1], "hash")
  local deleted = 0
  for i = 2, fields and #args or 0 do
    if fields[args[i]] then
      fields[args[i]], deleted = nil, deleted + 1
      local order = hash.order
      for position = order and #order or 0, 1, -1 do
        if order[position] == args[i] then
          table.remove(order, position)
          break
        end
      end
    end
  end
  if deleted > 0 then changed(state, database, args[1], fields) end
  return deleted
end)

query(
  "HEXISTS",
  3,
  function(state, args, _, database) return get(state, database, args[1], args[2]) and 1 or 0 end
)

query(
  "HGET",
  3,
  function(state, args, _, database) return get(state, database, args[1], args[2]) end
)

query(
  "HGETALL",
  2,
  function(state, args, _, database) return { map = with_values(all(state, database, args[1])) } end
)

command("HINCRBY", 4, function(state, args, _, database)
  local amount, fields, hash = parse.integer(args[3]), find(state, database, args[1], "hash")
  local old = fields and fields[args[2]]
  local sum = old and parse.sum(parse.integer(old, "hash value is not an integer"), amount)
    or amount
  set_found(state, database, { args[1], args[2], sum .. "" }, fields, hash)
  return sum
end)

command("HINCRBYFLOAT", 4, function(state, args, _, database)
  local amount = long_double.read(args[3]) or fail "value is not a valid float"
  if amount.infinite then fail "value is NaN or Infinity" end
  local old = long_double.read(get(state, database, args[1], args[2]) or "0")
    or fail "hash value is not a float"
  local sum = long_double.sum(old, amount)
  set(state, database, { args[1], args[2], sum })
  return sum
end)

query("HKEYS", 2, function(state, args, _, database) return (all(state, database, args[1])) end)

query("HLEN", 2, keyspace.counter "hash")

query("HMGET", -3, function(state, args, _, database)
  local fields, values = find(state, database, args[1], "hash"), {}
  for i = 2, #args do
    values[i - 1] = fields and fields[args[i]] or false
  end
  return values
end)

command("HMSET", -4, function(state, args, _, database)
  if #args % 2 == 0 then parse.arity "hmset" end
  set(state, database, args)
  return keyspace.OK
end)

query("HRANDFIELD", -2, function(state, args, _, database)
  local size, shows_values = 1, false
  if args[2] then
    size, shows_values = parse.sample(args, "WITHVALUES")
  end
  local fields = find(state, database, args[1], "hash")
  local names = fields and keyspace.sample(fields, size) or {}
  if not args[2] then return names[1] end
  return shows_values and { pairs = with_values(names, fields) } or names
end)

command("HSCAN", -3, scanning.command("hash", in_order, tostring))

command("HSET", -4, function(state, args, _, database)
  if #args % 2 == 0 then parse.arity "hset" end
  return set(state, database, args)
end)

command(
  "HSETNX",
  4,
  function(state, args, _, database)
    return get(state, database, args[1], args[2]) and 0 or set(state, database, args)
  end
)

query(
  "HSTRLEN",
  3,
  function(state, args, _, database) return #(get(state, database, args[1], args[2]) or "") end
)

query("HVALS", 2, function(state, args, _, database)
  local list, fields = all(state, database, args[1])
  for i = 1, #list do
    list[i] = fields[list[i]]
  end
  return list
end)
