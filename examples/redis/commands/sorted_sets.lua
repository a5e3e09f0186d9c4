-- Sorted sets: { zset = { member = score }, order = { [key(score, member)] = member } }. Scores are
-- floats. Every range becomes a span of positions in `order`. A side is 1 for the lowest scores and
-- -1 for the highest, as at() counts.
local blocking = require "blocking"
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"
local scanning = require "scanning"
local sets = require "commands.sets"

local command, query, fail = registry.command, registry.query, parse.fail
local find, changed, slice, at, count, key =
  keyspace.find, keyspace.changed, keyspace.slice, at, count, key

local SMALL = 128
local MIN, MAX = 1, -1
local SIDES = { MIN = MIN, MAX = MAX }
local EMPTY, NOTHING = { zset = {}, order = {} }, {}
local BLOCKS = { blocks = true, noscript = true }

-- Returns a new value with these scores.
local function sorted_set_of(scores)
  local zset, order = {}, {}
  for member, score in pairs(scores) do
    zset[member], order[key(score, member)] = score + 0.0, member
  end
  return { zset = zset, order = order }
end

local function with_scores(members, scores)
  local list = {}
  for i = 1, #members do
    list[2 * i - 1], list[2 * i] = members[i], scores[members[i]]
  end
  return list
end

local function shown(members, scores, shows_scores)
  return shows_scores and { pairs = with_scores(members, scores) } or members
end

-- ---- adding and removing ----

local ADD_OPTIONS = { NX = true, XX = true, GT = true, LT = true, CH = true, INCR = true }

-- Returns the options of ZADD, and the position of its first score.
local function add_options(args, increases)
  local options, first = increases and { INCR = true } or NOTHING, 2
  if #args == 3 and not args[2]:find "^%a" then return options, first end
  while args[first] and ADD_OPTIONS[args[first]:upper()] do
    options, first = copy(options), first + 1
    options[args[first - 1]:upper()] = true
  end
  if first > #args or (#args - first) % 2 == 0 then parse.syntax() end
  if options.NX and options.XX then
    fail "XX and NX options at the same time are not compatible"
  end
  if options.NX and (options.GT or options.LT) or options.GT and options.LT then
    fail "GT, LT, and/or NX options at the same time are not compatible"
  end
  if options.INCR and #args > first + 1 then
    fail "INCR option supports a single increment-element pair"
  end
  return options, first
end

local function add(state, args, database, increases)
  local options, first = add_options(args, increases)
  local score = parse.float(args[first])
  for i = first + 2, #args, 2 do
    parse.float(args[i])
  end
  local scores, value = find(state, database, args[1], "zset")
  if not scores and options.XX then return not options.INCR and 0 end
  if not scores then
    scores, value = keyspace.create(state, database, args[1], "zset", EMPTY)
  end
  local order, added, updated, allowed = value.order, 0, 0, false
  for i = first, #args, 2 do
    local member = args[i + 1]
    local old = scores[member]
    if i > first then score = parse.float(args[i]) end
    if old and options.INCR and not options.NX then score = old + score end
    if score ~= score then fail "resulting score is not a number (NaN)" end
    allowed = not options.XX
    if old then
      allowed = not (options.NX or options.GT and score <= old or options.LT and score >= old)
    end
    if allowed and score ~= old then
      if old then
        order[key(old, member)], updated = nil, updated + 1
      else
        added = added + 1
      end
      scores[member], order[key(score, member)] = score + 0.0, member -- -0 becomes 0
    end
  end
  if added + updated > 0 then changed(state, database, args[1]) end
  if options.INCR then return allowed and score end
  return options.CH and added + updated or added
end

-- Removes `size` members at a position, and returns them with their scores.
local function remove_at(state, database, name, value, position, size)
  local scores, order, removed = value.zset, value.order, {}
  for i = 1, size do
    local order_key, member = at(order, position)
    removed[2 * i - 1], removed[2 * i] = member, scores[member]
    order[order_key], scores[member] = nil, nil
  end
  if size > 0 then changed(state, database, name, scores) end
  return removed
end

local function pop(state, database, name, side, limit)
  local scores, value = find(state, database, name, "zset")
  return scores
    and remove_at(state, database, name, value, side, math.min(limit, count(scores)))
end

local function popper(side)
  return function(state, args, _, database)
    if args[3] then parse.syntax() end
    local popped = pop(state, database, args[1], side, args[2] and parse.count(args[2]) or 1)
      or NOTHING
    return args[2] and { pairs = popped } or popped
  end
end

local function pop_first(state, database, names, side, limit)
  for _, name in ipairs(names) do
    local popped, nested = pop(state, database, name, side, limit or 1), {}
    if popped and not limit then return { name, popped[1], popped[2] } end
    for i = 1, popped and #popped // 2 or 0 do
      nested[i] = { popped[2 * i - 1], popped[2 * i] }
    end
    if popped then return { name, nested } end
  end
end

-- ---- waiting ----

local function pop_or_wait(state, database, names, side, limit, timeout_ms)
  return pop_first(state, database, names, side, limit)
    or blocking.wait(
      { database = database, names = names, kind = "zset", side = side, limit = limit },
      timeout_ms
    )
end

local function blocking_popper(side)
  return function(state, args, _, database)
    local timeout_ms, names = parse.timeout(args[#args]), table.move(args, 1, #args - 1, 1, {})
    return pop_or_wait(state, database, names, side, nil, timeout_ms)
  end
end

local function take_for(state, waiter, name)
  if not keyspace.items(state, waiter.database, name, "zset") then return nil end
  local reply = pop_first(state, waiter.database, { name }, waiter.side, waiter.limit)
  return reply, { members = waiter.limit and copy(reply[2]) or { { reply[2], reply[3] } } }
end

-- A member that was added again meanwhile keeps its new score.
local function give_back(state, loan)
  local value, args = keyspace.of(state, loan.database)[loan.name], { loan.name, "NX" }
  if value and not value.zset then return false end
  for i, popped in ipairs(loan.members) do
    args[2 * i + 1], args[2 * i + 2] = ("%.17g"):format(popped[2]), popped[1]
  end
  add(state, args, loan.database, false)
  return true
end

-- check: ignore (only while the app loads)
blocking.kinds.zset = { take = take_for, give_back = give_back }

-- ---- ranges ----

-- A kind of range has `bound(text, is_upper)`, which reads one of its ends, and
-- `span(order, low, high)`, which returns the position of the first member in the range and the
-- number of members. That of BY_LEX needs equal scores.
local BY_RANK, BY_SCORE, BY_LEX = {}, {}, {}
local AFTER = "\127" -- sorts after any further part of a key()

local function span_between(order, low, high)
  local before = count(order, { to = low })
  return before + 1, math.max(count(order, { to = high }) - before, 0)
end

function BY_RANK.bound(text) return parse.integer(text) end

function BY_RANK.span(order, start, stop) return parse.span(start, stop, count(order)) end

function BY_SCORE.bound(text, is_upper)
  local score, open = parse.to_integer(text), ""
  if not score then
    open, text = text:match "^(%(?)([^\0]*)"
    score = text == "" and 0
      or parse.strtod(text:match "^%s*(.*)")
      or fail "min or max is not a float"
  end
  return is_upper == (open == "") and key(score + 0.0) .. AFTER or key(score + 0.0)
end

BY_SCORE.span = span_between

function BY_LEX.bound(text, is_upper)
  if text == "-" then
    return ""
  elseif text == "+" then
    return AFTER
  end
  local bracket, member = text:match "^([[(])(.*)"
  if not bracket then fail "min or max not valid string range item" end
  return is_upper == (bracket == "[") and key(member) or key(member):sub(1, -2)
end

local function score_at(order, side) return (unkey((at(order, side)))) end

function BY_LEX.span(order, low, high)
  local score = key(score_at(order, MIN))
  return span_between(order, score .. low, score .. high)
end

-- BYLEX among members with unequal scores, which are not in the order of their names. Redis walks a
-- small set from one side to the first member that is past the range's beginning, skips `offset`
-- members, and stops at one that is past the range's end. In a large set it jumps ahead at random,
-- and this is one of the results that it can have.
local function walk_by_lex(order, low, high, side, offset, limit)
  local function is_above(member) return key(member) > low end
  local function is_below(member) return key(member) <= high end
  local begun, goes_on, position, size = is_above, is_below, 0, 0
  if side == MAX then
    begun, goes_on = is_below, is_above
  end
  if not (is_below(select(2, at(order, MIN))) and is_above(select(2, at(order, MAX)))) then
    return 1, 0
  end
  for _, member in range(order, { reverse = side == MAX }) do
    position = position + 1
    if begun(member) then break end
  end
  if offset >= count(order) or not goes_on(select(2, at(order, side * position))) then
    return 1, 0
  end
  local first, left =
    side * (position + offset), math.max(count(order) - position - offset + 1, 0)
  limit = math.min(limit, left)
  if (side == MIN and high == AFTER) or (side == MAX and low == "") then return first, limit end
  while size < limit and goes_on(select(2, at(order, first + side * size))) do
    size = size + 1
  end
  return first, size
end

-- Returns the value under the name, or nil; the position of the first member to list from `side`;
-- and how many to list. `offset` members are skipped, and a negative `limit` means all.
local function find_range(state, database, name, by, min, max, side, offset, limit)
  local low, high = by.bound(min, false), by.bound(max, true)
  local scores, value = find(state, database, name, "zset")
  if not scores or offset < 0 then return value, 1, 0 end
  local order = value.order
  if limit < 0 then limit = math.maxinteger end
  if by == BY_LEX and score_at(order, MIN) ~= score_at(order, MAX) then
    return value, walk_by_lex(order, low, high, side, offset, limit)
  end
  local first, size = by.span(order, low, high)
  if offset >= size then return value, 1, 0 end
  if side == MAX then first = by == BY_RANK and -first or first + size - 1 end
  return value, first + side * offset, math.min(size - offset, limit)
end

local function range_counter(by)
  return function(state, args, _, database)
    return (select(3, find_range(state, database, args[1], by, args[2], args[3], MIN, 0, -1)))
  end
end

local function range_remover(by)
  return function(state, args, _, database)
    local value, first, size =
      find_range(state, database, args[1], by, args[2], args[3], MIN, 0, -1)
    if value then remove_at(state, database, args[1], value, first, size) end
    return size
  end
end

-- ZRANGE and its relatives, whose key is args[from]. `by` and `side` are nil where options choose
-- them. Returns the members, the table of their scores, and whether the reply shows scores.
local function select_range(state, database, args, from, by, side)
  local i, offset, limit, shows_scores = from + 3, 0, -1, false
  while args[i] do
    local word = args[i]:upper()
    if word == "WITHSCORES" and from == 1 then
      shows_scores = true
    elseif word == "LIMIT" and args[i + 2] then
      offset, limit, i = parse.integer(args[i + 1]), parse.integer(args[i + 2]), i + 2
    elseif word == "REV" and not side then
      side = MAX
    else
      by = not by and (word == "BYSCORE" and BY_SCORE or word == "BYLEX" and BY_LEX)
        or parse.syntax()
    end
    i = i + 1
  end
  by, side = by or BY_RANK, side or MIN
  if by == BY_RANK and limit ~= -1 then
    fail "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
  end
  if by == BY_LEX and shows_scores then
    fail "syntax error, WITHSCORES not supported in combination with BYLEX"
  end
  local min, max = args[from + 1], args[from + 2]
  if side == MAX and by ~= BY_RANK then
    min, max = max, min
  end
  if by == BY_RANK then offset = 0 end
  local value, first, size =
    find_range(state, database, args[from], by, min, max, side, offset, limit)
  if size == 0 then return NOTHING end
  return slice(value.order, first, size, side), value.zset, shows_scores
end

local function ranger(by, side)
  return function(state, args, _, database)
    return shown(select_range(state, database, args, 1, by, side))
  end
end

local function ranker(side)
  return function(state, args, _, database)
    local scores, value = find(state, database, args[1], "zset")
    local score = scores and scores[args[2]]
    local position = score and rank(value.order, key(score, args[2]))
    return position and (side == MIN and position - 1 or count(scores) - position)
  end
end

-- ---- unions, intersections and differences ----

local function number_or_zero(score) return score == score and score or 0.0 end

local AGGREGATES = {
  SUM = function(a, b) return number_or_zero(a + b) end,
  MIN = function(a, b) return b < a and b or a end,
  MAX = function(a, b) return b > a and b or a end,
}

-- Reads the inputs, whose number is args[from], and the options after them. `known` has the words
-- that the command takes.
local function inputs_of(state, database, args, from, name, known)
  local size, inputs, options =
    parse.integer(args[from]), {}, { weights = {}, aggregate = AGGREGATES.SUM }
  if size < 1 then fail(("at least 1 input key is needed for '%s' command"):format(name)) end
  if size > #args - from then parse.syntax() end
  for i = 1, size do
    local value = keyspace.of(state, database)[args[from + i]]
    inputs[i] = value and (value.set or find(state, database, args[from + i], "zset"))
      or NOTHING
  end
  local i = from + size + 1
  while args[i] do
    local word = args[i]:upper()
    if not known[word] then parse.syntax() end
    if word == "WITHSCORES" then
      options.shows_scores, i = true, i + 1
    elseif word == "WEIGHTS" and args[i + size] then
      for n = 1, size do
        options.weights[n] = parse.float(args[i + n], "weight value is not a float")
      end
      i = i + size + 1
    elseif word == "AGGREGATE" and args[i + 1] then
      options.aggregate, i = AGGREGATES[args[i + 1]:upper()] or parse.syntax(), i + 2
    elseif word == "LIMIT" and args[i + 1] then
      options.limit, i = parse.at_least(args[i + 1], 0, "LIMIT can't be negative"), i + 2
    else
      parse.syntax()
    end
  end
  return inputs, options
end

-- Returns the scores of the members that `operation` selects. Redis adds them up from the smallest
-- input to the largest.
local function combine(operation, inputs, options)
  local weighted = {}
  for i, input in ipairs(inputs) do
    weighted[i] = { scores = input, weight = options.weights[i] or 1.0 }
  end
  table.sort(weighted, function(a, b) return count(a.scores) < count(b.scores) end)
  local result = {}
  for member in pairs(operation(inputs)) do
    local total
    for _, input in ipairs(weighted) do
      local score = input.scores[member]
      score = score and (score == true and 1.0 or score) * input.weight
      if score and (not total or operation == sets.union) then score = number_or_zero(score) end
      total = total and score and options.aggregate(total, score) or total or score
    end
    result[member] = total
  end
  return result
end

local function combiner(name, operation, stores)
  local weighs = operation ~= sets.difference
  local known = { WEIGHTS = weighs, AGGREGATE = weighs, WITHSCORES = not stores }
  return function(state, args, _, database)
    local inputs, options = inputs_of(state, database, args, stores and 2 or 1, name, known)
    local scores = combine(operation, inputs, options)
    local value, members = sorted_set_of(scores), {}
    if stores then return keyspace.store(state, database, args[1], value, count(scores)) end
    for _, member in pairs(value.order) do
      members[#members + 1] = member
    end
    return shown(members, scores, options.shows_scores)
  end
end

-- ---- the commands ----

command("BZMPOP", -5, function(state, args, _, database)
  local names, side, limit = parse.multiple_pop(args, 2, SIDES)
  return pop_or_wait(state, database, names, side, limit, parse.timeout(args[1]))
end, { blocks = true })

command("BZPOPMAX", -3, blocking_popper(MAX), BLOCKS)

command("BZPOPMIN", -3, blocking_popper(MIN), BLOCKS)

command(
  "ZADD",
  -4,
  function(state, args, _, database) return add(state, args, database, false) end
)

query("ZCARD", 2, keyspace.counter "zset")

query("ZCOUNT", 4, range_counter(BY_SCORE))

query("ZDIFF", -3, combiner("zdiff", sets.difference))

command("ZDIFFSTORE", -4, combiner("zdiffstore", sets.difference, true))

command(
  "ZINCRBY",
  4,
  function(state, args, _, database) return add(state, args, database, true) end
)

query("ZINTER", -3, combiner("zinter", sets.intersection))

query("ZINTERCARD", -3, function(state, args, _, database)
  local inputs, options = inputs_of(state, database, args, 1, "zintercard", { LIMIT = true })
  return count(sets.intersection(inputs, options.limit))
end)

command("ZINTERSTORE", -4, combiner("zinterstore", sets.intersection, true))

query("ZLEXCOUNT", 4, range_counter(BY_LEX))

command(
  "ZMPOP",
  -4,
  function(state, args, _, database)
    return pop_first(state, database, parse.multiple_pop(args, 1, SIDES)) or keyspace.NONE
  end
)

query("ZMSCORE", -3, function(state, args, _, database)
  local scores, found = find(state, database, args[1], "zset"), {}
  for i = 2, #args do
    found[i - 1] = scores and scores[args[i]] or false
  end
  return found
end)

command("ZPOPMAX", -2, popper(MAX))

command("ZPOPMIN", -2, popper(MIN))

query("ZRANDMEMBER", -2, function(state, args, _, database)
  local size, shows_scores = 1, false
  if args[2] then
    size, shows_scores = parse.sample(args, "WITHSCORES")
  end
  local scores = find(state, database, args[1], "zset")
  local members = scores and keyspace.sample(scores, size) or NOTHING
  return args[2] and shown(members, scores, shows_scores) or members[1]
end)

query("ZRANGE", -4, ranger())

query("ZRANGEBYLEX", -4, ranger(BY_LEX, MIN))

query("ZRANGEBYSCORE", -4, ranger(BY_SCORE, MIN))

command("ZRANGESTORE", -5, function(state, args, _, database)
  local members, scores = select_range(state, database, args, 2)
  local chosen = {}
  for _, member in ipairs(members) do
    chosen[member] = scores[member]
  end
  return keyspace.store(state, database, args[1], sorted_set_of(chosen), #members)
end)

query("ZRANK", 3, ranker(MIN))

command("ZREM", -3, function(state, args, _, database)
  local scores, value = find(state, database, args[1], "zset")
  local removed = 0
  for i = 2, scores and #args or 0 do
    local member = args[i]
    local score = scores[member]
    if score then
      scores[member], value.order[key(score, member)], removed = nil, nil, removed + 1
    end
  end
  if removed > 0 then changed(state, database, args[1], scores) end
  return removed
end)

command("ZREMRANGEBYLEX", 4, range_remover(BY_LEX))

command("ZREMRANGEBYRANK", 4, range_remover(BY_RANK))

command("ZREMRANGEBYSCORE", 4, range_remover(BY_SCORE))

query("ZREVRANGE", -4, ranger(BY_RANK, MAX))

query("ZREVRANGEBYLEX", -4, ranger(BY_LEX, MAX))

query("ZREVRANGEBYSCORE", -4, ranger(BY_SCORE, MAX))

query("ZREVRANK", 3, ranker(MAX))

command(
  "ZSCAN",
  -3,
  scanning.command(
    "zset",
    function(scores, value)
      return count(scores) <= SMALL and slice(value.order, 1, count(scores), 1)
    end,
    function(score)
      return (score % 1 == 0 and math.abs(score) <= 1 << 62 and "%d" or "%.17g"):format(score)
    end
  )
)

query("ZSCORE", 3, function(state, args, _, database)
  local scores = find(state, database, args[1], "zset")
  return scores and scores[args[2]]
end)

query("ZUNION", -3, combiner("zunion", sets.union))

command("ZUNIONSTORE", -4, combiner("zunionstore", sets.union, true))
