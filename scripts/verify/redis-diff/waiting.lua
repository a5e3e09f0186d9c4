-- Makes a scene, with which each round ends: some clients wait in blocking commands, while another
-- sends a pipeline with transactions and scripts that fill, empty and replace their keys. Forms are
-- as in grammar.lua.
local generate = require "redis-diff.generate"

local LIST, ZSET, STREAM = "(L1|L2)", "(Z1|Z2)", "(X1|X2)"
local KEY = "(L1|L2|Z1|Z2|X1|X2)"

local WAITERS = {
  list = {
    "(BLPOP|BRPOP) {" .. LIST .. "} 0",
    "BLMPOP 0 (1 L1|2 L2 L1) side [COUNT (1|2|3)]",
    "BLMOVE " .. LIST .. " (L1|L2|L3|Z1) side side 0",
    "BRPOPLPUSH " .. LIST .. " (L1|L2|L3) 0",
  },
  zset = {
    "(BZPOPMIN|BZPOPMAX) {" .. ZSET .. "} 0",
    "BZMPOP 0 (1 Z1|2 Z2 Z1) (MIN|MAX) [COUNT (1|2|3)]",
  },
  stream = {
    "XREADGROUP GROUP (G1|G2) (ANN|BOB) [COUNT (1|2)] BLOCK 0 [NOACK] STREAMS (X1 "
      .. ">|X2 >|X2 X1 > >)",
  },
}

-- No SWAPDB: Redis serves the keys that it makes ready in the order of a hash table.
local OF_KEYS = {
  "DEL " .. KEY,
  "(RENAME|RENAMENX) " .. KEY .. " " .. KEY,
  "COPY (L3|Z3) " .. KEY .. " [REPLACE]",
  "EXISTS " .. KEY,
  "SET " .. KEY .. " value",
  "SELECT 1; RPUSH L1 member; ZADD Z1 1 member; MOVE (L1|Z1) 0; SELECT 0",
  "(RPUSH L3 {member}|ZADD Z3 {digit member})",
}

-- Redis 7.0 does not wake its clients if STORE overwrites a key of another type, so these forms
-- delete the key first.
local FAMILIES = {
  list = generate.family("list", {
    "(LPOP|RPOP|LLEN) " .. LIST,
    "LMOVE (L1|L2|L3) " .. LIST .. " side side",
    "BLPOP " .. LIST .. " timeout",
    "RPUSH L3 {member}; DEL L1; SORT L3 ALPHA STORE L1",
    "RPUSH L2 member; RPUSH L1 member; LRANGE L2 0 -1",
    fill = "(LPUSH|RPUSH) " .. LIST .. " {member}",
  }),
  zset = generate.family("zset", {
    "(ZPOPMIN|ZCARD) " .. ZSET,
    "ZINCRBY " .. ZSET .. " digit member",
    "BZPOPMAX " .. ZSET .. " timeout",
    "ZADD Z3 {digit member}; DEL Z1; (ZUNIONSTORE Z1 1 Z3|ZRANGESTORE Z1 Z3 0 1)",
    fill = "ZADD " .. ZSET .. " {digit member}",
  }),
  stream = generate.family("stream", {
    "XADD " .. STREAM .. " fresh F 1",
    "XADD X2 fresh F 1; XADD X1 fresh F 1; XTRIM " .. STREAM .. " MAXLEN 0",
    "XREADGROUP GROUP (G1|G2) EVE STREAMS " .. STREAM .. " >",
    "XPENDING " .. STREAM .. " (G1|G2)",
    "XGROUP (DESTROY "
      .. STREAM
      .. " G2|SETID "
      .. STREAM
      .. " G1 0|DELCONSUMER "
      .. STREAM
      .. " G1 ANN)",
    fill = "XADD " .. STREAM .. " fresh F 1",
  }),
}
local KEYS = generate.family("keys", { fill = "TYPE " .. KEY, table.unpack(OF_KEYS) })
local KINDS = { "list", "list", "zset", "stream" }

local BEFORE = generate.form(
  "SELECT 0; FLUSHALL; XGROUP CREATE X1 G1 0 MKSTREAM; XGROUP CREATE X1 G2 0; "
    .. "XGROUP CREATE X2 G1 0 MKSTREAM; XGROUP CREATE X2 G2 0"
)
local ITEMS, MEMBERS = (" ITEM"):rep(40), ""
for i = 1, 40 do
  MEMBERS = MEMBERS .. " 1 " .. i
end
local AFTER = generate.form(
  ("SELECT 0; FLUSHALL; RPUSH L1%s; RPUSH L2%s; ZADD Z1%s; ZADD Z2%s; LLEN L1; LLEN L2"):format(
    ITEMS,
    ITEMS,
    MEMBERS,
    MEMBERS
  )
)

local function pick(list) return list[math.random(#list)] end

-- Returns four lists of requests: those `before` the clients wait, one for each of the `waiters`,
-- the `requests` of the other client, and those `after` which no client waits any more.
return function()
  local kinds, waiters = { pick(KINDS), pick(KINDS) }, {}
  for i = 1, math.random(6) do
    waiters[i] = generate.form(pick(WAITERS[pick(kinds)]))[1]
  end
  local function choose() return math.random(5) == 1 and KEYS or FAMILIES[pick(kinds)] end
  local requests = generate.fill({}, 25, 3, choose)
  return { before = BEFORE, waiters = waiters, requests = requests, after = AFTER }
end
