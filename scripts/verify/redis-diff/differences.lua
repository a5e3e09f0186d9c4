-- What COMMANDS.md says about the commands that differ from Redis' or are missing.
--
-- A difference is { names, text, requests }. The run sends the requests, and fails unless the
-- replies differ. `NAME` in them stands for each of the names. A fourth element is a request that a
-- second client has sent before. The generated requests avoid these cases.
local function times(count, words) return (" " .. words):rep(count) end

local function numbered(count, format)
  local words = {}
  for i = 1, count do
    words[i] = format:gsub("#", i)
  end
  return table.concat(words)
end

local FAR = "a time after the year 287,396 (2^53 ms) is lowered to that"
local CURSOR = "walks in the order of names, and returns each once. A cursor is kept in the "
  .. "state, so the command is a "
  .. "write, and fails in EVALSHA_RO and FCALL_RO if there is a next page; "
  .. "after an hour the scan begins again"
local WHOLE = "copies the string, which may have at most 16 MiB (`value_bytes_max`)"
local NODES = "with `~`, removes whole runs of 100 entries; Redis also ends a run at 4 kB"
local BUDGET = "a script that uses up its steps changes nothing"
local SCRIPT = "for\ti=1,6e7\tdo\tend"
local SHA = "5c355811f0c811ec4fb25fb62bd725edfe22ef58" -- of SCRIPT
local LIBRARY = "#!lua\tname=a\nlocal\tn=0\t"
  .. "redis.register_function{function_name='f',flags={'no-writes'},"
  .. "callback=function()n=n+1\treturn\tn\tend}"

local different = {
  { "AUTH", "the password is a token of the cluster; there are no users", "AUTH ann any" },
  {
    "HELLO",
    "its AUTH takes a token of the cluster; there are no users",
    "HELLO 2 AUTH ann any",
  },
  {
    "CLIENT",
    "only GETNAME, ID, INFO, LIST, SETINFO and SETNAME, about this node",
    "CLIENT NO-EVICT off",
  },
  { "COMMAND", "only the list and COUNT, without the positions of keys", "COMMAND INFO get" },
  {
    "CONFIG",
    "only GET, of a few names; `moonclave config` changes settings",
    "CONFIG SET timeout 0",
  },
  { "INFO", "has the fields that clients read, and some of Moonclave", "INFO commandstats" },
  {
    "MEMORY",
    "only USAGE, which estimates the memory of the key in this app",
    "MEMORY DOCTOR",
  },
  {
    "READONLY READWRITE",
    "allows or ends stale reads; Redis has it only in a cluster",
    "NAME",
  },
  { "WAIT", "answers at once, because a write is on a majority before its reply", "WAIT 1 -1" },
  {
    "MULTI",
    "a wrong subcommand of any command fails in EXEC, and does not abort it",
    "MULTI; CLIENT NO; DISCARD",
  },
  {
    "SUBSCRIBE PSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE",
    "is rejected in MULTI",
    "MULTI; NAME c; DISCARD",
  },
  {
    "PUBSUB",
    "no SHARDCHANNELS and SHARDNUMSUB; is rejected in a script",
    "PUBSUB SHARDCHANNELS",
  },
  {
    "PUBLISH",
    "a script can return its result, but cannot compute with it or compare it: "
      .. "subscriptions are not replicated",
    "EVAL return\tredis.call('PUBLISH','c','m')+1 0",
    "SUBSCRIBE c",
  },
  {
    "XREAD",
    "a waiting client reads a moment after the XADD. So it may also get later entries, "
      .. "and misses one that is "
      .. "deleted at once",
    "XADD k 1 f v; XADD k 2 f v",
    "XREAD BLOCK 0 STREAMS k 0",
  },
  {
    "LPOS",
    "rejects the RANK -2^63, which overflows in Redis",
    "LPOS k v RANK -9223372036854775808",
  },
  {
    "EXPIRE EXPIREAT PEXPIRE PEXPIREAT",
    FAR,
    "SET k v; NAME k 9100000000000000; PEXPIRETIME k",
  },
  { "SETEX PSETEX", FAR, "NAME k 9100000000000000 v; PEXPIRETIME k" },
  { "SET", FAR, "SET k v PXAT 9100000000000000; PEXPIRETIME k" },
  { "GETEX", FAR, "SET k v; GETEX k PXAT 9100000000000000; PEXPIRETIME k" },
  { "APPEND", WHOLE, "SETRANGE k 16777000 v; APPEND k " .. ("v"):rep(300) },
  { "SETBIT", WHOLE, "SETBIT k 140000000 1" },
  {
    "BITFIELD",
    WHOLE .. ". WATCH also sees a failed write that has made the string longer",
    "BITFIELD k SET u1 140000000 1",
  },
  { "SETRANGE", WHOLE, "SETRANGE k 17000000 v" },
  { "SCAN", CURSOR, "MSET" .. numbered(600, " k# v") .. "; SCAN 0" },
  { "HSCAN", CURSOR, "HSET k" .. numbered(600, " f# v") .. "; HSCAN k 0" },
  { "SSCAN", CURSOR, "SADD k" .. numbered(600, " m#") .. "; SSCAN k 0" },
  { "ZSCAN", CURSOR, "ZADD k" .. numbered(600, " 1 m#") .. "; ZSCAN k 0" },
  {
    "ZADD ZINCRBY",
    "stores the score -0 as 0; Redis does that only in a small set",
    "ZADD k" .. numbered(200, " 1 m#") .. "; NAME k -0 a; ZSCORE k a",
  },
  {
    "XADD",
    NODES,
    numbered(60, "XADD k MAXLEN ~ 1 #" .. times(10, "field value") .. "; ") .. "XLEN k",
  },
  {
    "XTRIM",
    NODES,
    numbered(60, "XADD k #" .. times(10, "field a-longer-value") .. "; ")
      .. "XTRIM k MAXLEN ~ 1",
  },
  { "XGROUP SCRIPT", "no HELP", "NAME HELP" },
  {
    "XINFO",
    "no HELP. `radix-tree-nodes` is an estimate. It also has RETURNED, for `moonclave export`",
    "XINFO HELP",
  },
  { "FUNCTION", "no DUMP, HELP, RESTORE and STATS", "FUNCTION STATS" },
  { "EVAL EVAL_RO", BUDGET .. ". Syntax errors have other words", "NAME " .. SCRIPT .. " 0" },
  { "EVALSHA EVALSHA_RO", BUDGET, "SCRIPT LOAD " .. SCRIPT .. "; NAME " .. SHA .. " 0" },
  {
    "FCALL FCALL_RO",
    BUDGET .. ". A library's variables begin anew in each call",
    "FUNCTION LOAD " .. LIBRARY .. "; NAME f 0; NAME f 0",
  },
}

local missing = {
  ["ASKING CLUSTER MIGRATE RESTORE-ASKING SPUBLISH SSUBSCRIBE SUNSUBSCRIBE"] = "there are no shards",
  ["FAILOVER PSYNC REPLCONF REPLICAOF ROLE SLAVEOF SYNC"] = "Raft replicates and elects; see `moonclave status`",
  ["BGREWRITEAOF BGSAVE LASTSAVE SAVE"] = "every write is on disk; see `moonclave backup`",
  ["DUMP RESTORE"] = "they use the format of Redis' files",
  ["DEBUG LATENCY MONITOR OBJECT SLOWLOG"] = "about Redis' internals; see `moonclave top` and "
    .. "`moonclave inspect log`",
  ["GEOADD GEODIST GEOHASH GEOPOS GEOSEARCH GEOSEARCHSTORE"] = "left out to keep the app small",
  ["GEORADIUS GEORADIUS_RO GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO"] = "left out to keep the app small",
  ["LCS LOLWUT PFADD PFCOUNT PFDEBUG PFMERGE PFSELFTEST"] = "left out to keep the app small",
  ACL = "tokens and roles are the cluster's",
  MODULE = "add commands to the app, in Lua",
  SHUTDOWN = "stop the node with a signal",
}

return { different = different, missing = missing }
