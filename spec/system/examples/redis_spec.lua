-- Compares examples/redis with a real Redis, and tests the behaviour that a comparison cannot show:
-- expiry, scans during changes, blocking commands and costs.
local depth = require "support.depth"
package.path = "scripts/verify/?.lua;" .. package.path

local base = require "native.base"
local cluster = require "support.cluster"
local compare = require "redis-diff.compare"
local first_difference = require "redis-diff.judge"
local fsm = require "native.machine"
local pair_support = require "system.redis.pair_support"
local report = require "redis-diff.report"
local resp = require "support.resp"

local function words(line)
  local list = {}
  for word in line:gmatch "%S+" do
    list[#list + 1] = word
  end
  return list
end

describe("compared with a real Redis, examples/redis", function()
  cluster.it(
    "gives the same replies to generated requests, except as COMMANDS.md lists",
    function()
      local pair <close> = pair_support.start()
      for seed = 1, depth(7, 28) do
        assert.is_nil((select(2, compare.round(pair, seed, {}))))
      end
      assert.is_nil(
        (
          select(
            2,
            compare.replies(pair, { -- cases that only longer runs generate
              words "BITFIELD bits OVERFLOW SAT SET i8 0 -9223372036854775808 GET i8 0",
              words "SET vast 7e4900",
              words "INCRBYFLOAT vast 1",
              { "EVAL", "return redis.call('INCRBYFLOAT', 'vast', '1e308')", "0" },
            })
          )
        )
      )
      local function without_counts(text)
        return (text:gsub("| %d* |", "|"):gsub("Last run.-\n", ""))
      end
      assert.equal(
        without_counts(cluster.read_file "examples/redis/COMMANDS.md"),
        without_counts((report(pair, {})))
      )
    end
  )

  cluster.it(
    "keeps a transaction's changes to the connection, unless it was aborted",
    function()
      local pair <close> = pair_support.start()
      local requests = {}
      for line in
        ([[MULTI; SELECT 3; SET a 1; EXEC; SET c 3; SELECT 0; KEYS *; SELECT 3; MGET a c;
      WATCH a; SET a 2; MULTI; SELECT 4; CLIENT SETNAME ann; EXEC; GET a; CLIENT GETNAME;
      MULTI; GET none; HELLO 3; GET none; UNWATCH; SELECT 16; GET a; EXEC; GET none]]):gmatch "[^;]+"
      do
        requests[#requests + 1] = words(line)
      end
      assert.is_nil((select(2, compare.replies(pair, requests))))
    end
  )

  cluster.it("returns the same lexicographic ranges when the scores differ", function()
    local pair <close> = pair_support.start()
    local replies, difference = compare.replies(pair, {
      words "ZADD z 1 a 2 b 3 c 4 d",
      words "ZRANGEBYLEX z - +",
      words "ZREVRANGEBYLEX z (d [b",
      words "ZLEXCOUNT z (a +",
      words "ZREMRANGEBYLEX z [b [c",
    })
    assert.is_nil(difference)
    assert.same({ "a", "b", "c", "d" }, replies[2].value)
  end)

  cluster.it("trims long streams at the same node boundaries", function()
    local pair <close> = pair_support.start()
    local requests, id = {}, 0
    local function ask(format, ...) requests[#requests + 1] = words(format:format(...)) end
    for round = 1, 60 do
      for _ = 1, round * 37 % 170 do
        id = id + 1
        ask("XADD s %s %d f v", round % 4 == 0 and "MAXLEN ~ 120" or "", id)
      end
      ask("XINFO STREAM s")
      if round % 3 == 0 then ask("XDEL s %d %d", id, id - round) end
      if round % 7 == 0 then ask("XSETID s %d ENTRIESADDED %d", id, id + round) end
      if round % 5 == 0 then
        ask("XTRIM s MINID %s %d", round % 2 == 0 and "~" or "=", id - round)
      end
      if round % 11 == 0 then ask("XTRIM s MAXLEN ~ %d", round - 11) end
    end
    assert.is_nil((select(2, compare.replies(pair, requests))))
  end)

  it("is compared strictly, even for replies that may legitimately differ", function()
    local function agrees(line, theirs, ours)
      local function replies(bytes)
        bytes = bytes:gsub(" ", "\r\n") .. "\r\n"
        return {
          { value = { "a", "b" }, bytes = "" },
          { value = select(2, resp.decode(bytes, 1)), bytes = bytes },
        }
      end
      return not first_difference({ { "PING" }, words(line) }, replies(theirs), replies(ours))
    end
    for _, row in ipairs { -- a request, Redis' reply, one that is as good, and a wrong one
      { "LPOP k 1", "*-1", "*-1", "$-1" },
      { "SMEMBERS k", "*2 $1 a $1 b", "*2 $1 b $1 a", "*2 $1 a $1 a" },
      { "SMEMBERS INTEGERS", "*2 $1 1 $1 2", "*2 $1 1 $1 2", "*2 $1 2 $1 1" },
      {
        "HGETALL LARGE",
        "*4 $1 a $1 1 $1 b $1 2",
        "*4 $1 b $1 2 $1 a $1 1",
        "*4 $1 a $1 2 $1 b $1 1",
      },
      { "SRANDMEMBER k", "$1 a", "$1 b", "$1 c" },
      { "SRANDMEMBER k 2", "*2 $1 a $1 b", "*2 $1 b $1 a", "*2 $1 b $1 b" },
      { "TTL k", ":1000", ":999", ":-1" },
      { "PEXPIRETIME k", ":4000000000000", ":4000000000000", ":4000000000001" },
      {
        "XPENDING k g - + 1",
        "*1 *4 $1 1 $1 c :5 :1",
        "*1 *4 $1 1 $1 c :9 :1",
        "*1 *4 $1 1 $1 c :5 :2",
      },
    } do
      assert(agrees(row[1], row[2], row[3]), row[1])
      assert(not agrees(row[1], row[2], row[4]), row[1])
    end
  end)

  cluster.it("wakes the same clients with the same replies", function()
    local pair <close> = pair_support.start()
    local function waits(line, ...)
      local answers = {}
      for i, port in ipairs { pair.redis_port, pair.port } do
        local waiter <close>, other =
          assert(resp.connect(port)), i == 1 and pair.redis or pair.ours
        waiter:write(resp.encode { "PING" } .. resp.encode(words(line)))
        assert(waiter:receive())
        assert.same({ nil, "timeout" }, { waiter:receive(30) })
        for _, write in ipairs { ... } do
          other:call(table.unpack(words(write)))
        end
        answers[i] = select(2, assert(waiter:receive()))
      end
      assert.equal(answers[1], answers[2])
    end
    compare.ask(pair, { words "XADD events 1 old 1", words "XGROUP CREATE events g $" })
    waits("BLPOP a b 0", "SET a string", "DEL a", "RPUSH b 1")
    waits("BRPOP c 0", "RPUSH other 1 2", "RENAME other c")
    waits("BLMOVE d e LEFT RIGHT 0", "MULTI", "RPUSH d 1", "DEL d", "EXEC", "RPUSH d 2")
    waits("BZPOPMIN z 0", "ZADD z 2 b 1 a")
    waits("XREADGROUP GROUP g ann BLOCK 0 STREAMS events >", "XADD events 2 new 2")
    waits("XREAD BLOCK 0 STREAMS events 3", "XADD events 3 early 3", "XADD events 4 new 4")
  end)
end)

describe("in a single state machine, examples/redis", function()
  local machine, now

  local function apply(name, args)
    machine:advance { time = now }
    local code, reply = machine:apply({ time = now }, name, args)
    if code == "no_such_command" then
      code, reply = machine:query(name, args)
    end
    return reply, code
  end

  local function call(format, ...)
    local args = words(format:format(...))
    local reply, code = apply(table.remove(args, 1), args)
    assert(code == "ok", code ~= "ok" and reply.message)
    return reply
  end

  before_each(function()
    machine, now = fsm.new(), 1000
    assert.equal("ok", machine:load(fsm.bundle "examples/redis", {}, { time = now }))
  end)

  it("expires keys on time, however they were changed or moved", function()
    for _, line in ipairs {
      "SET n 1 PX 100",
      "INCR n",
      "SET kept 1 PX 100",
      "SET kept 2 KEEPTTL",
      "HSET h f 1",
      "PEXPIRE h 100",
      "HSET h g 2",
      "RENAME h renamed",
      "COPY renamed copied",
      "SWAPDB 0 1",
      "SWAPDB 1 0",
      "SET reset 1 PX 100",
      "SET reset 2",
      "RPUSH l 1",
      "PEXPIRE l 100",
      "LPOP l",
      "RPUSH l 2",
    } do
      call(line)
    end
    now = 1099
    assert.same({ "copied", "kept", "l", "n", "renamed", "reset" }, call "KEYS *")
    now = 1100
    assert.same({ "l", "reset" }, call "KEYS *")
  end)

  it(
    "still scans, watches, expires and consumes keys when full, but accepts no more data",
    function()
      machine = fsm.new { state_bytes_max = 200000 }
      assert.equal("ok", machine:load(fsm.bundle "examples/redis", {}, { time = now }))
      local function code_of(name, args) return (select(2, apply(name, args))) end
      for i = 1, 200 do
        call("HSET hash %s%d v", ("f"):rep(70), i)
      end
      call "XADD stream 1 f v"
      call "XGROUP CREATE stream group 0"
      local keys = 0
      for _, size in ipairs { 1000, 1 } do
        while code_of("SET", { "k" .. keys + 1, ("v"):rep(size) }) == "ok" do
          keys = keys + 1
        end
      end

      local found, cursor = 0, "0"
      repeat
        local page = call("SCAN %s MATCH k*", cursor)
        cursor, found = page[1], found + #page[2]
      until cursor == "0"
      assert.equal(keys, found)
      for _, line in ipairs {
        "HSCAN hash 0",
        "WATCH k1 k2",
        "RENAME stream a-stream-with-a-much-longer-name",
        "XREADGROUP GROUP group ann STREAMS a-stream-with-a-much-longer-name >",
        "GETEX k1 EX 9",
      } do
        call(line)
      end
      assert.equal(
        "ok",
        code_of("EXEC", { requests = { { "GET", "k2" }, { "EXPIRE", "k2", "9" } } })
      )
      assert.equal(
        "state_full",
        code_of("EXEC", { requests = { { "SET", "new", "v" }, { "EXPIRE", "k3", "9" } } })
      )
      assert.equal("state_full", code_of("SET", { "new", "v" }))
      for i = 1, keys do
        call("PEXPIRE k%d 100", i)
      end

      -- grow it until the allowance beyond the limit is used up; scans still work
      local name = "hash"
      while code_of("RENAME", { name, name .. ("n"):rep(500) }) == "ok" do
        name = name .. ("n"):rep(500)
        assert.is_true(#name < 200000)
      end
      call "SCAN 0 MATCH k*"
      now = now + 100
      call("DEL %s", name)
      call "SET new v"
    end
  )

  it(
    "aborts a transaction whose watched key has expired, and leaves no state behind",
    function()
      local function exec(tokens)
        return (apply("EXEC", { tokens = tokens, requests = { { "PING" } } }))
      end
      call "SET k 1 PX 100"
      call "DEL k"
      local bytes = machine:bytes()
      call "SET k 1 PX 100"
      local tokens = call "WATCH k other"
      assert.same({ { ok = "PONG" } }, exec(tokens))
      now = 1100
      assert.same({ none = true }, exec(tokens))
      now = now + 3600 * 1000
      call "PING"
      assert.equal(bytes, machine:bytes())
    end
  )

  it(
    "aborts a transaction whose WATCH was lost in a restore, even if the key is watched again",
    function()
      call "SET k 1"
      local tokens = call "WATCH k"
      local restored, entry = fsm.new(), { time = now, fence_offset = 1 << 32 }
      assert.equal("ok", restored:load(fsm.bundle "examples/redis", {}, { time = now }))
      assert.equal("ok", (restored:apply(entry, "SET", { "k", "2" })))
      assert.equal("ok", (restored:apply(entry, "WATCH", { "k" })))
      local _, reply =
        restored:apply(entry, "EXEC", { tokens = tokens, requests = { { "PING" } } })
      assert.same({ none = true }, reply)
    end
  )

  it(
    "restarts a scan whose cursor was lost in a restore, even if another scan is running",
    function()
      call "MSET a 1 b 1 c 1"
      local cursor = call "SCAN 0 COUNT 1"[1]
      local restored, entry = fsm.new(), { time = now, fence_offset = 1 << 32 }
      assert.equal("ok", restored:load(fsm.bundle "examples/redis", {}, { time = now }))
      assert.equal("ok", (restored:apply(entry, "MSET", words "a 1 b 1 c 1")))
      assert.equal("ok", (restored:apply(entry, "SCAN", words "0 COUNT 2")))
      assert.same(
        { "0", { "a", "b", "c" } },
        (select(2, restored:apply(entry, "SCAN", { cursor })))
      )
    end
  )

  it("scans each remaining name exactly once while others are added and removed", function()
    for scan, change in pairs {
      ["SCAN"] = { "SET %s 1", "DEL %s" },
      ["HSCAN h"] = { "HSET h %s 1", "HDEL h %s" },
      ["SSCAN s"] = { "SADD s %s", "SREM s %s" },
      ["ZSCAN z"] = { "ZADD z 1 %s", "ZREM z %s" },
    } do
      for i = 1, 600 do
        call(change[1], "name:" .. i)
      end
      local cursor, seen, pages = "0", {}, 0
      repeat
        local page = call("%s %s MATCH name:* COUNT 7", scan, cursor)
        cursor, pages = page[1], pages + 1
        for i = 1, #page[2], (scan == "SCAN" or scan == "SSCAN s") and 1 or 2 do
          seen[page[2][i]] = (seen[page[2][i]] or 0) + 1
          call(
            change[2],
            page[2][i]:find "[13579]$" and page[2][i] or "name:" .. 600 - pages * 2 + 1
          )
        end
        call(change[1], "name:" .. pages * 37 % 600 .. "x")
      until cursor == "0"
      assert.is_true(pages > 50)
      for i = 2, 600, 2 do
        assert.equal(1, seen["name:" .. i])
      end
    end
  end)

  it(
    "scans a value with long strings in pages that fit a reply, regardless of COUNT #extra",
    function()
      local long = ("x"):rep(200000)
      for i = 1, 100 do
        apply("HSET", { "values", "f" .. i, long })
        apply("HSET", { "fields", i .. long, "v" })
        apply("ZADD", { "members", "1", i .. long })
        apply("SADD", { "set", i .. long })
      end
      for _, scan in ipairs { "HSCAN values", "HSCAN fields", "ZSCAN members", "SSCAN set" } do
        local width = scan:find "^S" and 1 or 2
        assert.equal(width, #call("%s 0 COUNT 1", scan)[2])
        local cursor, found = "0", 0
        repeat
          local page = call("%s %s COUNT 1000", scan, cursor)
          cursor, found = page[1], found + #page[2] // width
        until cursor == "0"
        assert.equal(100, found)
      end
    end
  )

  it("repeats no name of a value that becomes small during a scan", function()
    call("HSET h a %s b 2 c 3", ("x"):rep(65))
    local cursor = call "HSCAN h 0 COUNT 2"[1]
    call "HDEL h a"
    assert.same({ "0", { "c", "3" } }, call("HSCAN h %s", cursor))
  end)

  describe("returns items that a blocked client has not collected", function()
    -- Makes a call in the same way as the Redis port.
    local function attempt(name, args)
      return base.unpack(apply("$redis", { 0, { name, false, 0, args } }):sub(2))
    end

    local function wait(line)
      local args = words(line)
      local name = table.remove(args, 1)
      local waits = attempt(name, args)
      assert.equal("served", waits.block)
      return function(how) return attempt(name, waits[how]) end
    end

    local function pass(ms)
      now = now + ms
      call "PING"
    end

    it(
      "at once if the client leaves, with the key's TTL, or passes them to the next waiter",
      function()
        local first, second = wait "BLMPOP 0 1 w RIGHT COUNT 2", wait "BZPOPMIN z 0"
        apply(
          "EXEC",
          { requests = { words "RPUSH w 1 2", words "PEXPIRE w 500", words "ZADD z 0.1 a" } }
        )
        local third = wait "BZPOPMAX z 0"
        assert.same({}, call "KEYS *")
        first "abandoned"
        second "abandoned"
        assert.same({ { "1", "2" }, 500 }, { call "LRANGE w 0 -1", call "PTTL w" })
        assert.same({ "z", "a", 0.1 }, third "expired")
      end
    )

    it("along a chain of moves, into the database that now has the keys", function()
      wait "BLMOVE a b LEFT RIGHT 0"
      wait "BLMOVE b c LEFT RIGHT 0"
      call "RPUSH a 1 2"
      assert.same({ "a", "c" }, call "KEYS *")
      call "SWAPDB 0 1"
      pass(2000)
      assert.same({}, call "KEYS *")
      call "SWAPDB 0 1"
      assert.same({ { "a" }, { "1", "2" } }, { call "KEYS *", call "LRANGE a 0 -1" })
    end)

    it(
      "unless they were flushed, consumed or claimed, and a slow node still gets its reply",
      function()
        wait "BLPOP flushed 0"
        call "RPUSH flushed 1"
        call "FLUSHALL"
        call "XGROUP CREATE s g 0 MKSTREAM"
        local mover = wait "BLMOVE a b LEFT RIGHT 0"
        wait "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >"
        call "RPUSH a 1"
        apply(
          "EXEC",
          { requests = { words "XADD s 1 f v", words "XADD s 2 f v", words "XADD s 3 f v" } }
        )
        call "LPOP b"
        call "XCLAIM s g bob 0 1"
        pass(2000)
        assert.same({ "s" }, call "KEYS *")
        assert.equal("1", mover "retry")
        call "XADD s 4 f v"
        for _, ids in ipairs { { "2-0" }, { "3-0", "4-0" } } do
          local entries = call("XREADGROUP GROUP g eve COUNT %d STREAMS s >", #ids).keyed[2]
          for i = 1, 2 do
            assert.equal(ids[i], entries[i] and entries[i][1])
          end
        end
        assert.same({ { "bob", "1" }, { "eve", "3" } }, call "XPENDING s g"[4])
      end
    )

    it("and keeps no state for a waiter, however the wait has ended", function()
      local function play()
        call "XGROUP CREATE s g 0 MKSTREAM"
        call "PEXPIRE s 10"
        local reader, served =
          wait "XREADGROUP GROUP g ann BLOCK 0 STREAMS s >", wait "BLPOP a a b 0"
        assert.same({ none = true }, wait "BLPOP b 1" "expired")
        wait "BZPOPMIN z 0" "abandoned"
        wait "BLPOP never 0"
        call "RPUSH a 1"
        assert.same({ "a", "1" }, served "retry")
        pass(10)
        assert.same({ err = "UNBLOCKED the stream key no longer exists" }, reader "retry")
        pass(3600 * 1000)
        return machine:bytes()
      end
      assert.equal(play(), play())
    end)
  end)

  it(
    "wakes XREAD for entries after the original $, and XREADGROUP if its group is destroyed",
    function()
      call "XADD s 5 f 1"
      call "XGROUP CREATE s g $"
      local read, in_group =
        call "XREAD BLOCK 9 STREAMS s $", call "XREADGROUP GROUP g ann BLOCK 9 STREAMS s >"
      assert.same(
        { false, false },
        { apply(read.block, read.arguments), (apply(in_group.block, in_group.arguments)) }
      )
      call "XGROUP DESTROY s g"
      assert.is_true((apply(in_group.block, in_group.arguments)))
      call "XADD s 6 f 2"
      assert.is_true((apply(read.block, read.arguments)))
      assert.same(
        { keyed = { "s", { { "6-0", { "f", "2" } } } } },
        (apply("XREAD", read.retry))
      )
    end
  )

  it("needs few steps to access one item of a large value #extra", function()
    machine:configure { command_steps_max = 4000, query_steps_max = 4000 }
    for i = 1, 6000 do
      for _, line in ipairs {
        "RPUSH l #",
        "SADD s #",
        "HSET h # 1",
        "ZADD z # #",
        "XADD x # f 1",
      } do
        call((line:gsub("#", i)))
      end
    end
    for _, line in ipairs {
      "LPOP l",
      "LPUSH l 0",
      "LINDEX l 3000",
      "LSET l 3000 v",
      "LRANGE l 3000 3005",
      "SPOP s",
      "SREM s 1",
      "SSCAN s 0",
      "HDEL h 1",
      "HRANDFIELD h 3",
      "ZRANK z 3000",
      "ZCOUNT z 10 5900",
      "ZPOPMIN z",
      "ZRANGEBYSCORE z 10 5900 LIMIT 5000 2",
      "XDEL x 3000",
      "XRANGE x 3000 + COUNT 2",
      "XTRIM x MAXLEN 5990",
    } do
      call(line)
    end
    assert.error_matches(function() call "LRANGE l 0 -1" end, "_steps_max")
  end)

  it("rejects arguments that are not strings, even within a transaction", function()
    for _, request in ipairs {
      { "SET", { "k", 1 } },
      { "SET", { "k" } },
      { "SET", { key = "k" } },
      { "SET", "k" },
      { "EXEC", { requests = { { "SET", "k", "1" }, { "SET", "k", { "1" } } } } },
    } do
      assert.equal("bad_request", apply(table.unpack(request)).code)
    end
    assert.equal(0, call "DBSIZE")
  end)
end)
