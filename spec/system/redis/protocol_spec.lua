-- The Redis port on real nodes, with a small test app: the protocol, invalid input, and behaviour
-- during elections.
local cluster = require "support.cluster"
local resp = require "support.resp"
local uv = require "luv"

local OK, QUEUED = { ok = "OK" }, { ok = "QUEUED" }

local APP = cluster.read_file "spec/system/redis/protocol_app.lua"

local function new(nodes, flags)
  local c = cluster.new { nodes = nodes, redis = true, flags = flags }
  c.app = c.folder .. "/app.lua"
  cluster.write_file(c.app, APP)
  return c
end

local function start(nodes, flags) return new(nodes, flags):start() end

-- Starts the cluster with a secret. Returns a function that makes a token with the name of its
-- role, and the flag that names the secret file.
local function start_with_secret(c)
  local secret = c.folder .. "/secret"
  cluster.write_file(secret, select(2, cluster.moonclave "secret"))
  uv.fs_chmod(secret, 384)
  c.flags = { "--secret-file=" .. secret }
  c:start()
  return function(role)
    local _, output = cluster.moonclave("token", "--role", role, "--name", role, c.flags[1])
    return output:match "%S+"
  end,
    c.flags[1]
end

local function connect(c, name)
  return assert(resp.connect(c.redis_port, c.nodes[name or "n1"].redis_host))
end

local function rejected(pattern, reply) assert.matches(pattern, reply.err) end

local function resident_bytes(c) return tonumber(c:status "n1":match '"resident_bytes":(%d+)') end

describe("the Redis port of one node", function()
  local c
  setup(function()
    cluster.run(
      function() c = start(1, { "--command-steps-max=1000000", "--client-memory-max=8MiB" }) end
    )
  end)
  teardown(function()
    cluster.run(function()
      c:stop "n1"
      c:close()
    end)
  end)

  cluster.it("answers a pipeline in order, mixing built-in commands with the app's", function()
    local client <close> = connect(c)
    client:write("SET a 1\r\nPING\r\nget a\r\nSELECT 1\r\nGET a\r\n")
    client:write('SET a "x\\ty\\x21"\r\nHELLO 3\r\nGET b\r\nGET a\r\n')
    for _, wanted in ipairs {
      "+OK",
      "+PONG",
      "$1\r\n1",
      "+OK",
      "$-1",
      "+OK",
      false,
      "_",
      "$4\r\nx\ty!",
    } do
      local _, bytes = client:receive()
      if wanted then
        assert.equal(wanted .. "\r\n", bytes)
      else
        assert.matches("^%%7\r\n.*proto\r\n:3\r\n", bytes)
      end
    end
  end)

  cluster.it("encodes each kind of value for RESP2 and for RESP3", function()
    local two <close>, three = connect(c), connect(c)
    three:call("HELLO", 3)
    for _, row in ipairs {
      {
        "{ false, true, math.mininteger }",
        "*3 $-1 :1 :-9223372036854775808",
        "*3 _ :1 :-9223372036854775808",
      },
      {
        "{ 0.1, -1 / 0 }",
        "*2 $19 0.10000000000000001 $4 -inf",
        "*2 ,0.10000000000000001 ,-inf",
      },
      { "{ map = { 'b', 1, 'a', 2 } }", "*4 $1 b :1 $1 a :2", "%2 $1 b :1 $1 a :2" },
      { "{ set = { 1 } }", "*1 :1", "~1 :1" },
      { "{ pairs = { 1, 2 } }", "*2 :1 :2", "*1 *2 :1 :2" },
      { "{ keyed = { 1, 2 } }", "*1 *2 :1 :2", "%1 :1 :2" },
      { "{ none = true }", "*-1", "_" },
      {
        "{ { boolean = false }, { text = 'x' }, { big_number = '7' } }",
        "*3 :0 $1 x $1 7",
        "*3 #f =5 txt:x (7",
      },
      { "{ { ok = 'A' }, { err = 'B' } }", "*2 +A -B", "*2 +A -B" },
      { "{ ok = 1 }", "*2 $2 ok :1", "%1 $2 ok :1" },
      { "{ map = { 1 } }", "*2 $3 map *1 :1", "%1 $3 map *1 :1" },
    } do
      for i, client in ipairs { two, three } do
        client:send { "VALUE", row[1] }
        assert.equal(row[i + 1]:gsub(" ", "\r\n") .. "\r\n", select(2, client:receive()))
      end
    end
    three:close()
  end)

  cluster.it(
    "rolls back a command that fails or loops, but not the others in its batch",
    function()
      local client <close> = connect(c)
      local before = client:call "INCR"
      client:write(
        "INCR\r\nREJECT\r\nINCR\r\nLOOP\r\nINCR\r\nVALUE nil+1\r\nNOPE a b\r\n"
          .. "GET\r\nINCR\r\n"
      )
      assert.equal(before + 1, (client:receive()))
      assert.same({ err = "SOLD_OUT none  left" }, (client:receive()))
      assert.equal(before + 2, (client:receive()))
      rejected("^BUSY .*config set command_steps_max=", client:receive())
      assert.equal(before + 3, (client:receive()))
      rejected("^ERR .*arithmetic", client:receive())
      assert.same(
        { err = "ERR unknown command 'NOPE', with args beginning with: 'a' 'b' " },
        (client:receive())
      )
      assert.same(
        { err = "ERR wrong number of arguments for 'get' command" },
        (client:receive())
      )
      assert.equal(before + 4, (client:receive()))
    end
  )

  cluster.it("waits for the rest of a partial frame, wherever it is split", function()
    local client <close>, other = connect(c), connect(c)
    local bytes = resp.encode { "SET", "half", "a\r\nb" } .. "GET half\r\n"
    for cut = 1, #bytes - 1 do
      client:write(bytes:sub(1, cut))
      other:call "PING"
      client:write(bytes:sub(cut + 1))
      assert.same({ OK, "a\r\nb" }, { client:receive(), (client:receive()) })
    end
    other:close()
  end)

  cluster.it(
    "rejects and skips a command that is too large, and keeps the connection",
    function()
      local client <close> = connect(c)
      client:write("*2\r\n$3\r\nGET\r\n$" .. (1 << 40) .. "\r\n")
      assert.same({ err = "ERR Protocol error: invalid bulk length" }, (client:receive()))
      local before = client:call "INCR"
      client:send { "SET", ("INCR\r\n"):rep(1 << 20), "INCR" }
      rejected("^ERR the command has more than .*config set entry_bytes_max=", client:receive())
      assert.equal(before + 1, client:call "INCR")
      local most = ("v"):rep(2097152 - 200)
      assert.same(OK, client:call("SET", "most", most))
      assert.is_true(most == client:call("GET", "most"))
    end
  )

  cluster.it(
    "closes a connection after a protocol error, once earlier commands are answered",
    function()
      for bytes, what in pairs {
        ["*1\r\n:1\r\n"] = "expected '$', got ':'",
        ["*x\r\n"] = "invalid multibulk length",
        ["*1\r\n$-5\r\n"] = "invalid bulk length",
        ['GET "a\r\n'] = "unbalanced quotes in request",
        [("x"):rep(65537)] = "too big inline request",
        ["POST / HTTP/1.1\r\n"] = "this port does not speak HTTP",
      } do
        local client <close> = connect(c)
        client:write("SET a 1\r\n" .. bytes)
        assert.same(OK, (client:receive()))
        assert.same({ err = "ERR Protocol error: " .. what }, (client:receive()))
        assert.same({ nil, "closed" }, { client:receive() })
      end
    end
  )

  cluster.it(
    "pauses a pipeline whose replies are not read, and resumes when they are",
    function()
      local client <close>, other = connect(c), connect(c)
      local value = ("v"):rep(20000)
      other:call("SET", "big", value)
      local before, last = resident_bytes(c), nil
      client:write(("GET big\r\n"):rep(10000))
      cluster.eventually("the node stops serving it", function()
        local now = c:status "n1":match '"reads":(%d+)'
        return now == last or (function() last = now end)()
      end)
      assert.equal(value, other:call("GET", "big"))
      if not os.getenv "LD_PRELOAD" then
        assert.is_true(resident_bytes(c) < before + (32 << 20))
      end
      for _ = 1, 10000 do
        assert(client:receive() == value)
      end
      other:close()
    end
  )

  cluster.it("answers a client that has closed its sending side", function()
    local client <close> = connect(c)
    client:write "SET a 2\r\nHELLO 2\r\nGET a\r\n"
    client.socket:shutdown()
    assert.same({ OK, 14, "2" }, { client:receive(), #client:receive(), (client:receive()) })
    assert.same({ nil, "closed" }, { client:receive() })
  end)

  cluster.it("gives EXEC the tokens of WATCH and the queued commands", function()
    local client <close> = connect(c)
    local function last(commands)
      local reply
      client:write((commands:gsub(";", "\r\n")))
      for _ in commands:gmatch ";" do
        reply = client:receive()
      end
      return reply
    end
    assert.same(
      { { "a", "b", "c" }, { { "SET", "k", "v" } } },
      last "WATCH a b;WATCH c;MULTI;set k v;EXEC;"
    )
    assert.same({ {}, {} }, last "WATCH a;UNWATCH;MULTI;EXEC;")
    assert.same({ {}, {} }, last "WATCH a;MULTI;INCR;DISCARD;MULTI;EXEC;")
    assert.same(QUEUED, last "MULTI;GET a;")
    for _, commands in ipairs {
      "GET;EXEC;",
      "MULTI;NOPE;EXEC;",
      "MULTI;SUBSCRIBE a;EXEC;",
      "MULTI;SELECT;EXEC;",
      "WATCH bad;MULTI;EXEC;",
    } do
      rejected("^EXECABORT", last(commands))
    end
    rejected("^ERR EXEC without MULTI", client:call "EXEC")
    assert.same(
      { 0, OK, 3, { err = "ERR DB index is out of range" }, OK, 3, "ann" },
      last "MULTI;SESSION;SELECT 3;INCR;SELECT 16;CLIENT SETNAME ann;INCR;CLIENT GETNAME;EXEC;"
    )
    assert.matches(
      " name=ann .* db=3 ",
      last "MULTI;SELECT 4;CLIENT SETNAME bob;DISCARD;CLIENT INFO;"
    )
  end)

  cluster.it("blocks a command until an item is available or its timeout passes", function()
    local taker <close>, pusher = connect(c), connect(c)
    local began = uv.hrtime()
    assert.equal(resp.null, taker:call("TAKE", 50))
    assert.is_true(uv.hrtime() - began > 45e6)
    taker:write "TAKE 0\r\nSET after 1\r\n"
    assert.same({ nil, "timeout" }, { taker:receive(50) })
    assert.equal(resp.null, pusher:call("GET", "after"))
    pusher:call("PUSH", "job")
    assert.same({ { "job", "again" }, OK }, { taker:receive(), (taker:receive()) })
    pusher:close()
  end)

  cluster.it(
    "ends a wait in time if every attempt fails, or the timeout is a float or negative",
    function()
      local client <close> = connect(c)
      for _, words in ipairs { "always 20", "ready 20.5", "ready -1" } do
        client:write("NEVER " .. words .. "\r\n")
        assert.equal("over", (client:receive(10000)))
      end
    end
  )

  cluster.it("ends a wait whose timeout passes within one event loop iteration", function()
    local clients = {}
    for i = 1, 300 do
      clients[i] = connect(c)
    end
    for _ = 1, 10 do
      for _, client in ipairs(clients) do
        client:write "NEVER ready -1\r\nNEVER always 2\r\n"
      end
      for _, client in ipairs(clients) do
        assert.same({ "over", "over" }, { client:receive(), (client:receive()) })
      end
    end
    for _, client in ipairs(clients) do
      client:close()
    end
  end)

  cluster.it("tells the app when a wait has expired, and when its client has left", function()
    local client <close> = connect(c)
    assert.equal("expired", client:call("STAY", 10, "never"))
    for _, when in ipairs { "waiting", "sending" } do
      local leaver <close> = connect(c)
      leaver:send { "STAY", 0, when }
      if when == "waiting" then
        cluster.eventually(
          "it waits",
          function() return client:call("INFO", "clients"):find "blocked_clients:1" end
        )
      end
      leaver.socket:shutdown()
      cluster.eventually(
        "the app is told",
        function() return client:call("GET", "ended") == "abandoned " .. when end
      )
    end
  end)

  cluster.it("serves other clients during a long pipeline of built-in commands", function()
    local one <close>, two, pusher = connect(c), connect(c), connect(c)
    local count, first, last = 500, {}, {}
    for _, client in ipairs { one, two } do
      client:write(
        "TAKE 0\r\nINFO stats\r\n" .. ("COMMAND COUNT\r\n"):rep(count) .. "INFO stats\r\n"
      )
      client:receive(50)
    end
    pusher:write "PUSH a\r\nPUSH b\r\n"
    for i, client in ipairs { one, two } do
      local function served() return tonumber(client:receive():match "commands_processed:(%d+)") end
      client:receive()
      first[i] = served()
      for _ = 1, count do
        client:receive()
      end
      last[i] = served()
    end
    assert.is_true(first[1] < last[2] and first[2] < last[1])
    two:close()
    pusher:close()
  end)

  cluster.it("takes no item for a blocked client that has disconnected", function()
    local taker <close>, pusher = connect(c), connect(c)
    taker:call("CLIENT", "SETNAME", "taker")
    taker:send { "TAKE", 0 }
    taker:receive(50)
    taker:close()
    cluster.eventually(
      "it has left",
      function() return not pusher:call("CLIENT", "LIST"):find "name=taker" end
    )
    pusher:call("PUSH", "job")
    assert.same({ "job" }, pusher:call("TAKE", 1))
    pusher:close()
  end)

  cluster.it(
    "publishes only committed messages, and drops a subscriber that does not read",
    function()
      local reader <close>, writer = connect(c), connect(c)
      assert.same({ "subscribe", "news", 1 }, reader:call("SUBSCRIBE", "news"))
      assert.same({ "psubscribe", "n[a-e]*", 2 }, reader:call("PSUBSCRIBE", "n[a-e]*"))
      rejected("^ERR Can't execute 'get'", reader:call("GET", "a"))
      writer:call "REJECT"
      assert.equal(2, writer:call("PUBLISH", "news", "first"))
      assert.same({ "message", "news", "first" }, (reader:receive()))
      assert.same({ "pmessage", "n[a-e]*", "news", "first" }, (reader:receive()))
      assert.same({ "punsubscribe", "n[a-e]*", 1 }, reader:call "PUNSUBSCRIBE")
      assert.same({ "news", 1, "other", 0 }, writer:call("PUBSUB", "NUMSUB", "news", "other"))
      cluster.eventually(
        "it is dropped",
        function() return writer:call("PUBLISH", "news", ("m"):rep(1 << 20)) == 0 end
      )
      assert.matches("closed a subscriber.*client_memory_max", c:log "n1")
      writer:close()
    end
  )
end)

describe("the Redis port", function()
  cluster.it(
    "keeps connections, blocked commands and subscriptions across elections, "
      .. "and applies each write once",
    function()
      local c <close> = start(3, { "--request-timeout-ms=60s", "--session-window=1" })
      local total = 0
      for _ = 1, 3 do
        local leader = c:leader()
        local others = c:others(leader)
        local taker <close>, reader = connect(c, others[1]), connect(c, others[2])
        local numbers, sent = {}, 0
        reader:call("SUBSCRIBE", "news")
        taker:send { "TAKE", 0 }
        cluster.with_clients(6, function(i, going)
          local client <close> = connect(c, others[i % 2 + 1])
          while going() do
            if i == 1 then
              sent = sent + 1
              assert.is_number(client:call("PUBLISH", "news", sent))
            end
            client:write "INCR\r\nINCR\r\n"
            for _ = 1, 2 do
              table.insert(numbers, (client:receive()))
            end
          end
        end, function()
          cluster.eventually("writes", function() return #numbers > 100 end)
          c:kill(leader)
          local before = #numbers
          cluster.eventually("more writes", function() return #numbers > before + 100 end)
        end)
        table.sort(numbers)
        for i, number in ipairs(numbers) do
          assert.equal(total + i, number)
        end
        total = total + #numbers
        for i = 1, sent do
          assert.same({ "message", "news", tostring(i) }, (reader:receive()))
        end
        reader:close()
        c:launch(leader)
        local early <close> = cluster.eventually(
          "its port",
          function() return resp.connect(c.redis_port, c.nodes[leader].redis_host) end
        )
        assert.equal(1, early:call("PUSH", "job"))
        assert.equal("job", taker:receive()[1])
      end
    end
  )

  cluster.it(
    "returns TIMEOUT or CLUSTERDOWN without a majority, but serves READONLY clients",
    function()
      local c <close> = start(3, { "--request-timeout-ms=2s" })
      local leader = c:leader()
      local client <close>, stale = connect(c, leader), connect(c, leader)
      client:call("SET", "a", "1")
      c:kill(table.unpack(c:others(leader)))
      client:send { "SET", "a", "2" }
      assert.same({ OK, "1" }, { stale:call "READONLY", stale:call("GET", "a") })
      stale:call "READWRITE"
      stale:send { "GET", "a" }
      for _, reply in ipairs { client:receive(), (stale:receive()) } do
        assert.truthy(reply.err:match "^TIMEOUT " or reply.err:match "^CLUSTERDOWN ")
      end
      stale:close()
    end
  )

  cluster.it(
    "opens a new session when its own has expired, and frees the stored replies #extra",
    function()
      local c <close> = start(1, { "--session-bytes-max=2MiB", "--session-timeout-ms=5s" })
      local client <close> = connect(c)
      local value = ("v"):rep(300000)
      client:call("SET", "a", value)
      for i = 1, 20 do
        client:write "INCR\r\nGET a\r\n"
        assert.equal(i, (client:receive()))
        assert.is_true(value == client:receive())
      end
      local session = client:call "SESSION"
      cluster.eventually("the session has expired", function()
        c:http("n1", "POST", "/v1/command/SESSION", "[]") -- time passes only with entries
        return c:status "n1":find '"open":0'
      end)
      assert.equal(21, client:call "INCR")
      assert.are_not.equal(session, client:call "SESSION")
    end
  )

  cluster.it("is not locked out by sessions that other clients have leaked", function()
    local c <close> = start(1, { "--sessions-max=3" })
    local client <close> = connect(c)
    for _ = 1, 3 do
      assert.equal(200, c:http("n1", "POST", "/v1/sessions", "").status)
    end
    cluster.eventually(
      "a leaked session is evicted",
      function() return client:call "INCR" == 1 end
    )
  end)

  cluster.it("has a session that no client can use, renew or close", function()
    local c <close> = new(1)
    local token = start_with_secret(c)
    local client <close> = connect(c)
    assert.same(OK, client:call("AUTH", token "write"))
    local session = client:call "SESSION"
    for _, role in ipairs { "write", "admin" } do
      local headers = { authorization = "Bearer " .. token(role) }
      local function ask(method, path)
        return c:http("n1", method, path, "", { headers = headers }).body
      end
      assert.matches('{"closed":false}', ask("DELETE", "/v1/sessions/" .. session), 1, true)
      assert.matches("session_expired", ask("POST", "/v1/sessions/" .. session))
      headers["moonclave-session"], headers["moonclave-sequence"] = session, 1000
      assert.matches("session_expired", ask("POST", "/v1/command/INCR"))
    end
    assert.same({ 1, session }, { client:call "INCR", (client:call "SESSION") })
  end)

  cluster.it("does not fill a small session_bytes_max", function()
    local c <close> = start(1, { "--session-bytes-max=64KiB" })
    local client <close> = connect(c)
    for i, size in ipairs { 20000, 20000, 20000, 20000, 70000, 1 } do
      client:write(("INCR\r\nVALUE string.rep([[v]],%d)\r\n"):format(size))
      assert.same({ i, size }, { client:receive(), #client:receive() })
    end
  end)

  cluster.it(
    "gets a reply from the leader that is larger than frame_bytes_max #extra",
    function()
      local c <close> = start(3, { "--frame-bytes-max=3MiB", "--value-bytes-max=3MiB" })
      local client <close> = connect(c, c:others(c:leader())[1])
      client:write "INCR\r\nVALUE string.rep([[v]],900000)\r\nVALUE string.rep([[v]],3000000)\r\n"
      assert.same(
        { 1, 900000, 3000000 },
        { client:receive(), #client:receive(), #client:receive() }
      )
    end
  )

  cluster.it("honours MULTI and SELECT that arrive while clients_max is reached", function()
    local c <close> = start(1, { "--clients-max=4" })
    local others = {}
    for i = 1, 4 do
      others[i] = connect(c)
    end
    local client <close> = connect(c)
    client:write "SELECT 1\r\nMULTI\r\nINCR\r\n"
    client:receive()
    client:receive()
    local full = client:receive()
    rejected("max number of clients", full)
    for _, other in ipairs(others) do
      other:close()
    end
    cluster.eventually(
      "the state has space again",
      function() return client:call("GET", "a").err ~= full.err end
    )
    assert.same(QUEUED, client:call "INCR")
    rejected("^EXECABORT", client:call "EXEC")
    assert.matches(" db=1 ", client:call("CLIENT", "INFO"))
  end)

  cluster.it("limits the built-in commands in a transaction, except the cheap ones", function()
    local c <close> = start(1)
    local client <close> = connect(c)
    local function fill()
      assert.same(OK, client:call "MULTI")
      for _ = 1, 32 do
        for _, command in ipairs {
          { "COMMAND" },
          { "PING" },
          { "ECHO", "a" },
          { "SELECT", 0 },
        } do
          assert.same(QUEUED, client:call(table.unpack(command)))
        end
      end
    end
    fill()
    rejected("at most 32 commands.*Send INFO outside", client:call "INFO")
    rejected("^EXECABORT", client:call "EXEC")
    fill()
    -- The app's EXEC always gives two replies.
    for _ = 1, 2 do
      assert.same(QUEUED, client:call "INCR")
    end
    assert.equal(130, #client:call "EXEC")
  end)

  cluster.it("honours a MULTI that arrives before the first leader is elected", function()
    local c <close> = new(3, { "--request-timeout-ms=1s" })
    c:launch "n1"
    local client <close> = cluster.eventually(
      "its port",
      function() return resp.connect(c.redis_port, c.nodes.n1.redis_host) end
    )
    assert.same(OK, client:call "MULTI")
    rejected("^CLUSTERDOWN", client:call "INCR")
    rejected("^EXECABORT", client:call "EXEC")
  end)

  cluster.it(
    "takes no item for a blocked client whose token was revoked, and aborts its transaction",
    function()
      local c <close> = new(1)
      local token, secret = start_with_secret(c)
      local taker <close>, other, pusher = connect(c), connect(c), connect(c)
      for _, client in ipairs { taker, other } do
        client:call("AUTH", token "write")
      end
      pusher:call("AUTH", token "admin")
      taker:send { "TAKE", 0 }
      other:call "MULTI"
      assert.equal(
        0,
        (cluster.moonclave("token", "--revoke", "write", "--addr", c:address "n1", secret))
      )
      cluster.eventually("it is rejected", function() return other:call "INCR".err end)
      pusher:call("PUSH", "job")
      local reply = taker:receive()
      -- There is no reply if its grace period has ended, and it is closed.
      if reply then rejected("^NOAUTH", reply) end
      assert.same({ "job" }, pusher:call("TAKE", 1))
      rejected("^EXECABORT", other:call "EXEC")
      assert.same(OK, other:call("AUTH", token "admin"))
      other:close()
      pusher:close()
    end
  )

  cluster.it(
    "disconnects the subscribers of a node that skips entries by installing a snapshot",
    function()
      local c <close> =
        start(3, { "--trailing-entries=0", "--append-window=1", "--snapshot-log-bytes=1" })
      local leader = c:leader()
      local slow = c:others(leader)[1]
      local reader <close>, writer = connect(c, slow), connect(c, leader)
      reader:call("SUBSCRIBE", "news")
      c:signal(slow, "sigstop")
      for i = 1, 200 do
        writer:call("PUBLISH", "news", i)
      end
      writer:close()
      assert.equal(200, c:http(leader, "POST", "/v1/admin/snapshot").status)
      c:signal(slow, "sigcont")
      for i = 1, 201 do
        local message, why = reader:receive()
        if not message then return assert.equal("closed", why) end
        assert.equal(tostring(i), message[3])
      end
    end
  )

  cluster.it("passes arguments as name-value pairs to an app without fsm.redis", function()
    local c <close> = cluster.started { nodes = 1, redis = true }
    local client <close> = connect(c)
    assert.same({ "revision" }, { client:call("put", "key", "a", "value", "1")[1] })
    assert.matches("1", c:http("n1", "GET", "/kv/a").body)
    assert.equal("1", client:call("GET", "key", "a")[4])
    rejected("^ERR give the arguments as pairs", client:call("get", "a"))
    rejected("^ERR unknown command 'MULTI'", client:call "MULTI")
  end)

  cluster.it(
    "has its calls included in the dry run of `deploy`, and shown by `replay`",
    function()
      local c <close> = start(1)
      local client <close> = connect(c)
      client:write "INCR\r\nREJECT\r\nINCR\r\n"
      for _ = 1, 3 do
        client:receive()
      end
      cluster.write_file(
        c.app,
        (APP:gsub("state.n = %(state.n or 0%)", "state.n = state.missing"))
      )
      local code, printed =
        cluster.moonclave("deploy", c.app, "--yes", "--addr", c:address "n1")
      assert.matches("the log's last 3 commands: 2 fail, and 0 with", printed)
      assert.matches("every INCR fails with the new version", printed)
      assert.equal(1, code)
      c:stop "n1"
      assert.matches(
        '"answer":%[{"answer":1,"code":"ok"},'
          .. '{"answer":{"code":"sold_out".-"code":"rejected"},{"answer":2,',
        (select(2, cluster.moonclave("inspect", "replay", c.nodes.n1.data, "--json")))
      )
    end
  )

  cluster.it("reports that the app did not load", function()
    local c <close> = new(1)
    cluster.write_file(
      c.app,
      "return { commands = {}, init = function(_, ctx) assert(ctx.index < 2) return {} end }"
    )
    c:launch "n1"
    cluster.eventually(
      "it has tried",
      function() return c:log("n1"):find "assertion failed", c:log "n1" end
    )
    local client <close> = connect(c)
    rejected("^ERR the app did not load", client:call "INCR")
  end)

  cluster.it("buffers little input from clients that have no token and do not read", function()
    local c <close> = new(1)
    local token = start_with_secret(c)
    local client <close> = connect(c)
    client:call("AUTH", token "read")
    local function count(name) return tonumber(client:call "INFO":match(name .. ":(%d+)")) end
    local status = "/proc/" .. count "process_id" .. "/status"
    local function resident() return cluster.read_file(status):match "VmRSS:%s*(%d+)" * 1024 end
    local before, anonymous, last = resident(), {}, 0
    for i = 1, 16 do
      anonymous[i] = connect(c)
      anonymous[i]:write(("x\n"):rep(1 << 20))
    end
    cluster.eventually("the node stops serving them", function()
      local served = count "commands_processed" - last
      last = last + served
      return served == 1 and last > 100
    end)
    if not os.getenv "LD_PRELOAD" then assert.is_true(resident() < before + (12 << 20)) end
    for _, one in ipairs(anonymous) do
      one:close()
    end
  end)

  cluster.it("accepts a token as the password, and enforces its role", function()
    local c <close> = cluster.new { nodes = 1, redis = true, app = uv.cwd() .. "/examples/kv" }
    local token = start_with_secret(c)
    local client <close> = connect(c)
    for _, command in ipairs {
      { "get" },
      { "nope" },
      { "PING" },
      { "HELLO", 3 },
      { "SUBSCRIBE", "a" },
    } do
      rejected("^NOAUTH", client:call(table.unpack(command)))
    end
    rejected("more than 16384 bytes: send AUTH first", client:call("AUTH", ("x"):rep(20000)))
    rejected("^WRONGPASS", client:call("AUTH", "guess"))
    assert.same(OK, client:call("AUTH", token "read"))
    rejected("^WRONGPASS", client:call("AUTH", "guess")) -- the previous token stays in force
    assert.equal(resp.null, client:call("get", "key", "a"))
    rejected("^NOPERM", client:call("put", "key", "a", "value", "1"))
    assert.is_table(client:call("HELLO", 3, "AUTH", "default", token "write").map)
    assert.equal("revision", client:call("put", "key", "a", "value", "1").map[1])
    local bearer = { headers = { authorization = "Bearer " .. token "write" } }
    assert.equal(403, c:http("n1", "POST", "/v1/command/%24redis", "[0]", bearer).status)
    assert.same({ ok = "RESET" }, client:call "RESET")
    rejected("^NOAUTH", client:call("get", "key", "a"))
  end)
end)
