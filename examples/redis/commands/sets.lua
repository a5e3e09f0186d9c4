-- Sets: { set = { member = true } }.
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"
local scanning = require "scanning"

local command, query = registry.command, registry.query
local find, changed = keyspace.find, keyspace.changed

local SMALL = 512
local EMPTY, NOTHING = { set = {} }, {}

local sets = {}

-- Returns the members of a small set of integers, which Redis lists by their values; or nil for any
-- other set.
local function by_value(set)
  if count(set) > SMALL then return nil end
  local numbers = {}
  for member in pairs(set) do
    local number = parse.to_integer(member)
    if not number then return nil end
    numbers[#numbers + 1] = number
  end
  table.sort(numbers)
  for i, number in ipairs(numbers) do
    numbers[i] = tostring(number)
  end
  return numbers
end

function sets.members(set)
  local members = by_value(set)
  if members then return members end
  members = {}
  for member in pairs(set) do
    members[#members + 1] = member
  end
  return members
end

local function set_of(state, database, name)
  return find(state, database, name, "set") or NOTHING
end

local function sets_of(state, database, args, first, last)
  local list = {}
  for i = first, last do
    list[#list + 1] = set_of(state, database, args[i])
  end
  return list
end

-- ---- operations on a list of tables whose keys are members; sorted sets use them too ----

-- Returns the members of the first table that all others have, or that none has. Stops after
-- `limit`, unless that is 0.
local function filter(list, in_others, limit)
  local result, size = {}, 0
  for member, value in pairs(list[1]) do
    local i = 2
    while list[i] and (list[i][member] ~= nil) == in_others do
      i = i + 1
    end
    if not list[i] then
      result[member], size = value, size + 1
      if size == limit then break end
    end
  end
  return result
end

function sets.difference(list) return filter(list, false, 0) end

function sets.intersection(list, limit)
  table.sort(list, function(a, b) return count(a) < count(b) end)
  return filter(list, true, limit)
end

function sets.union(list)
  local result = {}
  for _, set in ipairs(list) do
    for member in pairs(set) do
      result[member] = true
    end
  end
  return result
end

local function showing(operation)
  return function(state, args, _, database)
    return { set = sets.members(operation(sets_of(state, database, args, 1, #args))) }
  end
end

local function storing(operation)
  return function(state, args, _, database)
    local result = operation(sets_of(state, database, args, 2, #args))
    return keyspace.store(state, database, args[1], { set = result }, count(result))
  end
end

-- ---- the commands ----

local function add(state, args, _, database)
  local set = find(state, database, args[1], "set")
    or keyspace.create(state, database, args[1], "set", EMPTY)
  local added = 0
  for i = 2, #args do
    if not set[args[i]] then
      set[args[i]], added = true, added + 1
    end
  end
  if added > 0 then changed(state, database, args[1]) end
  return added
end

command("SADD", -3, add)

query("SCARD", 2, keyspace.counter "set")

query("SDIFF", -2, showing(sets.difference))

command("SDIFFSTORE", -3, storing(sets.difference))

query("SINTER", -2, showing(sets.intersection))

query("SINTERCARD", -3, function(state, args, _, database)
  local size, limit = parse.at_least(args[1], 1, "numkeys should be greater than 0"), 0
  if size >= #args then parse.fail "Number of keys can't be greater than number of args" end
  for i = size + 2, #args, 2 do
    if args[i]:upper() ~= "LIMIT" or not args[i + 1] then parse.syntax() end
    limit = parse.at_least(args[i + 1], 0, "LIMIT can't be negative")
  end
  return count(sets.intersection(sets_of(state, database, args, 2, size + 1), limit))
end)

command("SINTERSTORE", -3, storing(sets.intersection))

query(
  "SISMEMBER",
  3,
  function(state, args, _, database) return set_of(state, database, args[1])[args[2]] and 1 or 0 end
)

query(
  "SMEMBERS",
  2,
  function(state, args, _, database)
    return { set = sets.members(set_of(state, database, args[1])) }
  end
)

query("SMISMEMBER", -3, function(state, args, _, database)
  local set, answers = set_of(state, database, args[1]), {}
  for i = 2, #args do
    answers[i - 1] = set[args[i]] and 1 or 0
  end
  return answers
end)

command("SMOVE", 4, function(state, args, ctx, database)
  local source, member = find(state, database, args[1], "set"), args[3]
  if not source then return 0 end
  local target = find(state, database, args[2], "set")
  if not source[member] then return 0 end
  if source == target then return 1 end
  source[member] = nil
  changed(state, database, args[1], source)
  add(state, { args[2], member }, ctx, database)
  return 1
end)

command("SPOP", -2, function(state, args, _, database)
  if args[3] then parse.syntax() end
  local size = args[2] and parse.count(args[2]) or 1
  local set = set_of(state, database, args[1])
  local members = keyspace.sample(set, size)
  for _, member in ipairs(members) do
    set[member] = nil
  end
  if members[1] then changed(state, database, args[1], set) end
  return args[2] and { set = members } or members[1]
end)

query("SRANDMEMBER", -2, function(state, args, _, database)
  if args[3] then parse.syntax() end
  local size = args[2] and parse.signed(args[2]) or 1
  local set = find(state, database, args[1], "set")
  local members = set and keyspace.sample(set, size) or {}
  return args[2] and members or members[1]
end)

command("SREM", -3, function(state, args, _, database)
  local set, removed = set_of(state, database, args[1]), 0
  for i = 2, #args do
    if set[args[i]] then
      set[args[i]], removed = nil, removed + 1
    end
  end
  if removed > 0 then changed(state, database, args[1], set) end
  return removed
end)

command("SSCAN", -3, scanning.command("set", by_value))

query("SUNION", -2, showing(sets.union))

command("SUNIONSTORE", -3, storing(sets.union))

return sets
