-- The pools from which grammar.lua draws its words. A pool is a list, or a function of the round's
-- own table. No word makes a reply depend on how fast the servers are: times to live are long, and
-- far from each other.
local random = math.random

local function split(text, ...)
  local list = { ... }
  for word in text:gmatch "%S+" do
    list[#list + 1] = word
  end
  return list
end

local function pick(list) return list[random(#list)] end

-- Mostly `common`, and one of `rare` in one of eight draws.
local function mostly(common, rare)
  return function(round)
    if random(8) == 1 then return pick(rare) end
    return type(common) == "table" and pick(common) or common(round)
  end
end

local MAX, MIN, BINARY = "9223372036854775807", "-9223372036854775808", "\255\0\r\n"
local LIMITS = { MAX, MIN, "9223372036854775808", "-0", "+1", "01", " 1", "1.0", "" }
local KEYS = split("S1 S2 S3 H1 H2 L1 L2 L3 T1 T2 T3 Z1 Z2 Z3 X1 X2", "", BINARY)
local FLOATS = split(
  [[inf -inf +inf Infinity nan -0 0.1 -0.3 1e17 1e308 -1e308 5e-324 1e400 1e-400 9007199254740993
  0x10 0x1.8p1 .5 5. 1e 1e+2 --1 4503599627370497.5 123456789012345678901234567890]],
  "",
  " 1",
  "1 "
)
local LAST = "18446744073709551615"
local ODD_IDS = split(
  "0 0-0 0-1 - + $ > 1- -1 1-2-3 +2-01 18446744073709551616",
  "",
  LAST,
  LAST .. "-" .. LAST,
  "1000000-" .. LAST
)

local function keys_of(text)
  local own = split(text)
  return function() return pick(random(30) == 1 and KEYS or own) end
end

-- A time in steps of 1000 seconds that no other draw of the round has.
local function distinct(base, unit, extremes)
  return mostly(function(round)
    round.times = (round.times or 0) + 1
    return (base + (round.times * 7919 % 100003 + 1) * 1000) * unit
      + (unit > 1 and random(0, 999) or 0)
  end, extremes)
end

local function score() return random(3) == 1 and random(-40, 40) / 8 or random(-3, 6) end

local function recent_id(round)
  local ms = math.max((round.ms or 0) - random(-1, 8), 0)
  return random(4) == 1 and ms or ms .. "-" .. random(0, 1)
end

local function digits(max)
  local text = ""
  for _ = 1, random(max) do
    text = text .. random(0, 9)
  end
  return text
end

local words = {
  key = KEYS,
  string = keys_of "S1 S2 S3",
  hash = keys_of "H1 H2",
  list = keys_of "L1 L2 L3",
  set = keys_of "T1 T2 T3",
  zset = keys_of "Z1 Z2 Z3",
  stream = keys_of "X1 X1 X1 X2",
  -- after SORT, Redis treats a sorted set as a large one
  sortable = split "L1 L1 L2 T1 T1 RANKS RANKS S1",
  database = mostly({ 0, 0, 1 }, { -1, 16, 2147483648, "x" }),
  type = split "string hash list set zset STREAM none other",
  glob = split(
    [=[* ** S* *1 ?1 ?? [ab] [^a]* [!a] [a-c] [c-a]* [A-M]? \a a\ [ [] [^] [\]a] [a-]] *a*b* a*b % . [S -*
    1? *?b *[^b]]=],
    ""
  ),

  value = mostly(
    split "a b hello 0 1 -1 10 3.5",
    { BINARY, "\255\255\255", "\0\0", ("x"):rep(64), table.unpack(LIMITS) }
  ),
  member = mostly(split "a b c d ab 1 2 10 -5", { "", BINARY, "a b", "a!", "%", "A", MAX }),
  sized = function() return ("x"):rep(pick { 1, 64, 65, 2000 }) end,
  integer = mostly(
    function() return random(-300, 300) end,
    { "9223372036854775806", 1 << 62, table.unpack(LIMITS) }
  ),
  whole = mostly(function() return random(-300, 300) end, { MAX, MIN }),
  index = function()
    return random(25) == 1 and pick(LIMITS)
      or random(8) == 1 and random(-30, 30)
      or random(-3, 5)
  end,
  digit = function() return random(0, 5) end,
  score = mostly(score, FLOATS),
  decimal = mostly(
    function() return pick { "", "-" } .. digits(12) .. "." .. digits(22) end,
    split "inf nan 0 -0 1e-17 x"
  ),
  vast = function()
    return pick { "", "-" } .. digits(25) .. "e" .. random(-1, 1) * random(pick { 30, 5000 })
  end,
  bound = function(round) return pick { "", "", "(" } .. mostly(score, FLOATS)(round) end,
  lex = mostly(
    split "- + - + [a (a [b (b [ab (c [d [1 (2 [ ( [a!",
    split("a +a -a", "", "[" .. BINARY)
  ),
  side = split "LEFT RIGHT",

  seconds = distinct(0, 1, { 0, -1, MAX, MIN, "9223372036854775" }),
  ms = distinct(0, 1000, { 0, -1, MAX, MIN }),
  second = distinct(4000000000, 1, { 0, -1, 1, MAX, MIN }),
  moment = distinct(4000000000, 1000, { 0, -1, 1, MIN }),
  timeout = mostly({ "0.001", "0.002" }, split "-1 x nan 1e400"),
  wait = mostly({ 1 }, split "-1 x 0.5"),

  bit = mostly({ 0, 1 }, { 2, -1, "x" }),
  offset = mostly(function() return random(0, 100) end, { -1, 1 << 32, "#1", MAX }),
  position = mostly(
    function() return pick { random(0, 100), "#" .. random(0, 3) } end,
    { -1, 1 << 32, "#", "#-1" }
  ),
  width = mostly(split "i1 u1 i5 u5 i8 u8 i16 u32 i63 u63 i64", split "u64 i65 i0 I8 8 i08"),

  weight = function() return "W" .. random(0, 5) end,
  record = function() return "R" .. random(0, 5) end,
  pattern = split "# W* R*->F R*->G R*-> * NOTHING",
  ["pattern*"] = split "W* R*->F R* N*",

  fresh = function(round)
    round.ms = (round.ms or 0) + random(0, 1)
    return round.ms .. "-*"
  end,
  id = mostly(recent_id, ODD_IDS),
  old = function(round) return random(0, round.ms or 0) end,
  late = { "99999999999999-5", "99999999999999-" .. LAST, LAST .. "-" .. LAST, LAST .. "-7" },
  edge = function(round)
    return pick { "-", "+", pick { "", "", "(" } .. mostly(recent_id, ODD_IDS)(round) }
  end,
  cursor = function(round) return pick { "0", "$", mostly(recent_id, ODD_IDS)(round) } end,
  length = function() return random(0, 500) end,
  group = mostly({ "G1" }, { "G2", "", BINARY }),
  consumer = mostly(split "ann bob", { "", BINARY }),
  idle = mostly({ 0, 0, 5000000 }, { -1, "x", MAX }),

  script = {
    "return 1",
    "return redis.call('SET', KEYS[1], ARGV[1])",
    "return { KEYS, ARGV }",
    "return (",
    "return redis.pcall('INCRBY', KEYS[1], ARGV[1])",
    "return tonumber(ARGV[1]) / 4 .. ''",
  },
  scan = {
    [[local cursor, pages, seen, all, width = '0', 0, {}, {}, ARGV[1] == 'SSCAN' and 1 or 2
    repeat
      local page = redis.call(ARGV[1], ARGV[2], cursor, 'COUNT', 1)
      for i = 1, #page[2], width do seen[page[2][i] .. ' ' .. page[2][i + width - 1] ] = true end
      cursor, pages = page[1], pages + 1
    until cursor == '0'
    for item in pairs(seen) do all[#all + 1] = item end
    table.sort(all)
    return { pages == 1, all }]],
  },
  sha = {
    "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
    "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB",
    ("0"):rep(40),
    "0",
  },
  library = {
    [[#!lua name=ONE
    redis.register_function('PUT', function(keys, args) return redis.call('SET', keys[1], args[1]) end)
    redis.register_function { function_name = 'PEEK', flags = { 'no-writes' },
      callback = function(keys) return redis.call('GET', keys[1]) end }]],
    "#!lua name=OTHER\n",
    "return 1",
  },

  -- What replaces a word of a spoiled request.
  junk = split("x -1 0 1.5 nan COUNT LIMIT", "", BINARY, MIN),
}

return function(pool, round)
  local source = words[pool] or error("words.lua has no pool " .. pool)
  return tostring(type(source) == "table" and pick(source) or source(round))
end
