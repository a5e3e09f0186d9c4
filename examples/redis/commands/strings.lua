-- Strings and counters.
local keyspace = require "keyspace"
local long_double = require "long_double"
local parse = require "parse"
local registry = require "registry"

local command, query, fail, OK = registry.command, registry.query, parse.fail, keyspace.OK
local text_of, put, update = keyspace.text, keyspace.put, keyspace.update

local BYTES_MAX = 512 << 20
local UNITS = { EX = 1000, PX = 1, EXAT = 1000, PXAT = 1 }

-- Options in one group exclude each other.
local GETEX_OPTIONS = { EX = "ttl", PX = "ttl", EXAT = "ttl", PXAT = "ttl", PERSIST = "ttl" }
local SET_OPTIONS = {
  EX = "ttl",
  PX = "ttl",
  EXAT = "ttl",
  PXAT = "ttl",
  KEEPTTL = "ttl",
  NX = "only",
  XX = "only",
  GET = "get",
}

-- Returns a table with the chosen word of each group, and the `amount` of time.
local function options_of(args, i, known)
  local options = {}
  while args[i] do
    local word = known[args[i]] and args[i] or args[i]:upper()
    local group = known[word] or parse.syntax()
    if (options[group] or word) ~= word then parse.syntax() end
    options[group], i = word, i + 1
    if UNITS[word] then
      options.amount, i = args[i] or parse.syntax(), i + 1
    end
  end
  return options
end

local function end_of(options, ctx, name)
  local amount = options.amount and parse.integer(options.amount)
  if not amount then return nil end
  if amount <= 0 then fail(("invalid expire time in '%s' command"):format(name)) end
  return parse.time(amount, UNITS[options.ttl], #options.ttl == 2 and ctx.time or 0, name)
end

local function set(state, database, name, text, options, time)
  local old = options.get and text_of(state, database, name)
  if options.only and (options.only == "NX") ~= not keyspace.of(state, database)[name] then
    return old
  end
  if options.ttl == "KEEPTTL" then
    update(state, database, name, text)
  else
    put(state, database, name, text)
  end
  if time then keyspace.expire(state, database, name, time) end
  if options.get then return old end
  return OK
end

local function expiring_setter(name, ttl)
  return function(state, args, ctx, database)
    local options = { ttl = ttl, amount = args[2] }
    return set(state, database, args[1], args[3], options, end_of(options, ctx, name))
  end
end

local function increase(state, database, name, amount)
  local old = text_of(state, database, name)
  local sum = old and parse.sum(parse.integer(old), amount) or amount
  update(state, database, name, sum .. "")
  return sum
end

local function substring(state, args, _, database)
  local start, stop = parse.integer(args[2]), parse.integer(args[3])
  local text = text_of(state, database, args[1]) or ""
  if stop < 0 and start < 0 and start > stop then return "" end
  local first, size = parse.span(start, math.max(stop, -#text), #text)
  return text:sub(first, first + size - 1)
end

local function set_all(state, args, database)
  for i = 1, #args, 2 do
    put(state, database, args[i], args[i + 1])
  end
end

-- ---- the commands ----

command("APPEND", 3, function(state, args, _, database)
  local text = (text_of(state, database, args[1]) or "") .. args[2]
  update(state, database, args[1], text)
  return #text
end)

command(
  "DECR",
  2,
  function(state, args, _, database) return increase(state, database, args[1], -1) end
)

command("DECRBY", 3, function(state, args, _, database)
  local amount = parse.integer(args[2])
  if amount == math.mininteger then fail "decrement would overflow" end
  return increase(state, database, args[1], -amount)
end)

query("GET", 2, function(state, args, _, database) return text_of(state, database, args[1]) end)

command("GETDEL", 2, function(state, args, _, database)
  local text = text_of(state, database, args[1])
  if text then put(state, database, args[1], nil) end
  return text
end)

command("GETEX", -2, function(state, args, ctx, database)
  local name, options = args[1], options_of(args, 2, GETEX_OPTIONS)
  local text = text_of(state, database, name)
  local time = text and end_of(options, ctx, "getex")
  if time or options.ttl and expires(keyspace.of(state, database), name) then
    keyspace.expire(state, database, name, time)
  end
  return text
end)

query("GETRANGE", 4, substring)

command(
  "GETSET",
  3,
  function(state, args, _, database)
    return set(state, database, args[1], args[2], { get = true })
  end
)

command(
  "INCR",
  2,
  function(state, args, _, database) return increase(state, database, args[1], 1) end
)

command(
  "INCRBY",
  3,
  function(state, args, _, database)
    return increase(state, database, args[1], parse.integer(args[2]))
  end
)

command("INCRBYFLOAT", 3, function(state, args, _, database)
  local old, amount =
    long_double.read(text_of(state, database, args[1]) or "0"), long_double.read(args[2])
  if not (old and amount) then fail "value is not a valid float" end
  local sum = long_double.sum(old, amount)
  update(state, database, args[1], sum)
  return sum
end)

query("MGET", -2, function(state, args, _, database)
  local keys, texts = keyspace.of(state, database), {}
  for i = 1, #args do
    local value = keys[args[i]]
    texts[i] = type(value) == "string" and value
  end
  return texts
end)

command("MSET", -3, function(state, args, _, database)
  if #args % 2 == 1 then parse.arity "mset" end
  set_all(state, args, database)
  return OK
end)

command("MSETNX", -3, function(state, args, _, database)
  if #args % 2 == 1 then parse.arity "msetnx" end
  for i = 1, #args, 2 do
    if keyspace.of(state, database)[args[i]] then return 0 end
  end
  set_all(state, args, database)
  return 1
end)

command("PSETEX", 4, expiring_setter("psetex", "PX"))

command("SET", -3, function(state, args, ctx, database)
  if args[3] then
    local options = options_of(args, 3, SET_OPTIONS)
    return set(state, database, args[1], args[2], options, end_of(options, ctx, "set"))
  end
  put(state, database, args[1], args[2])
  return OK
end)

command("SETEX", 4, expiring_setter("setex", "EX"))

command(
  "SETNX",
  3,
  function(state, args, _, database)
    return set(state, database, args[1], args[2], { only = "NX" }) and 1 or 0
  end
)

command("SETRANGE", 4, function(state, args, _, database)
  local offset, patch = parse.integer(args[2]), args[3]
  if offset < 0 then fail "offset is out of range" end
  local text = text_of(state, database, args[1]) or ""
  if patch == "" then return #text end
  if offset > BYTES_MAX - #patch then
    fail "string exceeds maximum allowed size (proto-max-bulk-len)"
  end
  text = text:sub(1, offset)
    .. ("\0"):rep(offset - #text)
    .. patch
    .. text:sub(offset + #patch + 1)
  update(state, database, args[1], text)
  return #text
end)

query(
  "STRLEN",
  2,
  function(state, args, _, database) return #(text_of(state, database, args[1]) or "") end
)

query("SUBSTR", 4, substring)
