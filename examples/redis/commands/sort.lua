-- SORT and SORT_RO, for lists, sets and sorted sets.
local keyspace = require "keyspace"
local lists = require "commands.lists"
local parse = require "parse"
local registry = require "registry"
local sets = require "commands.sets"

local NOT_A_NUMBER = "One or more scores can't be converted into double"

local function options_of(args, stores)
  local options, i = { offset = 0, limit = -1, gets = {} }, 2
  while args[i] do
    local word, value = args[i]:upper(), args[i + 1]
    if word == "ASC" or word == "DESC" then
      options.descends, i = word == "DESC", i + 1
    elseif word == "ALPHA" then
      options.alpha, i = true, i + 1
    elseif word == "LIMIT" and args[i + 2] then
      options.offset, options.limit, i = parse.integer(value), parse.integer(args[i + 2]), i + 3
    elseif word == "STORE" and value and stores then
      options.store, i = value, i + 2
    elseif word == "BY" and value then
      options.by, options.unsorted, i =
        value, options.unsorted or not value:find "^[^\0]*%*", i + 2
    elseif word == "GET" and value then
      options.gets[#options.gets + 1], i = value, i + 2
    else
      parse.syntax()
    end
  end
  return options
end

-- Returns what a pattern such as "weight_*" or "user_*->name" gives for an item, or false.
local function look_up(keys, pattern, item)
  if pattern == "#" then return item end
  local before, after = pattern:match "^([^*\0]*)%*(.*)"
  if not before then return false end
  local rest, field = after:match "^(.-)%->(.+)"
  local value = keys[before .. item .. (rest or after)]
  if field then return value and value.hash and value.hash[field] or false end
  return type(value) == "string" and value
end

local function number_of(text)
  text = parse.shown(text)
  local number = text == "" and 0 or parse.float(text:match "^%s*(.*)", NOT_A_NUMBER)
  if number ~= 0 and math.abs(number) < 0x1p-1022 then parse.fail(NOT_A_NUMBER) end
  return number
end

local function order(keys, items, options)
  local weights = {}
  for _, item in ipairs(items) do
    local weight = look_up(keys, options.by or "#", item)
    weights[item] = options.alpha and (weight and "+" .. weight or "")
      or number_of(weight or "")
  end
  table.sort(items, function(a, b)
    if options.descends then
      a, b = b, a
    end
    if weights[a] == weights[b] then return not options.alpha and a < b end
    return weights[a] < weights[b]
  end)
end

local function sort(state, args, database, stores)
  local keys, options = keyspace.of(state, database), options_of(args, stores)
  local value, items = keys[args[1]], {}
  if value and value.set then
    items = sets.members(value.set)
    if options.unsorted and options.store then
      options.unsorted, options.alpha, options.by = false, true, nil
    end
  elseif value then
    local ordered = value.zset and value.order
      or keyspace.find(state, database, args[1], "list")
    local step = options.unsorted and options.descends and -1 or 1
    items = keyspace.slice(ordered, step, count(ordered), step)
  end
  if not options.unsorted then order(keys, items, options) end
  local skipped, result = math.min(math.max(options.offset, 0), #items), {}
  local last = options.limit < 0 and #items
    or skipped + math.min(options.limit, #items - skipped)
  for i = skipped + 1, last do
    for _, pattern in ipairs(options.gets[1] and options.gets or { "#" }) do
      result[#result + 1] = look_up(keys, pattern, items[i]) or options.store ~= nil and ""
    end
  end
  return options.store
      and keyspace.store(state, database, options.store, lists.of(result), #result)
    or result
end

registry.command(
  "SORT",
  -2,
  function(state, args, _, database) return sort(state, args, database, true) end
)

registry.query(
  "SORT_RO",
  -2,
  function(state, args, _, database) return sort(state, args, database, false) end
)
