-- Lists: { list = { [slot] = text } }. Slots are integers in the order of the list, and may have
-- gaps: at() finds the nth item in O(log n). A side is 1 for the left end and -1 for the right, as
-- at() counts.
local blocking = require "blocking"
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"

local command, query, fail, OK = registry.command, registry.query, parse.fail, keyspace.OK
local find, changed, at, count = keyspace.find, keyspace.changed, at, count

-- far from 1: the keys 1..n of a table are an array, whose first item is costly to remove
local MIDDLE = 1 << 48
local LEFT, RIGHT = 1, -1
local SIDES = { LEFT = LEFT, RIGHT = RIGHT }
local EMPTY = { list = {} }
local BLOCKS = { blocks = true, noscript = true }

local lists = {}

-- Returns a new value with these texts.
function lists.of(texts) return { list = table.move(texts, 1, #texts, MIDDLE, {}) } end

local function side_of(word) return SIDES[word:upper()] or parse.syntax() end

-- Returns the slot and the text at an index of Redis, or nil.
local function item_at(list, index)
  if index == math.maxinteger then return nil end
  return at(list, index < 0 and index or index + 1)
end

local function pusher(side, creates)
  return function(state, args, _, database)
    local list = find(state, database, args[1], "list")
    if not (list or creates) then return 0 end
    local slot = list and at(list, side) or MIDDLE
    list = list or keyspace.create(state, database, args[1], "list", EMPTY)
    for i = 2, #args do
      list[slot - side * (i - 1)] = args[i]
    end
    changed(state, database, args[1])
    return count(list)
  end
end

local function take(list, side)
  local slot, text = at(list, side)
  list[slot] = nil
  return text
end

-- Takes one text, or a list of at most `limit`.
local function pop(state, database, name, list, side, limit)
  local taken = limit and {} or take(list, side)
  for i = 1, limit and math.min(limit, count(list)) or 0 do
    taken[i] = take(list, side)
  end
  if limit ~= 0 then changed(state, database, name, list) end
  return taken
end

local function popper(name, side)
  return function(state, args, _, database)
    if args[3] then parse.arity(name) end
    local limit = args[2] and parse.count(args[2])
    local list = find(state, database, args[1], "list")
    if list then return pop(state, database, args[1], list, side, limit) end
    return limit and keyspace.NONE
  end
end

local function pop_first(state, database, names, side, limit)
  for _, name in ipairs(names) do
    local list = find(state, database, name, "list")
    if list then return { name, pop(state, database, name, list, side, limit) } end
  end
end

local function move(state, database, args, from, to)
  local source = find(state, database, args[1], "list")
  if not source then return nil end
  local target = find(state, database, args[2], "list")
    or keyspace.create(state, database, args[2], "list", EMPTY)
  local text = take(source, from)
  target[(at(target, to) or MIDDLE) - to] = text
  changed(state, database, args[2])
  changed(state, database, args[1], source)
  return text
end

-- Iterates over slots and texts, from one side.
local function from_side(list, side)
  if side == LEFT then return pairs(list) end
  return range(list, { reverse = true })
end

-- ---- waiting ----

local function pop_or_wait(state, database, names, side, limit, timeout_ms)
  return pop_first(state, database, names, side, limit)
    or blocking.wait(
      { database = database, names = names, kind = "list", side = side, limit = limit },
      timeout_ms
    )
end

local function move_or_wait(state, database, args, side, to, timeout_ms)
  return move(state, database, args, side, to)
    or blocking.wait({
      database = database,
      names = { args[1] },
      kind = "list",
      side = side,
      target = args[2],
      to = to,
    }, timeout_ms)
end

local function blocking_popper(side)
  return function(state, args, _, database)
    local timeout_ms, names = parse.timeout(args[#args]), table.move(args, 1, #args - 1, 1, {})
    return pop_or_wait(state, database, names, side, nil, timeout_ms)
  end
end

local function take_for(state, waiter, name)
  local database, side = waiter.database, waiter.side
  local list = keyspace.items(state, database, name, "list")
  if not list then return nil end
  if waiter.target then
    local text = move(state, database, { name, waiter.target }, side, waiter.to)
    return text, { side = side, texts = { text }, target = waiter.target, to = waiter.to }
  end
  local taken = pop(state, database, name, list, side, waiter.limit)
  return { name, taken }, { side = side, texts = waiter.limit and copy(taken) or { taken } }
end

-- Takes a moved item out of its target. Returns false if it is no longer there.
local function recall(state, loan)
  local target = keyspace.items(state, loan.database, loan.target, "list")
  for slot, text in from_side(target or {}, loan.to) do
    if text == loan.texts[1] then
      target[slot] = nil
      changed(state, loan.database, loan.target, target)
      return true
    end
  end
  return false
end

local function give_back(state, loan)
  local value, args = keyspace.of(state, loan.database)[loan.name], { loan.name }
  if value and not value.list or loan.target and not recall(state, loan) then return false end
  for i = #loan.texts, 1, -1 do
    args[#args + 1] = loan.texts[i]
  end
  pusher(loan.side, true)(state, args, nil, loan.database)
  return true
end

-- check: ignore (only while the app loads)
blocking.kinds.list = { take = take_for, give_back = give_back }

-- ---- the commands ----

command(
  "BLMOVE",
  6,
  function(state, args, _, database)
    return move_or_wait(
      state,
      database,
      args,
      side_of(args[3]),
      side_of(args[4]),
      parse.timeout(args[5])
    )
  end,
  BLOCKS
)

command("BLMPOP", -5, function(state, args, _, database)
  local names, side, limit = parse.multiple_pop(args, 2, SIDES)
  return pop_or_wait(state, database, names, side, limit, parse.timeout(args[1]))
end, { blocks = true })

command("BLPOP", -3, blocking_popper(LEFT), BLOCKS)

command("BRPOP", -3, blocking_popper(RIGHT), BLOCKS)

command(
  "BRPOPLPUSH",
  4,
  function(state, args, _, database)
    return move_or_wait(state, database, args, RIGHT, LEFT, parse.timeout(args[3]))
  end,
  BLOCKS
)

query("LINDEX", 3, function(state, args, _, database)
  local list = find(state, database, args[1], "list")
  if not list then return nil end
  local _, text = item_at(list, parse.integer(args[2]))
  return text
end)

command("LINSERT", 5, function(state, args, _, database)
  local step = ({ BEFORE = -1, AFTER = 1 })[args[2]:upper()] or parse.syntax()
  local list = find(state, database, args[1], "list")
  if not list then return 0 end
  for slot, text in pairs(list) do
    if text == args[3] then
      local carried = args[4]
      for following = slot + step, step * math.maxinteger, step do
        -- the neighbours move up to the next gap
        list[following], carried = carried, list[following]
        if not carried then break end
      end
      changed(state, database, args[1])
      return count(list)
    end
  end
  return -1
end)

query("LLEN", 2, keyspace.counter "list")

command(
  "LMOVE",
  5,
  function(state, args, _, database)
    return move(state, database, args, side_of(args[3]), side_of(args[4]))
  end
)

command(
  "LMPOP",
  -4,
  function(state, args, _, database)
    return pop_first(state, database, parse.multiple_pop(args, 1, SIDES)) or keyspace.NONE
  end
)

command("LPOP", -2, popper("lpop", LEFT))

query("LPOS", -3, function(state, args, _, database)
  local nth, limit, scan_limit = 1, nil, 0
  for i = 3, #args, 2 do
    local word, value = args[i]:upper(), args[i + 1] or parse.syntax()
    if word == "RANK" then
      nth = parse.signed(value)
      if nth == 0 then
        fail(
          "RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
            .. "or use negative to start from the end of the list"
        )
      end
    elseif word == "COUNT" then
      limit = parse.at_least(value, 0, "COUNT can't be negative")
    elseif word == "MAXLEN" then
      scan_limit = parse.at_least(value, 0, "MAXLEN can't be negative")
    else
      parse.syntax()
    end
  end
  local list, found, seen, skips =
    find(state, database, args[1], "list"), {}, 0, math.abs(nth) - 1
  for _, text in from_side(list or found, nth > 0 and LEFT or RIGHT) do
    seen = seen + 1
    if text == args[2] and skips > 0 then
      skips = skips - 1
    elseif text == args[2] then
      found[#found + 1] = nth > 0 and seen - 1 or count(list) - seen
      if #found == (limit or 1) then break end
    end
    if seen == scan_limit then break end
  end
  return limit and found or found[1]
end)

command("LPUSH", -3, pusher(LEFT, true))

command("LPUSHX", -3, pusher(LEFT, false))

query("LRANGE", 4, function(state, args, _, database)
  local start, stop = parse.integer(args[2]), parse.integer(args[3])
  local list = find(state, database, args[1], "list")
  local first, size = parse.span(start, stop, list and count(list) or 0)
  return keyspace.slice(list, first, size, 1)
end)

command("LREM", 4, function(state, args, _, database)
  local limit, removed = parse.integer(args[2]), 0
  local list = find(state, database, args[1], "list")
  if not list then return 0 end
  local side, wanted = limit < 0 and RIGHT or LEFT, args[3]
  local first, its_text = at(list, side)
  if limit == side and its_text == wanted then -- as in a queue, whose oldest job ends first
    list[first], removed = nil, 1
  else
    for slot, text in from_side(list, side) do
      if text == wanted then
        list[slot], removed = nil, removed + 1
        if removed == limit * side then break end
      end
    end
  end
  if removed > 0 then changed(state, database, args[1], list) end
  return removed
end)

command("LSET", 4, function(state, args, _, database)
  local list = find(state, database, args[1], "list") or fail "no such key"
  list[item_at(list, parse.integer(args[2])) or fail "index out of range"] = args[3]
  changed(state, database, args[1])
  return OK
end)

command("LTRIM", 4, function(state, args, _, database)
  local start, stop = parse.integer(args[2]), parse.integer(args[3])
  local list = find(state, database, args[1], "list")
  if not list then return OK end
  local first, size = parse.span(start, stop, count(list))
  for _ = 2, first do
    take(list, LEFT)
  end
  for _ = size + 1, count(list) do
    take(list, RIGHT)
  end
  changed(state, database, args[1], list)
  return OK
end)

command("RPOP", -2, popper("rpop", RIGHT))

command(
  "RPOPLPUSH",
  3,
  function(state, args, _, database) return move(state, database, args, RIGHT, LEFT) end
)

command("RPUSH", -3, pusher(RIGHT, true))

command("RPUSHX", -3, pusher(RIGHT, false))

return lists
