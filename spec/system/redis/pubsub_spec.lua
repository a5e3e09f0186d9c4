-- PUBSUB and PUBLISH count the subscribers of all nodes, even while nodes die, stall and restart.
local cluster = require "support.cluster"
local resp = require "support.resp"

local function start(flags)
  return cluster.started { app = "examples/redis", redis = true, flags = flags }
end

local function connect(c, name)
  return assert(resp.connect(c.redis_port, c.nodes[name].redis_host))
end

local function counts(client, channel, wanted)
  cluster.eventually(
    ("%s has %d subscribers"):format(channel, wanted),
    function() return client:call("PUBSUB", "NUMSUB", channel)[2] == wanted end
  )
end

describe("subscribers of the Redis port", function()
  cluster.it("are counted by every node as soon as their subscription is confirmed", function()
    local c <close> = start()
    local one <close> = connect(c, "n1")
    local two <close> = connect(c, "n2")
    local asker <close> = connect(c, "n3")
    for _, client in ipairs { one, two, asker } do
      client:call("SET", "ready", 1)
    end
    for _ = 1, 20 do
      for i, client in ipairs { one, two } do
        client:call("SUBSCRIBE", "news")
        assert.same({ "news", i, "other", 0 }, asker:call("PUBSUB", "NUMSUB", "news", "other"))
      end
      for i, client in ipairs { one, two } do
        client:call "UNSUBSCRIBE"
        assert.same({ "news", 2 - i }, asker:call("PUBSUB", "NUMSUB", "news"))
      end
    end
    for _, client in ipairs { one, two } do
      client:call("SUBSCRIBE", "news")
      client:call("PSUBSCRIBE", "n*")
    end
    two:call("SUBSCRIBE", "sport")
    two:call("PSUBSCRIBE", "s*")
    assert.same({ "news", "sport" }, asker:call("PUBSUB", "CHANNELS"))
    assert.equal(2, asker:call("PUBSUB", "NUMPAT"))
    assert.same({ ok = "RESET" }, one:call "RESET")
    assert.equal(2, asker:call("PUBLISH", "news", "hello"))
    assert.same({ "message", "news", "hello" }, (two:receive()))
    local function script(text)
      return asker:call("EVAL", text:gsub("CALL", "redis.call('PUBLISH', 'news', 'm')"), 0)
    end
    assert.equal(2, script "return CALL")
    assert.same({ "sent", 2 }, script "local n = CALL return { 'sent', n }")
    assert.equal("number", script "local n = CALL return n ~= nil and n ~= 'OK' and type(n)")
    assert.equal(1, script "local n = CALL n = 0 if n == 0 then return 1 end")
    assert.equal(1, script "CALL if ARGV[1] == nil then return 1 end")
    for _, text in ipairs {
      "return CALL + 1",
      "return CALL > 0",
      "if CALL == 0 then return 1 end",
      "return 0 ~= CALL",
      "local n = CALL if n == 0 then return 1 end",
      "local n = CALL local alias = n return alias == 0",
      "local t, zero = { CALL }, 0 return zero == t[1]",
      "return CALL == 1e6",
      "return CALL == CALL",
      "return 1 < CALL",
      "return ({ [2] = 'two' })[CALL]",
      "return rawequal(CALL, 2)",
      "return tonumber(CALL)",
      "return tostring(CALL)",
      "return 'to ' .. CALL",
      "return cjson.encode { CALL }",
      "return cmsgpack.pack(CALL)",
      "return math.max(CALL, 1)",
      "return redis.sha1hex(CALL)",
      "return redis.pcall('SET', 'k', CALL)",
      "return { double = CALL }",
    } do
      assert.matches(
        "a script can return the result of PUBLISH, but cannot compute",
        script(text).err,
        1,
        true,
        text
      )
    end
    two:close()
    counts(asker, "news", 0)
    assert.same({ {}, 0 }, { asker:call("PUBSUB", "CHANNELS"), asker:call("PUBSUB", "NUMPAT") })
  end)

  cluster.it(
    "with slow patterns are matched correctly over many event loop iterations #extra",
    function()
      local c <close> = cluster.started { nodes = 1, app = "examples/redis", redis = true }
      local listener <close> = connect(c, "n1")
      local asker <close> = connect(c, "n1")
      local function turns()
        return tonumber(
          c:http("n1", "GET", "/metrics").body
            :match "\nmoonclave_debug_event_loop_iterations_total (%d+)"
        )
      end
      local function in_turns(wanted, ...)
        local before = turns()
        assert.same(wanted, asker:call(...))
        assert.is_true(turns() - before > 25, "it ran in one turn")
      end

      -- Each of these matches takes a quarter of a million steps.
      local names, slow = {}, "*" .. ("a"):rep(500)
      for i = 1, 160 do
        names[i] = ("a"):rep(1000) .. 100 + i
      end
      listener:send { "SUBSCRIBE", table.unpack(names) }
      for _ in ipairs(names) do
        listener:receive()
      end
      in_turns({ names[50], names[150] }, "PUBSUB", "CHANNELS", slow .. "?50")

      for i = 1, 160 do
        listener:call("PSUBSCRIBE", slow .. 100 + i)
      end
      in_turns(2, "PUBLISH", names[150], "first")
      asker:call("PUBLISH", names[3], "second")
      for _, sent in ipairs { { 150, "first" }, { 3, "second" } } do
        local i, message = table.unpack(sent)
        assert.same({ "message", names[i], message }, (listener:receive()))
        assert.same({ "pmessage", slow .. 100 + i, names[i], message }, (listener:receive()))
      end
    end
  )

  cluster.it(
    "of a dead node are dropped, and a restarted node learns of all the others #extra",
    function()
      local c <close> = start { "--entry-bytes-max=64KiB" }
      local dying <close> = connect(c, "n3")
      local asker <close> = connect(c, "n1")
      local readers = {}
      dying:call("SUBSCRIBE", "news")
      counts(asker, "news", 1)
      c:kill "n3"
      counts(asker, "news", 0)
      for i = 1, 8 do -- more than one frame holds
        readers[i] = connect(c, "n2")
        readers[i]:call("SUBSCRIBE", "news")
        readers[i]:call("SUBSCRIBE", i .. ("x"):rep(20000))
      end
      c:start "n3"
      local late <close> = connect(c, "n3")
      counts(late, "news", 8)
      assert.equal(9, #late:call("PUBSUB", "CHANNELS"))
      for _, reader in ipairs(readers) do
        reader:close()
      end
      counts(late, "news", 0)
    end
  )

  cluster.it(
    "do not wait for ever for a stalled node, whose subscribers count again when it resumes #extra",
    function()
      local c <close> = start()
      local leader = c:leader()
      local slow = c:others(leader)[1]
      local stalled <close> = connect(c, slow)
      local reader <close> = connect(c, leader)
      local asker <close> = connect(c, leader)
      stalled:call("SUBSCRIBE", "old")
      counts(asker, "old", 1)
      c:signal(slow, "sigstop")
      reader:send { "SUBSCRIBE", "new" }
      counts(asker, "new", 1)
      assert.equal(1, asker:call("PUBLISH", "new", "early"))
      assert.same(
        { { "subscribe", "new", 1 }, { "message", "new", "early" } },
        { reader:receive(), (reader:receive()) }
      )
      counts(asker, "old", 0)
      c:signal(slow, "sigcont")
      counts(asker, "old", 1)
      local other <close> = connect(c, slow)
      counts(other, "new", 1)
    end
  )
end)
