-- `moonclave import` and `export` between Debian's Redis and examples/redis. The spec reads both
-- sides itself, through their Redis ports.
local cluster = require "support.cluster"
local reader = require "support.reader"
local resp = require "support.resp"
local shim = require "support.shim"
local sides = require "system.redis.pair_support"

local BYTES = ""
for byte = 0, 255 do
  BYTES = BYTES .. string.char(byte)
end
local FUTURE_MS = 4102444800123
local LIBRARY = "#!lua name=mine\nredis.register_function('one', function() return 1 end)"

local function must(client, ...)
  local reply = client:call(...)
  assert(type(reply) ~= "table" or not reply.err, type(reply) == "table" and reply.err)
  return reply
end

local function words(client, text)
  for line in text:gmatch "[^;]+" do
    local request = {}
    for word in line:gmatch "%S+" do
      request[#request + 1] = word
    end
    must(client, table.unpack(request))
  end
end

local function repeated(client, count, call)
  must(client, "EVAL", ("for i = 1, %d do redis.call(%s) end"):format(count, call), 0)
end

local function fill(redis)
  must(
    redis,
    "MSET",
    "empty",
    "",
    BYTES,
    BYTES,
    "long",
    BYTES:rep(9000),
    "whole pieces",
    ("x"):rep(131072)
  )
  repeated(redis, 600, "'SET', 'key' .. i, i")
  repeated(redis, 60, "'RPUSH', 'wide', string.rep(string.char(i), 40000)")
  repeated(redis, 16, "'RPUSH', 'sixteen', i")
  repeated(redis, 700, "'HSET', 'hash', 'field' .. i, i")
  repeated(redis, 700, "'SADD', 'set', 'member' .. i")
  repeated(redis, 300, "'ZADD', 'zset', i / 3, 'member' .. i")
  repeated(redis, 1100, "'XADD', 'stream', i .. '-1', 'n', i, 'n', 'again'")
  words(
    redis,
    [[HSET small b 1 a 2; SADD numbers 3 1 2; ZADD zset inf top -inf bottom 1e300 large;
    ZADD zset 123456789012345678 long; PFADD visitors a b c; XGROUP CREATE stream workers 0;
    XGROUP CREATE stream late $;
    XREADGROUP GROUP workers ann COUNT 1050 STREAMS stream >; XREADGROUP GROUP workers bob COUNT 5 STREAMS stream >;
    XGROUP CREATECONSUMER stream workers idle; XCLAIM stream workers bob 0 20-1 TIME 1000000 RETRYCOUNT 7;
    XACK stream workers 30-1; XTRIM stream MINID 10; XDEL stream 100-1 1100-1;
    XADD trimmed 1-1 a b; XADD trimmed 2-1 a b; XGROUP CREATE trimmed g 0; XREADGROUP GROUP g c STREAMS trimmed >;
    XTRIM trimmed MAXLEN 0; XGROUP CREATE unused g $ MKSTREAM;
    XADD far 18446744073709551615-18446744073709551615 a b; SELECT 3; SET other 3; SELECT 0]]
  )
  for _, name in ipairs { "key1", "wide", "stream" } do
    must(redis, "PEXPIREAT", name, FUTURE_MS)
  end
  must(redis, "FUNCTION", "LOAD", LIBRARY)
end

local function sorted(flat, step)
  local items = {}
  for i = 1, #flat, step do
    items[#items + 1] = table.concat(flat, "=", i, i + step - 1)
  end
  table.sort(items)
  return items
end

-- Returns a stream's contents without the details that a copy does not keep. Delivery times are
-- kept only to within the time between two commands.
local function stream_of(client, name)
  local about = must(client, "XINFO", "STREAM", name, "FULL", "COUNT", 0)
  about[4], about[6] = "radix-tree-keys", "radix-tree-nodes"
  for _, group in ipairs(about[18]) do
    for _, pending in ipairs(group[12]) do
      pending[3] = pending[3] < 2000000 and "long ago" or "now"
    end
    for _, consumer in ipairs(group[14]) do
      consumer[4], consumer[8] = "seen-time", #consumer[8]
    end
  end
  return about
end

local VALUES = {
  string = function(client, name) return must(client, "GET", name) end,
  list = function(client, name) return must(client, "LRANGE", name, 0, -1) end,
  hash = function(client, name) return sorted(must(client, "HGETALL", name), 2) end,
  set = function(client, name) return sorted(must(client, "SMEMBERS", name), 1) end,
  zset = function(client, name) return must(client, "ZRANGE", name, 0, -1, "WITHSCORES") end,
  stream = stream_of,
}

local function contents(client)
  local all = { functions = must(client, "FUNCTION", "LIST", "WITHCODE") }
  for _, database in ipairs { 3, 0 } do
    must(client, "SELECT", database)
    local numbered = {}
    for _, name in ipairs(must(client, "KEYS", "*")) do
      if name:find "^key%d%d" then
        numbered[#numbered + 1] = name
      else
        local value = VALUES[must(client, "TYPE", name).ok](client, name)
        all[database .. name] = { value, must(client, "PEXPIRETIME", name) }
      end
    end
    table.sort(numbered)
    all[database] = numbered[1] and must(client, "MGET", table.unpack(numbered))
  end
  return all
end

describe("a copy between Redis and the Redis app", function()
  local pair, redis, ours, url

  local function run(command, ...)
    return cluster.moonclave(command, "--addr=" .. pair.address, ...)
  end

  local function expect(code, pattern, ...)
    local got, text = run(...)
    assert.matches(pattern, text)
    assert.equal(code, got, text)
    return text
  end

  local function as_in_the_guide(start)
    local code, text = reader.command(
      "migrating",
      start,
      function(line) return (line:gsub("redis://%S+", url):gsub("127.0.0.1:5001", pair.address)) end
    )
    assert.matches("^617 keys copied; 617 keys are equal", text)
    assert.equal(0, code)
  end

  setup(function()
    cluster.run(function()
      pair = sides.start()
      redis, ours, url = pair.redis, pair.ours, "redis://127.0.0.1:" .. pair.redis_port
    end)
  end)
  teardown(function()
    cluster.run(function() local _ <close> = pair end)
  end)
  before_each(function()
    cluster.run(function()
      for _, client in ipairs { redis, ours } do
        words(client, "SELECT 0; FLUSHALL; FUNCTION FLUSH")
      end
    end)
  end)

  cluster.it("imports and exports every data type unchanged", function()
    fill(redis)
    local original = contents(redis)
    as_in_the_guide "moonclave import"
    assert.same(original, contents(ours))
    assert.equal(
      "# Keyspace\r\ndb0:keys=616,expires=3,avg_ttl=0\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n",
      must(ours, "INFO", "keyspace")
    )
    for _, name in ipairs { "wide", "long" } do
      assert.near(
        must(redis, "MEMORY", "USAGE", name, "SAMPLES", 0),
        must(ours, "MEMORY", "USAGE", name),
        500000
      )
    end
    assert.equal(resp.null, ours:call("MEMORY", "USAGE", "nothing"))
    words(redis, "FLUSHALL; FUNCTION FLUSH")
    as_in_the_guide "moonclave export"
    assert.same(original, contents(redis))
  end)

  cluster.it("names each difference, and fixes it with --mode replace", function()
    local before =
      [[SET same 1; SET text a; SET lasting 1; SET type 1; SET gone 1; RPUSH list a b; HSET hash a 1;
      HSET fields a 1; SADD set a; ZADD zset 1 a; XADD entries 1 a b; XADD counters 1 a b; XADD groups 1 a b;
      XGROUP CREATE groups g 0; XREADGROUP GROUP g c STREAMS groups >]]
    words(redis, before)
    words(ours, before)
    expect(0, "^13 keys are equal", "import", url, "--mode=compare")
    words(
      redis,
      [[SET text b; EXPIRE lasting 100000; DEL type gone; SADD type 1; SET new 1; RPOP list; HSET hash a 2;
      SADD set b; SREM set a; ZADD zset 1.5 a; XADD entries 2 a b; XSETID counters 5; XCLAIM groups g c 0 1-0]]
    )
    words(ours, "HSET fields b 1")
    local text = expect(1, "1 key is equal .* 13 differ\n", "import", url, "--mode=compare")
    for name in
      ("text lasting type gone new list hash fields set zset entries counters groups"):gmatch "%S+"
    do
      assert.matches('differs: db0 "' .. name .. '"', text)
    end
    expect(1, "has 13 keys already, and nothing was copied", "import", url)
    expect(2, "add %-%-yes", "import", url, "--mode=replace", "--json")
    assert.equal("a", ours:call("GET", "text"))
    expect(0, "^12 keys copied; 13 keys are equal", "import", url, "--mode=merge")
    assert.equal(1, ours:call("EXISTS", "gone"))
    expect(
      0,
      "0 keys copied; 1 deleted; 13 keys are equal",
      "import",
      url,
      "--mode=replace",
      "--yes"
    )
    assert.same(contents(redis), contents(ours))
  end)

  cluster.it(
    "names a key that it cannot copy, leaves no part of it, and copies the others",
    function()
      must(redis, "RPUSH", "large\n", ("a"):rep(200000), "b", ("c"):rep(3 << 20))
      words(redis, "SET small 1")
      local text = expect(1, "1 key copied; 1 key is equal .*; 1 not copied", "import", url)
      assert.matches('not copied: db0 "large\\x0a": RPUSH: .*entry_bytes_max', text)
      assert.same({ "small" }, ours:call("KEYS", "*"))
    end
  )

  cluster.it("names a stream with entries that a blocked client has not collected", function()
    words(ours, "XGROUP CREATE jobs workers 0 MKSTREAM")
    -- This is a call as the Redis port makes it, and nobody collects its reply.
    assert.equal(
      200,
      pair.cluster:http(
        "n1",
        "POST",
        "/v1/command/$redis",
        '[0, ["XREADGROUP", false, 0, ["GROUP", "workers", "ann", "BLOCK", "0", '
          .. '"STREAMS", "jobs", ">"]]]'
      ).status
    )
    words(ours, "XADD jobs 1 a b")
    cluster.eventually(
      "it is given back",
      function() return must(ours, "XPENDING", "jobs", "workers")[1] == 0 end
    )
    local text = expect(1, "1 not copied", "export", url)
    assert.matches('not copied: db0 "jobs": .*XREADGROUP', text)
    words(ours, "XREADGROUP GROUP workers bob STREAMS jobs >")
    expect(0, "^1 key copied", "export", url)
    assert.equal(1, must(redis, "XPENDING", "jobs", "workers")[1])
  end)

  cluster.it("accepts a user, a password and a single database", function()
    words(redis, "ACL SETUSER ann on >p@ss ~* +@all; SET a 0; SELECT 5; SET b 5")
    local text = expect(1, "WRONGPASS", "import", (url:gsub("//", "//ann:mistaken@")))
    assert.not_matches("mistaken", text)
    expect(0, "^1 key copied", "import", url:gsub("//", "//ann:p%%40ss@") .. "/5", "--db=2")
    words(ours, "SELECT 2")
    assert.equal("5", ours:call("GET", "b"))
    assert.equal(
      "# Keyspace\r\ndb2:keys=1,expires=0,avg_ttl=0\r\n",
      must(ours, "INFO", "keyspace")
    )
    assert.equal(
      0,
      cluster.execute("env", {
        "REDISCLI_AUTH=p@ss",
        cluster.program,
        "export",
        url:gsub("//", "//ann:@") .. "/7",
        "--db=2",
        "--addr=" .. pair.address,
      })
    )
    words(redis, "SELECT 7")
    assert.equal("5", redis:call("GET", "b"))
  end)

  cluster.it(
    "rejects an empty source, a full target, and an address without a Redis",
    function()
      words(ours, "SET kept 1")
      expect(1, "has no keys to copy", "import", url, "--mode=replace", "--yes")
      expect(1, "rejects SELECT", "export", url .. "/99", "--db=0")
      words(redis, "CONFIG SET maxmemory 1")
      local _, text = run("export", url)
      words(redis, "CONFIG SET maxmemory 0")
      assert.matches("OOM .*The copy is not complete", text)
      expect(1, "no Redis answers at", "import", "redis://127.0.0.1:" .. cluster.free_port())
      expect(2, "TLS tunnel", "import", "rediss://127.0.0.1")
    end
  )

  cluster.it("rejects the cluster itself as the source", function()
    words(ours, "SET kept 1")
    expect(
      2,
      "is this cluster itself",
      "import",
      "redis://127.0.0.1:" .. pair.port,
      "--mode=merge"
    )
  end)

  cluster.it("names a key that the target drops because its clock is ahead", function()
    local c <close> = cluster.new { nodes = 1, app = "examples/redis", wrap = shim.wrap }
    shim.set(c, "n1", { clock_ms = 7200000 })
    c:start()
    words(redis, "SET session 1 EX 3600; SET lasting 1")
    local code, text = cluster.moonclave("import", url, "--addr=" .. c:address "n1")
    assert.matches(
      'differs: db0 "session": it has expired in the target, whose clock is 7%d%d%d s ahead',
      text
    )
    assert.equal(1, code)
  end)

  cluster.it(
    "imports and exports all shards of a Redis Cluster, and stops while a slot migrates #extra",
    function()
      local shards = {}
      local _ <close> = setmetatable({}, {
        __close = function()
          for _, shard in ipairs(shards) do
            if shard.client then shard.client:close() end
            cluster.signal(shard.process, "sigkill")
            cluster.wait(shard.process)
          end
        end,
      })
      for i = 1, 2 do
        local port, bus =
          cluster.free_port(pair.cluster.claims), cluster.free_port(pair.cluster.claims)
        local process = cluster.process("redis-server", {
          "--bind",
          "127.0.0.1",
          "--port",
          tostring(port),
          "--save",
          "",
          "--dir",
          pair.folder,
          "--cluster-enabled",
          "yes",
          "--cluster-port",
          tostring(bus),
          "--cluster-config-file",
          i .. ".conf",
          "--cluster-node-timeout",
          "600000",
        }, { log = ("%s/shard%d.log"):format(pair.folder, i) })
        shards[i] = { port = port, bus = bus, process = process }
        shards[i].client = cluster.eventually(
          "Redis listens",
          function() return (resp.connect(port)) end
        )
        must(shards[i].client, "CLUSTER", "SET-CONFIG-EPOCH", i)
        must(shards[i].client, "CLUSTER", "ADDSLOTSRANGE", 8192 * (i - 1), 8192 * i - 1)
      end
      local one, two, seed =
        shards[1].client, shards[2].client, "redis://127.0.0.1:" .. shards[1].port
      expect(1, "has masters for only 8192 of its 16384 slots", "import", seed)
      must(one, "CLUSTER", "MEET", "127.0.0.1", shards[2].port, shards[2].bus)
      for _, client in ipairs { one, two } do
        cluster.eventually(
          "it is whole",
          function() return must(client, "CLUSTER", "INFO"):find "cluster_state:ok" end
        )
      end
      fill(redis)
      words(redis, "SELECT 3; FLUSHDB; SELECT 0; MSET {a}1 1 x{b}{c} 2 {}{a} 3 {{a}} 4 { 5")
      expect(0, "^621 keys copied", "import", url)
      expect(0, "^621 keys copied; 621 keys are equal", "export", seed)
      assert.is_true(must(two, "DBSIZE") > 0 and #must(two, "FUNCTION", "LIST") == 1)
      words(ours, "FLUSHALL; FUNCTION FLUSH; MSET extra 1 more 2")
      expect(
        0,
        "\n621 keys copied; 2 deleted; 621 keys are equal",
        "import",
        seed,
        "--mode=replace",
        "--yes"
      )
      assert.same(contents(redis), contents(ours))
      must(
        two,
        "CLUSTER",
        "SETSLOT",
        must(two, "CLUSTER", "KEYSLOT", "a"),
        "MIGRATING",
        must(one, "CLUSTER", "MYID")
      )
      words(ours, "SET a 1")
      expect(1, "ASK .*slots are moving.*not complete", "export", seed, "--mode=merge")
    end
  )

  cluster.it("adds no item twice if the leader dies during the copy #extra", function()
    repeated(redis, 40000, "'RPUSH', 'list' .. i % 2, string.rep('x', 200) .. i")
    local c <close> = cluster.started {
      redis = true,
      app = "examples/redis",
      flags = { "--election-timeout-ms=300" },
    }
    local leader = c:leader()
    local other = c:others(leader)[1]
    local watcher <close> = assert(resp.connect(c.redis_port, c.nodes[other].redis_host))
    local copy = cluster.process(
      cluster.program,
      { "import", url, "--addr=" .. c:address(leader) .. "," .. c:address(other) },
      { log = c.folder .. "/copy.log" }
    )
    cluster.eventually(
      "the copy has begun",
      function() return watcher:call("EXISTS", "list0") == 1 or copy.exited end
    )
    c:kill(leader)
    assert.equal(0, cluster.wait(copy), cluster.read_file(copy.log))
    assert.equal(20000, watcher:call("LLEN", "list0"))
  end)
end)
