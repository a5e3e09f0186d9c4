-- The requests that the comparison sends: one or more forms for each command, by family.
--
-- In a form, a word in lower case is drawn from the pool of that name (words.lua), and other words stand for
-- themselves. (a|b) is a choice, [a|b] a choice that may be left out, and {a} is repeated one to three times.
-- `$pool` is the same word each time. `;` separates requests, such as a probe (judge.lua) from the request after it.
local RANGE_OPTIONS = " [WITHSCORES] [LIMIT index index]"
local COMBINE = "(1 zset|2 zset (zset|set)|3 zset zset (zset|set)|index zset zset)"
local WEIGH = " [WEIGHTS score score|WEIGHTS {score}] [AGGREGATE (SUM|MIN|MAX)]"
local CONDITION = " [NX|XX|GT|LT] [[NX|XX|GT|LT]]"
local FIELD = "(GET width position|SET width position integer|INCRBY width position integer|OVERFLOW (WRAP|SAT))"
local TRIM = "(MAXLEN [=|~] index|MINID [=|~] id) [[LIMIT index]]"
local LEX = "ZADD LEX {0 member}; "
local MIXED = "[DEL MIXED;] ZADD MIXED {digit member digit member}; " -- few enough for Redis to walk them in order
local SCAN_OPTIONS = " (COUNT 1000) [MATCH glob]"

return {
  keys = {
    "COPY key key [DB database] [REPLACE]", "KEYS *; DBSIZE", "DEL {key}", "EXISTS {key}",
    "EXPIRE key seconds" .. CONDITION,
    "EXPIREAT key second" .. CONDITION, "EXPIRETIME key", "FLUSHALL [SYNC|ASYNC]", "FLUSHDB [SYNC|ASYNC]", "KEYS glob",
    "MOVE key database", "PERSIST key", "PEXPIRE key ms" .. CONDITION, "PEXPIREAT key moment" .. CONDITION,
    "PEXPIRETIME key", "PTTL key", "KEYS *; RANDOMKEY", "RENAME key key", "RENAMENX key key",
    "SCAN 0" .. SCAN_OPTIONS .. " [TYPE type]", "SWAPDB database database", "TOUCH {key}", "TTL key", "TYPE key",
    "UNLINK {key}", "SELECT database",
    fill = "MSET {string value} value value; HSET hash member value; RPUSH list value; SADD set member; "
      .. "ZADD zset score member; XADD stream fresh member value",
  },
  strings = {
    "APPEND string value", "DECR string", "DECRBY string integer", "GET string", "GETDEL string",
    "GETEX string [EX seconds|PX ms|EXAT second|PXAT moment] [[PERSIST]]", "GETRANGE string index index",
    "GETSET string value", "INCR string", "INCRBY string integer", "INCRBYFLOAT string (score|decimal)",
    "SET $string (decimal|vast); INCRBYFLOAT $string (decimal|vast)", "MGET {key}", "MSET {string value}",
    "MSETNX {string value}", "PSETEX string ms value", "SETEX string seconds value", "SETNX string value",
    "SET string value [NX|XX] [GET] [EX seconds|PX ms|EXAT second|PXAT moment] [[KEEPTTL|NX|PERSIST]]",
    "SETRANGE string index value", "STRLEN string", "SUBSTR string index index", "PTTL string",
    fill = "SET string (value|integer)",
  },
  bits = {
    "BITCOUNT string [index index [BYTE|BIT]]", "BITFIELD string {" .. FIELD .. "}",
    "APPEND $string value; BITFIELD $string OVERFLOW FAIL {" .. FIELD .. "}",
    "BITFIELD_RO string {GET width position} [[" .. FIELD .. "]]", "BITOP (AND|OR|XOR|NOT) string {string}",
    "BITPOS string bit [index [index [BYTE|BIT]]]", "GETBIT string offset", "SETBIT string offset bit",
    fill = "SET string value",
  },
  hashes = {
    "HDEL hash {member}", "HEXISTS hash member", "HGET hash member", "HGETALL hash", "HINCRBY hash member integer",
    "HINCRBYFLOAT hash member decimal", "HKEYS hash", "HLEN hash", "HMGET hash {member}", "HMSET hash {member value}",
    "HGETALL $hash; HRANDFIELD $hash [index [WITHVALUES]]", "HSCAN hash 0" .. SCAN_OPTIONS, "HSET hash {member value}",
    "HSETNX hash member value", "HSTRLEN hash member", "HVALS hash",
    fill = "HSET hash {member value}",
  },
  lists = {
    "BLMOVE list list side side timeout", "BLMPOP timeout (1 list|2 list list|index list) side [COUNT index]",
    "BLPOP {list} timeout", "BRPOP {list} timeout", "BRPOPLPUSH list list timeout", "LINDEX list index",
    "LINSERT list (BEFORE|AFTER) member member", "LLEN list", "LMOVE list list side side",
    "LMPOP (1 list|2 list list|index list) side [COUNT index]", "LPOP list [index]",
    "LPOS list member [RANK index] [COUNT index] [MAXLEN index]", "LPUSH list {member}", "LPUSHX list {member}",
    "LRANGE list index index", "LREM list index member", "LSET list index member", "LTRIM list index index",
    "RPOP list [index]", "RPOPLPUSH list list", "RPUSH list {member}", "RPUSHX list {member}",
    fill = "RPUSH list {member member}",
  },
  sets = {
    "SADD set {member}", "SCARD set", "SDIFF {set}", "SDIFFSTORE set {set}", "SINTER {set}",
    "SINTERCARD (1 set|2 set set|index set set) [LIMIT index]", "SINTERSTORE set {set}", "SISMEMBER set member",
    "SMEMBERS set", "SADD INTEGERS {whole}; SMEMBERS INTEGERS", "SMISMEMBER set {member}", "SMOVE set set member",
    "SMEMBERS $set; SPOP $set [index]; SCARD $set; DEL $set", "SMEMBERS $set; SRANDMEMBER $set [index]",
    "SREM set {member}", "SSCAN set 0" .. SCAN_OPTIONS, "SUNION {set}", "SUNIONSTORE set {set}",
    fill = "SADD set {member member}",
  },
  sort = {
    "SORT sortable [LIMIT index index] [{GET pattern}] [ASC|DESC] [ALPHA] [STORE list]",
    "SORT sortable BY pattern* [LIMIT index index] [{GET pattern}] [DESC] [STORE list]",
    "TYPE $sortable; SORT $sortable BY NOTHING [LIMIT index index] [DESC] [STORE list]",
    "TYPE $sortable; SORT_RO $sortable BY pattern* ALPHA [DESC]",
    "SORT_RO sortable [GET pattern] [ALPHA] [[STORE list]]",
    fill = "RPUSH list {digit} [[score]]; SADD set {digit}; ZADD RANKS {digit digit}; SET weight score; "
      .. "HSET record F (digit|score)",
  },
  sorted_sets = {
    "BZMPOP timeout (1 zset|2 zset zset|index zset) (MIN|MAX) [COUNT index]", "BZPOPMAX {zset} timeout",
    "BZPOPMIN {zset} timeout", "ZADD zset [NX|XX] [GT|LT] [[XX|LT]] [CH] [INCR] score member [{score member}]",
    "ZCARD zset", "ZCOUNT zset bound bound", "ZDIFF " .. COMBINE .. " [WITHSCORES]", "ZDIFFSTORE zset " .. COMBINE,
    "ZINCRBY zset score member", "ZINTER " .. COMBINE .. WEIGH .. " [WITHSCORES]",
    "ZINTERCARD " .. COMBINE .. " [LIMIT index]", "ZINTERSTORE zset " .. COMBINE .. WEIGH,
    LEX .. "ZLEXCOUNT LEX lex lex",
    "ZMPOP (1 zset|2 zset zset|index zset) (MIN|MAX) [COUNT index]", "ZMSCORE zset {member}", "ZPOPMAX zset [index]",
    "ZPOPMIN zset [index]", "ZRANGE $zset 0 -1 WITHSCORES; ZRANDMEMBER $zset [index [WITHSCORES]]",
    "ZRANGE zset index index [REV] [WITHSCORES] [[LIMIT index index]]",
    "ZRANGE zset bound bound BYSCORE [REV]" .. RANGE_OPTIONS, LEX .. "ZRANGE LEX lex lex BYLEX [REV]" .. RANGE_OPTIONS,
    LEX .. "ZRANGEBYLEX LEX lex lex [LIMIT index index]", "ZRANGEBYSCORE zset bound bound" .. RANGE_OPTIONS,
    "ZRANGESTORE zset (zset index index|zset bound bound BYSCORE|LEX lex lex BYLEX) [REV] [[LIMIT index index]]",
    "ZRANK zset member", "ZREM zset {member}", LEX .. "ZREMRANGEBYLEX LEX lex lex", "ZREMRANGEBYRANK zset index index",
    "ZREMRANGEBYSCORE zset bound bound", "ZREVRANGE zset index index [WITHSCORES]",
    LEX .. "ZREVRANGEBYLEX LEX lex lex [LIMIT index index]", "ZREVRANGEBYSCORE zset bound bound" .. RANGE_OPTIONS,
    "ZREVRANK zset member", "ZSCAN zset 0" .. SCAN_OPTIONS, "ZSCORE zset member",
    "ZUNION " .. COMBINE .. WEIGH .. " [WITHSCORES]", "ZUNIONSTORE zset " .. COMBINE .. WEIGH,
    fill = "ZADD zset {score member score member}; [[SADD set {member}]]",
  },
  unequal_scores = {
    MIXED .. "ZLEXCOUNT MIXED lex lex", MIXED .. "ZREMRANGEBYLEX MIXED lex lex",
    MIXED .. "(ZRANGEBYLEX|ZREVRANGEBYLEX) MIXED lex lex [LIMIT index index]",
    MIXED .. "ZRANGE MIXED lex lex BYLEX [REV] [LIMIT index index]",
    MIXED .. "ZRANGESTORE zset MIXED lex lex BYLEX [REV] [LIMIT index index]",
    "ZLEXCOUNT BOARD - +", "(ZRANGEBYLEX BOARD - +|ZREVRANGEBYLEX BOARD + -) LIMIT length index",
    fill = "ZADD BOARD" .. (" whole whole"):rep(10),
  },
  whole_scans = { -- whether a value comes in one page depends on its size, and on the length of its texts
    "HSET WIDE" .. (" whole digit"):rep(40) .. " (A sized|sized A); EVAL scan 0 HSCAN WIDE; DEL WIDE",
    "ZADD WIDE" .. (" digit whole"):rep(40) .. " 1 sized; EVAL scan 0 ZSCAN WIDE; DEL WIDE",
    "SADD WIDE" .. (" whole"):rep(40) .. " [sized]; EVAL scan 0 SSCAN WIDE; DEL WIDE",
    fill = "SET string value",
  },
  streams = {
    "XADD stream [NOMKSTREAM] [" .. TRIM .. "] (fresh|fresh|id) {member value}", "XADD NOW * member value; DEL NOW",
    "XADD FUTURE late member value; XADD FUTURE * member value; DEL FUTURE", "XDEL stream {id}", "XLEN stream",
    "XRANGE stream edge edge [COUNT index]", "XREVRANGE stream edge edge [COUNT index]",
    "XREAD [COUNT index] [[BLOCK wait]] STREAMS (stream cursor|stream stream cursor cursor)", "XTRIM stream " .. TRIM,
    "XSETID stream (id|fresh) [ENTRIESADDED index] [MAXDELETEDID id]", "XINFO STREAM stream",
    fill = "XADD stream fresh member value",
  },
  long_streams = {
    "XADD X1 MAXLEN [~] length [[LIMIT length]] fresh F 1", "XDEL X1 {id}", "XTRIM X1 (MAXLEN ~ length|MINID ~ old)",
    fill = ("XADD X1 fresh F 1; "):rep(30) .. "XLEN X1",
  },
  groups = {
    "XACK stream group {id}", "XAUTOCLAIM stream group consumer idle edge [COUNT index] [JUSTID]",
    "XCLAIM stream group consumer idle {id} [IDLE 10000000|TIME 1000] [RETRYCOUNT index] [FORCE] [JUSTID] [LASTID id]",
    "XGROUP CREATE stream group cursor [MKSTREAM] [ENTRIESREAD index]", "XGROUP CREATECONSUMER stream group consumer",
    "XGROUP (DELCONSUMER stream group consumer|DESTROY stream group)",
    "XGROUP SETID stream group cursor [ENTRIESREAD index]", "XINFO CONSUMERS stream group", "XINFO GROUPS stream",
    "XINFO STREAM stream FULL [COUNT index]", "XPENDING stream group [[IDLE idle] edge edge index [consumer]]",
    "XREADGROUP GROUP group consumer [COUNT index] [[BLOCK wait]] [[NOACK]] STREAMS "
      .. "(stream >|stream cursor|stream stream > cursor)",
    "XDEL stream id", "XTRIM stream MAXLEN index",
    fill = "XADD stream fresh member value; "
      .. "(XGROUP CREATE stream group 0|XREADGROUP GROUP group consumer STREAMS stream >)",
  },
  large = {
    "HDEL LARGE {whole}", "HGETALL LARGE", "HKEYS LARGE", "HVALS LARGE", "HSCAN LARGE 0" .. SCAN_OPTIONS,
    "SMEMBERS CROWD", "ZRANGE BOARD whole whole [REV]", "ZRANGEBYSCORE BOARD whole whole LIMIT length length",
    "ZRANK BOARD whole", "ZREMRANGEBYRANK BOARD length index", "LRANGE L1 whole whole", "LREM L1 index whole",
    "LINSERT L1 AFTER whole A", "LINDEX L1 whole", "LPOS L1 whole RANK index",
    fill = "HSET LARGE" .. (" whole digit"):rep(30) .. "; SADD CROWD" .. (" whole"):rep(30)
      .. "; ZADD BOARD {whole whole whole whole}; RPUSH L1 {whole}",
  },
  scripts = { -- generate.lua also sends other requests through a script
    "(EVAL|EVAL_RO) script (1 string|2 string hash|index) {value}", "SCRIPT LOAD script", "SCRIPT EXISTS {sha}",
    "(EVALSHA|EVALSHA_RO) sha (1 string|index) value", "(SCRIPT|FUNCTION) FLUSH [SYNC|ASYNC]",
    "(FCALL|FCALL_RO) (PUT|PEEK|OTHER) (1 string|index) value", "FUNCTION DELETE (ONE|OTHER)",
    fill = "(SCRIPT LOAD script|FUNCTION LOAD [REPLACE] library)",
  },
  connection = {
    "ECHO value", "PING [value]", "PUBLISH value value", "TIME", "WATCH {key}", "UNWATCH", "EXEC", "DISCARD",
    "CLIENT SETNAME value; CLIENT GETNAME", "HELLO [2|3|4|value] [[SETNAME value]]", "RESET", "UNKNOWN {value}",
    "SUBSCRIBE $member; PING [value]; GET string; UNSUBSCRIBE [$member]",
    "HELLO 3; SUBSCRIBE $member; PUBSUB NUMSUB $member member; PUBSUB CHANNELS [glob]; UNSUBSCRIBE",
    "HELLO 3; PSUBSCRIBE $glob; PUBSUB NUMPAT; PUNSUBSCRIBE [$glob]; UNSUBSCRIBE [member]",
    fill = "SET string value",
  },
}
