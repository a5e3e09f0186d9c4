-- Copies and compares one key, in pieces. These functions run in a coroutine of rounds.each, and
-- may raise a problem.
local collections = require "moonclave.cli.base.collections"
local groups = require "moonclave.cli.redis.groups"
local rounds = require "moonclave.cli.redis.rounds"

local M = {}

local ask, reject = rounds.ask, rounds.reject

local PIECE_BYTES = 131072
-- The overhead that is counted for each word, so that a piece has at most 8,192 words.
local WORD_BYTES = 16
-- The number of items in a value's first piece. Later counts depend on the size of the items.
local FIRST_COUNT = 16
local WRITES_MAX = 500 -- the most writes for one key in a round
-- Expiry times may differ by this much if a side reports them only as times to live.
local INEXACT_MS = 1000
-- A key may expire this much earlier in the target, because no two clocks agree exactly.
local EARLY_MS = 1000

local function size_of(value)
  if type(value) ~= "table" then return #value + WORD_BYTES end
  local bytes = 0
  for i = 1, #value do
    bytes = bytes + size_of(value[i])
  end
  return bytes
end

-- ---- reading ----

-- Each reader takes a side, a name, a position (nil at first) and a count. It returns a list of
-- about that many items, and the next position, or nil at the end.

local function read_string(side, name, from)
  from = from or 0
  local text =
    ask(side.read, { "GETRANGE", name, tostring(from), tostring(from + PIECE_BYTES - 1) })
  return { text }, #text == PIECE_BYTES and from + PIECE_BYTES or nil
end

local function read_list(side, name, from, count)
  from = from or 0
  local items = ask(side.read, { "LRANGE", name, tostring(from), tostring(from + count - 1) })
  return items, #items == count and from + count or nil
end

-- Returns each score before its member, as ZADD takes them. Versions of Redis write the same score
-- in different ways.
local function read_sorted_set(side, name, from, count)
  from = from or 0
  local items =
    ask(side.read, { "ZRANGE", name, tostring(from), tostring(from + count - 1), "WITHSCORES" })
  for i = 1, #items, 2 do
    local score = tonumber(items[i + 1]) -- nil for inf
    items[i], items[i + 1] =
      score and ("%.17g"):format(score + 0.0) or tostring(items[i + 1]), items[i]
  end
  return items, #items == 2 * count and from + count or nil
end

local function read_stream(side, name, after, count)
  local entries = ask(
    side.read,
    { "XRANGE", name, after and "(" .. after or "-", "+", "COUNT", tostring(count) }
  )
  local last = #entries == count and entries[count][1]
  -- No range can follow the highest possible id.
  return entries, last ~= "18446744073709551615-18446744073709551615" and last or nil
end

local function scanner(command)
  return function(side, name, cursor, count)
    local page = ask(side.scan, { command, name, cursor or "0", "COUNT", tostring(count) })
    return page[2], page[1] ~= "0" and page[1] or nil
  end
end

local function check_fields_stay(side, name, items)
  local request = { "HPTTL", name, "FIELDS", tostring(#items // 2) }
  for i = 1, #items, 2 do
    request[#request + 1] = items[i]
  end
  for _, ms in ipairs(ask(side.read, request)) do
    if ms >= 0 then reject "some of its fields expire, and in the app only whole keys can" end
  end
end

local scan_hash = scanner "HSCAN"

local function read_hash(side, name, cursor, count)
  local items, following = scan_hash(side, name, cursor, count)
  if side.has_expiring_fields and items[1] then check_fields_stay(side, name, items) end
  return items, following
end

-- `add` is the command that adds items, and an item has `words` words. The sides scan a hash or set
-- in different orders, so its items are compared with the commands `find` and `length`.
local TYPES = {
  string = { read = read_string },
  list = { read = read_list, add = "RPUSH", words = 1 },
  zset = { read = read_sorted_set, add = "ZADD", words = 2 },
  hash = { read = read_hash, add = "HSET", words = 2, find = "HMGET", length = "HLEN" },
  set = {
    read = scanner "SSCAN",
    add = "SADD",
    words = 1,
    find = "SMISMEMBER",
    length = "SCARD",
  },
  stream = { read = read_stream },
}

-- Iterates over the pieces of a value. A read that fails is tried again with one item, because its
-- reply may have been too large.
local function pieces(side, name, kind)
  local position, count, ended = nil, FIRST_COUNT, false
  return function()
    if ended then return nil end
    local problem, items, following = rounds.try(kind.read, side, name, position, count)
    if problem then
      count, items, following = 1, kind.read(side, name, position, 1)
    end
    position, ended = following, not following
    if following then
      count =
        math.max(1, math.min(4 * count, count * PIECE_BYTES // math.max(size_of(items), 1)))
    end
    return items
  end
end

-- Returns the key's type ("none" if there is no key), and when it expires, or nil.
local function read_head(side, name)
  local type_name, ms, now
  if side.is_before_7 then
    type_name, ms, now = ask(side.read, { "TYPE", name }, { "PTTL", name }, { "TIME" })
  else
    type_name, ms = ask(side.read, { "TYPE", name }, { "PEXPIRETIME", name })
  end
  return ms == -2 and "none" or type_name,
    ms >= 0 and ms + (now and rounds.time_ms(now) or 0) or nil
end

local function type_of(name) return TYPES[name] or reject("its type %s is from a module", name) end

-- Returns the size at which a request for this side ends. Only a single item makes a request
-- larger.
local function request_bytes(side) return math.min(PIECE_BYTES, side.bytes_max // 2) end

-- Iterates over ranges of positions in `items`, whose words fit into one request.
local function parts(items, words, side)
  local last, bytes_max = 0, request_bytes(side)
  return function()
    local first, bytes = last + 1, 0
    while last < #items do
      bytes = bytes + size_of(items[last + 1]) + (words == 2 and size_of(items[last + 2]) or 0)
      if bytes > bytes_max and last >= first then break end
      last = last + words
    end
    if last >= first then return first, last end
  end
end

-- ---- copying ----

local function copy_string(source, target, name, write)
  local command, step = "SET", request_bytes(target)
  for piece in pieces(source, name, TYPES.string) do
    if piece[1] == "" and ask(source.read, { "EXISTS", name }) == 0 then
      reject "it was deleted during the copy"
    end
    for at = 1, math.max(#piece[1], 1), step do
      write { command, name, piece[1]:sub(at, at + step - 1) }
      command = "APPEND"
    end
  end
end

local function copy_items(source, target, name, kind, write)
  for items in pieces(source, name, kind) do
    for first, last in parts(items, kind.words, target) do
      write(table.move(items, first, last, 3, { kind.add, name }))
    end
  end
end

-- Copies a key from the source to the target. If the source lacks the key, deletes it from the
-- target and returns false.
function M.copy(source, target, name)
  local type_name, expiry = read_head(source, name)
  local requests, bytes = {}, 0
  local function write(request)
    if bytes >= PIECE_BYTES or #requests == WRITES_MAX then
      ask(target.write, table.unpack(requests))
      requests, bytes = {}, 0
    end
    requests[#requests + 1], bytes = request, bytes + size_of(request)
  end
  if type_name ~= "string" then write { "DEL", name } end
  if type_name == "string" then
    copy_string(source, target, name, write)
  elseif type_name == "stream" then
    groups.copy(source, name, pieces(source, name, TYPES.stream), write)
  elseif type_name ~= "none" then
    copy_items(source, target, name, type_of(type_name), write)
  end
  if expiry then write { "PEXPIREAT", name, tostring(expiry) } end
  ask(target.write, table.unpack(requests))
  return type_name ~= "none"
end

-- ---- comparing ----

local function has_same_items(source, target, name, kind)
  if ask(source.read, { kind.length, name }) ~= ask(target.read, { kind.length, name }) then
    return false
  end
  for items in pieces(source, name, kind) do
    for first, last in parts(items, kind.words, target) do
      local request = { kind.find, name }
      for i = first, last, kind.words do
        request[#request + 1] = items[i]
      end
      for n, found in ipairs(ask(target.read, request)) do
        if found ~= (kind.words == 1 and 1 or items[first + 2 * n - 1]) then return false end
      end
    end
  end
  return true
end

local function items_of(side, name, kind)
  local next_piece, items, at = pieces(side, name, kind), {}, 0
  return function()
    while items and at == #items do
      items, at = next_piece(), 0
    end
    at = at + 1
    return items and items[at]
  end
end

local function has_same_sequence(source, target, name, kind)
  local next_theirs = items_of(target, name, kind)
  for item in items_of(source, name, kind) do
    if not collections.equal(item, next_theirs()) then return false end
  end
  return next_theirs() == nil
end

local function difference(source, target, name, type_name, expiry)
  local their_type, their_expiry = read_head(target, name)
  if type_name ~= their_type then
    return their_type == "none" and "the target lacks it"
      or type_name == "none" and "only the target has it"
      or ("it is a %s in the source, and a %s in the target"):format(type_name, their_type),
      their_expiry
  end
  local slack_ms = (source.is_before_7 or target.is_before_7) and INEXACT_MS or 0
  if
    expiry ~= their_expiry
    and not (expiry and their_expiry and math.abs(expiry - their_expiry) <= slack_ms)
  then
    return "its expiry time differs"
  end
  if type_name == "none" then return nil end
  local kind = type_of(type_name)
  if not (kind.find and has_same_items or has_same_sequence)(source, target, name, kind) then
    return "its value differs"
  end
  return type_name == "stream" and groups.difference(source, target, name) or nil
end

local function now_ms(side) return rounds.time_ms(ask(side.read, { "TIME" })) end

-- Says how the key differs between the sides, or returns nil. A key that has expired on either side
-- does not differ, unless the source will keep it for longer than EARLY_MS.
function M.difference(source, target, name)
  local type_name, expiry = read_head(source, name)
  local problem, text, their_expiry =
    rounds.try(difference, source, target, name, type_name, expiry)
  if not (problem or text) then return nil end
  if type_name == "none" then expiry = their_expiry end
  if not expiry then return problem or text end
  -- This clock is read first, so that a slow answer never makes it seem ahead.
  local target_ms = now_ms(target)
  local source_ms = now_ms(source)
  if expiry > math.max(source_ms, target_ms) then return problem or text end
  if type_name == "none" or expiry <= source_ms + EARLY_MS then return nil end
  return ("it has expired in the target, whose clock is %d s ahead"):format(
    (target_ms - source_ms) // 1000
  )
end

return M
