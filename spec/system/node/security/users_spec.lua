-- The users of an app (guide/users.md). spec/support/apps/inboxes is the app;
-- secret_spec.lua has the table of roles.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local pack = require("native.base").pack
local rpc = require "moonclave.channel"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local streams = require "support.clients.streams"
local uv = require "luv"

local APP = uv.cwd() .. "/spec/support/apps/inboxes"
local c, folder, admin, leader, follower

local function ask(token, method, path, body, headers, name)
  headers = headers or {}
  headers.authorization = token and "Bearer " .. token
  local answer = assert(c:http(name or follower, method, path, body, { headers = headers }))
  return answer.status, answer.body
end

local function must(...)
  local status, body = ask(...)
  assert.equal(200, status, body)
  return body
end

local function rejected(status, text, ...)
  local got, body = ask(...)
  assert.equal(status, got, body)
  assert.matches(text, body, 1, true)
  assert.not_matches("private words", body)
end

-- Expects the status 429 for a limit, which the response names only on the built-in paths.
local function limited(limit, token, method, path, ...)
  local text = path:find "^/v1/" and limit or '"too many requests: try again later"}'
  rejected(429, text, token, method, path, ...)
end

local function open(token, path, body, header)
  local line = token
    and "authorization: Bearer " .. token .. (header and "\r\n" .. header or "")
  return streams.open(c, follower, path, line, body)
end

local function message(to, text) return ('{"to":"%s","text":"%s"}'):format(to, text) end
local function say(from, to, text)
  return must(from, "POST", "/v1/command/say", message(to, text))
end
local function set(key, json)
  must(admin, "POST", "/v1/command/set", ('{"key":"%s","value":%s}'):format(key, json))
end
local function runs()
  return tonumber(
    must(admin, "GET", "/metrics"):match "\nmoonclave_live_query_runs_total (%d+)"
  )
end

local function in_ms(ms)
  local seconds, us = uv.gettimeofday()
  return seconds * 1000 + us // 1000 + ms
end

local function logged(pattern)
  cluster.eventually(
    "the log has " .. pattern,
    function() return c:log(follower):find(pattern) end
  )
end

local function with_cluster(make)
  setup(function()
    cluster.run(function()
      folder = cluster.folder()
      c = make()
      c:start()
      leader = c:leader()
      follower = c:others(leader)[1] or leader
    end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)
end

local function closes_the_rest()
  rejected(401, "signed-in user", nil, "POST", "/v1/command/caller")
  rejected(401, "signed-in user", nil, "GET", "/v1/query/get?key=notice")
  for _, path in ipairs {
    "/v1/command/set",
    "/v1/command/sweep",
    "/v1/command/none",
    "/v1/query/get",
  } do
    rejected(403, "not open to users", "ann", "POST", path, "{}")
  end
  for _, path in ipairs { "/v1/status", "/metrics", "/v1/events", "/v1/app", "/v1/backup" } do
    rejected(401, "token", "ann", "GET", path)
  end
  rejected(403, "not open to users", "ann", "POST", "/snapshot")
  rejected(403, "internal", admin, "POST", "/v1/command/sweep")
  assert.equal('"nobody"', must(admin, "POST", "/v1/command/caller"))
  -- Browsers leave the cookie out of another site's form, but would store one that the answer sets.
  rejected(
    403,
    "cross-site",
    nil,
    "POST",
    "/say",
    message("x", ""),
    { origin = "https://evil.example" }
  )
end

describe("an app with users", function()
  with_cluster(function()
    local file = folder .. "/secret"
    cluster.write_file(file, secret.make() .. "\n")
    shell.must("chmod 600 '%s'", file)
    admin = assert(secret.token(file, "admin", "ann", 4102444800))
    local new = cluster.new {
      nodes = 3,
      app = APP,
      flags = {
        "--secret-file=" .. file,
        "--trusted-proxies=127.0.0.1",
        "--user-streams-max=60",
        "--user-rate-max=0",
        "--user-body-bytes-max=8MiB",
      },
    }
    new.headers = { authorization = "Bearer " .. admin }
    return new
  end)

  cluster.it("passes the user to commands, queries and handlers, on every node", function()
    local ann = '{"id":"ann"}'
    for _, name in ipairs(c.names) do
      assert.equal(ann, must("ann", "POST", "/v1/command/caller", nil, nil, name))
      assert.equal(ann, must("ann", "GET", "/v1/query/me", nil, nil, name))
      assert.equal(
        ('[%s,"user",%s,%s]'):format(ann, ann, ann),
        must("ann", "GET", "/who", nil, nil, name)
      )
    end
    assert.equal('["nobody","anonymous","nobody","nobody"]', must(nil, "GET", "/who"))
    assert.equal('["nobody","admin","nobody","nobody"]', must(admin, "GET", "/who"))
    must("ann", "POST", "/say", message("bob", "hello"))
    for _, name in ipairs(c.names) do
      cluster.eventually(
        name .. " has applied the user",
        function()
          return must("bob", "GET", "/v1/query/inbox?consistency=stale", nil, nil, name)
            == '["ann: hello"]'
        end
      )
    end
  end)

  cluster.it("names a rejected user in the event `denied`, but only to operators", function()
    local reader = assert(secret.token(folder .. "/secret", "read", "reader", 4102444800))
    local shown <close> = open(admin, "/v1/events?after=0&types=denied")
    local hidden <close> = open(reader, "/v1/events?after=0&types=denied")
    -- A node records only a few of these events per second.
    cluster.eventually("the event names the user", function()
      rejected(403, "not open to users", "bob", "POST", "/v1/command/set", "{}")
      return shown.text:find('"identity":"","user":"bob"', 1, true), shown.text:sub(-500)
    end)
    hidden:sees '"user":"%(needs the role operate%)"'
  end)

  cluster.it("tells caches that a user's answer is private", function()
    local client = c:client(follower)
    for _, path in ipairs { "/who", "/v1/query/me" } do
      local answer =
        client:request("GET", path, nil, { headers = { authorization = "Bearer ann" } })
      assert.equal("private, no-cache", answer.headers["cache-control"])
    end
    assert.is_nil(client:request("GET", "/who").headers["cache-control"])
    client:close()
  end)

  cluster.it("does not pass one request's user to the next on a connection", function()
    local client = c:client(follower)
    for _, token in ipairs { "ann", false, "bob", admin, "ann" } do
      local headers = { authorization = token and "Bearer " .. token or nil }
      local wanted = token and token ~= admin and '[{"id":"' .. token or '["nobody'
      assert.equal(
        wanted,
        client:request("GET", "/who", nil, { headers = headers }).body:sub(1, #wanted)
      )
    end
    client:close()
  end)

  cluster.it(
    "denies users all other operations, and denies internal commands to all clients",
    function()
      closes_the_rest()
      local client <close> =
        assert(moonclave.connect { addresses = { c:address(leader) }, token = admin })
      assert.equal("forbidden", select(2, client:command("sweep", {})).code)
      local listed = client:rpc "app".about.command
      assert.same({ true, false }, { listed.caller ~= nil, listed.sweep ~= nil })
      must("ann", "POST", "/sweep")
      assert.equal("ann", client:query("get", { key = "swept_by" }))
      must("ann", "POST", "/v1/command/sweep_soon")
      cluster.eventually(
        "the timer has no user",
        function() return client:query("get", { key = "swept_by" }) == "nobody" end
      )
      local description = must(admin, "GET", "/v1/openapi.json")
      assert.matches('"x-role":"user"', description, 1, true)
      assert.not_matches('/v1/command/sweep"', description, 1, true)
    end
  )

  cluster.it("does not let a client choose its user", function()
    local forged = '{"user":{"id":"bob"}}'
    assert.equal(
      '{"id":"ann"}',
      must("ann", "POST", "/v1/command/caller", forged, { user = "bob" })
    )
    assert.equal('{"id":"ann"}', must("ann", "GET", "/v1/query/me?user=bob"))
    assert.equal('"nobody"', must(admin, "POST", "/v1/command/caller", '[{},{"id":"bob"}]'))
    rejected(400, "no option", "ann", "POST", "/v1/command/caller?user=bob")
    local channel, waiting = assert(rpc.open(c:address(leader))), rpc.set()
    waiting:add(channel)
    channel:send(
      "auth",
      pack { (secret.token(folder .. "/secret", "operate", "ann", 4102444800)) }
    )
    channel:send("command/caller", pack { {}, { user = { id = "bob" } } })
    channel:send("command/caller", pack { {}, {}, { id = "bob" } })
    local codes = {}
    while #codes < 3 do
      waiting:wait(10)
      for _, err in function() return channel:next() end do
        codes[#codes + 1] = err and err.code or "ok"
      end
    end
    channel:close()
    waiting:close()
    assert.same({ "ok", "forbidden", "bad_request" }, codes)
  end)

  cluster.it("scopes idempotency keys to the user, even across a renewed token", function()
    for _, path in ipairs { "/v1/command/say", "/say" } do
      local to = path:gsub("/", "_")
      local function send(token, text)
        return token, "POST", path, message(to, text), { ["idempotency-key"] = to }
      end
      assert.equal("1", must(send("ann." .. in_ms(60000), "a")))
      assert.equal("1", must(send("ann." .. in_ms(90000), "a")))
      rejected(409, "idempotency_conflict", send("ann", "b"))
      assert.equal("2", must(send("bob", "a")))
      assert.equal("3", must(send(admin, "a"))) -- the token's name is ann, too
    end
  end)

  cluster.it("lets no address use up the idempotency keys of anonymous clients", function()
    local room = must(admin, "GET", "/v1/status"):match '"key_bytes":(%d+)' + 4000
    must(admin, "POST", "/v1/admin/config", ('{"idempotency_bytes_max":%d}'):format(room))
    for i, path in ipairs { "/v1/command/visit", "/say", "/visit" } do
      local function send(host, number)
        local headers = {
          ["idempotency-key"] = ("%d%016d"):format(i, number),
          ["x-forwarded-for"] = ("10.%d.0.%d"):format(i, host),
        }
        return nil, "POST", path, message("visited", ""), headers
      end
      local sent, first = 2, must(send(1, 1))
      while ask(send(1, sent)) == 200 do
        sent = sent + 1
      end
      limited("its share of idempotency_bytes_max", send(1, sent))
      must(send(2, sent))
      assert.equal(first, must(send(2, 1))) -- a retry may come from another address
    end
    logged "status 429: [^\n]*share of idempotency_bytes_max"
    must(admin, "POST", "/v1/admin/config", '{"idempotency_bytes_max":10000000}')
  end)

  cluster.it(
    "lets no user or anonymous client use up the capacity for idempotency keys",
    function()
      local function send(token, number)
        return token,
          "POST",
          "/say",
          message("keyed", ""),
          {
            ["idempotency-key"] = ("%016d"):format(number),
            ["x-forwarded-for"] = "10.0.1." .. number,
          }
      end
      local room = must(admin, "GET", "/v1/status"):match '"key_bytes":(%d+)' + 4000
      must(admin, "POST", "/v1/admin/config", ('{"idempotency_bytes_max":%d}'):format(room))
      for _, token in ipairs { "mallory", false } do
        local sent = 1
        while ask(send(token or nil, sent)) == 200 do
          sent = sent + 1
        end
        limited("its share of idempotency_bytes_max", send(token or nil, sent))
        must(send(token or nil, sent - 1)) -- a retry still gets its reply
        must(send("after_" .. tostring(token), 1))
        must(send(admin, sent))
      end
      must(admin, "POST", "/v1/admin/config", '{"idempotency_bytes_max":10000000}')
    end
  )

  cluster.it("caches the results of authenticate for many users at once #extra", function()
    local function round()
      local before, requests = tonumber(must(admin, "GET", "/calls")), {}
      for i = 1, 700 do
        requests[i] = (
          "GET /v1/query/echo?consistency=stale&n=%d HTTP/1.1\r\n"
          .. "authorization: Bearer many%d\r\n\r\n"
        ):format(i, i)
      end
      local stream <close> = open(nil, "/healthz")
      stream.socket:write(table.concat(requests))
      stream:sees '"n":"700"'
      return tonumber(must(admin, "GET", "/calls")) - before
    end
    -- A slow round outlasts the cached results, so the spec repeats it.
    cluster.eventually("a round needs no call", function() return round() == 0 end)
  end)

  cluster.it(
    "reuses a result of authenticate only if everything that it read is the same",
    function()
      local function calls(count, token)
        local before = tonumber(must(admin, "GET", "/calls"))
        for _ = 1, count do
          ask(token, "GET", "/v1/query/me")
        end
        return tonumber(must(admin, "GET", "/calls")) - before
      end
      assert.is_true(calls(20, "cleo") <= 2)
      assert.equal(3, calls(3, "rejected"))
      for _, id in ipairs { "a", "b", "a" } do
        assert.equal('{"id":"' .. id .. '"}', must("by_url", "GET", "/v1/query/me?as=" .. id))
        assert.equal(
          '{"id":"' .. id .. '"}',
          must("by_header", "GET", "/v1/query/me", nil, { ["x-name"] = id })
        )
      end
      rejected(401, "signed-in user", "session", "GET", "/v1/query/me")
      must(admin, "POST", "/v1/command/sign_in", '{"token":"session","id":"dan"}')
      assert.equal('{"id":"dan"}', must("session", "GET", "/v1/query/me"))
    end
  )

  cluster.it("hides the text of a failure from users", function()
    rejected(500, "command_failed", "ann", "POST", "/v1/command/crash")
    rejected(500, "command_failed", "ann", "GET", "/v1/query/broken")
    rejected(200, "command_failed", "ann", "GET", "/v1/query/broken?wait=1s")
    for _, path in ipairs { "/v1/query/broken?live", "/live/broken" } do
      local stream <close> = open("ann", path)
      assert.not_matches(
        "private words",
        stream:sees 'event: failed\ndata: {"code":"command_failed".-\n\n'
      )
    end
    logged "failed: fsm.lua:%d+: private words"
  end)

  cluster.it(
    "shares a live query between users only while the query does not read ctx.user",
    function()
      local ann <close> = open("ann", "/v1/query/notice?live")
      local bob <close> = open("bob", "/v1/query/notice?live")
      streams.without_outage(c, function(attempt)
        local function runs_for(word, ...)
          local notice = word .. attempt
          local before = runs()
          set("notice", '"' .. notice .. '"')
          ann:sees('data: "' .. notice .. (... and " for ann" or "") .. '"')
          bob:sees('data: "' .. notice .. (... and " for bob" or "") .. '"')
          return runs() - before
        end
        runs_for "zero"
        local shared = runs_for "one"
        set("personal", "true")
        runs_for("two", true)
        local personal = runs_for("three", true)
        set("personal", "false")
        runs_for "four"
        runs_for "five"
        assert.same({ 1, 2, 1 }, { shared, personal, runs_for "six" })
      end)
      assert.not_matches("for bob", ann.text)
      assert.not_matches("for ann", bob.text)
    end
  )

  cluster.it(
    "reruns only the live query that a write affects, and ignores another user's tag",
    function()
      local eve <close> = open("eve", "/v1/query/inbox?live")
      local tag = eve:sees "id: (%S+)\ndata: %[%]"
      local fay <close> = open("fay", "/v1/query/inbox?live", nil, "last-event-id: " .. tag)
      fay:sees "data: %[%]"
      assert.matches(
        '"changed":false',
        must("eve." .. in_ms(60000), "GET", "/v1/query/inbox?wait=1ms&after=" .. tag)
      )
      streams.without_outage(c, function(attempt)
        local before = runs()
        say("ann", "fay", "for fay")
        fay:sees("data: %[" .. ('"ann: for fay"'):rep(attempt, ",") .. "%]")
        assert.equal(1, runs() - before)
      end)
      assert.not_matches("for fay", eve.text)
    end
  )

  cluster.it("carries many live queries over one connection", function()
    local list = { '{"query":"get"}', '{"query":"inbox"}' }
    for i = 2, 49 do
      list[i + 1] = ('{"query":"inbox_of","arguments":{"id":"m%d"}}'):format(i)
    end
    local stream <close> = open("gus", "/v1/live", "[" .. table.concat(list, ",") .. "]")
    stream:sees 'id: 0/\nevent: failed\ndata: {"code":"forbidden"'
    for i = 1, 49 do
      stream:sees("id: " .. i .. "/%S+\ndata: %[%]")
    end
    say("ann", "m37", "x")
    say("ann", "gus", "y")
    local tag = stream:sees 'id: 37/(%S+)\ndata: %["ann: x"%]'
    stream:sees 'id: 1/%S+\ndata: %["ann: y"%]'
    local again <close> = open(
      "gus",
      "/v1/live",
      ('[{"query":"inbox_of","arguments":{"id":"m37"},"after":"%s"},{"query":"me"}]'):format(
        tag
      )
    )
    again:sees "id: 1/"
    say("ann", "m37", "z")
    assert.equal('["ann: x","ann: z"]', again:sees "id: 0/%S+\ndata: (.-)\n")
    for _, body in ipairs {
      "{}",
      "[]",
      "[1]",
      '[{"query":"me","user":{}}]',
      '[{"query":"me","after":"x"}]',
      '[{"query":"me","heartbeat":0}]',
      '[{"query":"me"},{"query":"me","heartbeat":1}]',
      "[",
    } do
      rejected(400, "bad_request", "gus", "POST", "/v1/live", body)
    end
  end)

  cluster.it("sends comments on an idle stream as often as its client asks #extra", function()
    local stream <close> = open("gus", "/v1/live", '[{"query":"me","heartbeat":1}]')
    -- At the default interval, three comments would take 45 seconds.
    cluster.eventually(
      "three comments",
      function() return stream.text:find(("\n:\n.*"):rep(3)) end,
      40000
    )
  end)

  cluster.it("limits the streams of each user", function()
    local function list(count) return "[" .. ('{"query":"me"}'):rep(count, ",") .. "]" end
    rejected(429, "user_streams_max", "hal", "POST", "/v1/live", list(61))
    do
      local many <close> = open("hal", "/v1/live", list(59))
      local one <close> = open("hal", "/events?name=hal")
      many:sees "id: 58/"
      one:sees "greeting"
      for _, path in ipairs {
        "/v1/query/me?live",
        "/v1/query/me?wait=1s",
        "/live/me",
        "/events",
      } do
        limited("user_streams_max", "hal." .. in_ms(60000), "GET", path)
      end
      must("ida", "GET", "/v1/query/me?wait=1s")
      local large = ('{"text":"%s"}'):format(("x"):rep(1000000))
      rejected(429, "large arguments", "ida", "POST", "/v1/query/me?wait=1s", large)
      local stream <close> =
        open("ida", "/v1/live", ('[{"query":"me","arguments":%s}]'):format(large))
      stream:sees "^HTTP/1.1 429"
    end
    cluster.eventually(
      "hal has room again",
      function() return ask("hal", "GET", "/v1/query/me?wait=1s") == 200 end
    )
  end)

  cluster.it(
    "does not let a user lock out others with the connections of rejected streams",
    function()
      local held = { open("hog", "/v1/live", "[" .. ('{"query":"me"}'):rep(60, ",") .. "]") }
      local _ <close> = setmetatable({}, {
        __close = function()
          for _, stream in ipairs(held) do
            stream.socket:close()
          end
          must(admin, "POST", "/v1/admin/config", '{"clients_max":20000}')
        end,
      })
      held[1]:sees "id: 59/"
      must(admin, "POST", "/v1/admin/config", '{"clients_max":20}')
      for i = 2, 30 do
        held[i] = open("hog", "/v1/query/me?live")
        held[i]:sees "overloaded"
      end
      local other <close> = open("ida", "/v1/query/me")
      assert.equal("200", other:sees "^HTTP/1.1 (%d+)")
      assert.not_matches("<end>", held[1].text)
    end
  )

  cluster.it("ends a user's streams, and rejects the user, when the sign-in expires", function()
    local ms, token = 150, nil
    local all = cluster.eventually("all streams begin within the user's time", function()
      ms = ms * 2
      token = "jon." .. in_ms(ms)
      local opened, in_time =
        {
          open(token, "/v1/query/me?live"),
          open(token, "/live/me"),
          open(token, "/events?name=jon"),
          open(token, "/v1/live", '[{"query":"me"},{"query":"notice"}]'),
        }, true
      for _, stream in ipairs(opened) do
        in_time = stream:sees ".*sign in again":find '"jon"' and in_time
      end
      if in_time then return opened end
      for _, stream in ipairs(opened) do
        stream.socket:close()
      end
    end)
    for _, stream in ipairs(all) do
      local _ <close> = stream
      stream:sees '"jon".*\n\nevent: failed\ndata: {"code":"unauthorized"[^\n]*sign in again.*<end>'
    end
    rejected(401, "sign in again", token, "GET", "/v1/query/me")
    logged "ended jon"
  end)

  cluster.it(
    "reauthenticates the user of a stream periodically, so that signing out ends it",
    function()
      must(admin, "POST", "/v1/admin/config", '{"experimental":true,"user_stream_ms":100}')
      local lasting = "lee." .. in_ms(600000)
      local service <close> = open(admin, "/v1/query/me?live")
      local all = {
        open("lee", "/v1/query/me?live"),
        open("lee", "/events?name=lee"),
        open(lasting, "/events?name=lasts"),
        open(lasting, "/live/me"),
        open(lasting, "/v1/live", '[{"query":"me"}]'),
      }
      for _, stream in ipairs(all) do
        local _ <close> = stream
        stream:sees "^HTTP/1.1 200.*\nretry: 100\n\n<end>$"
      end
      local tag = must("lee", "GET", "/v1/query/me?wait=1s"):match '"tag":"(.-)"'
      assert.matches(
        '"changed":false',
        must("lee", "GET", "/v1/query/me?wait=10m&after=" .. tag)
      )
      must(admin, "POST", "/v1/admin/config", '{"experimental":true,"user_stream_ms":60000}')
      assert.not_matches("<end>", service.text)
    end
  )

  cluster.it("ends a stream whose client disconnected during authentication", function()
    local stream <close> = open("slow", "/events?name=gone")
    stream.socket:shutdown()
    logged "ended gone"
  end)

  cluster.it("lets a handler return a live query, or write events", function()
    local own <close> = open("kim", "/live/inbox")
    local closed <close> = open(nil, "/live/get?key=motto")
    own:sees "text/event%-stream.*data: %[%]"
    closed:sees "data: null"
    say("ann", "kim", "hi")
    set("motto", "7")
    own:sees 'data: %["ann: hi"%]'
    closed:sees "data: 7"
    rejected(404, "no_such_command", "kim", "GET", "/live/none")
    assert.equal("", must("kim", "HEAD", "/events"))
    local whole <close> = open("kim", "/events?name=returns")
    whole:sees(
      "\n\nid: 1\nevent: greeting\ndata: two\ndata: lines\n\n"
        .. 'data: {"user":"kim"}\n\n<end>$'
    )
    local broken <close> = open("kim", "/events?name=raises")
    assert.not_matches(
      "private",
      broken:sees '"kim"}\n\nevent: failed\ndata: {"code":"internal".*<end>$'
    )
    do
      local left <close> = open("kim", "/events?name=left")
      left:sees "kim"
    end
    logged "ended left"
  end)

  cluster.it(
    "reports an authenticate that rejects, raises, stalls or returns an invalid user",
    function()
      local function try(status, text, token)
        rejected(status, text, token, "POST", "/v1/command/say", message("x", ""))
      end
      try(401, "this token is forged", "rejected")
      try(503, "the key server is down", "down")
      try(503, "this node is stopping", "stopping")
      try(503, "cannot reach a service", "unreachable")
      try(401, "expired", "ann.1")
      for token, why in pairs {
        raises = "api.lua:%d+: private words",
        text = "it returned a string",
        text_error = "to reject, write error {",
        no_id = "id is not a string",
        not_plain = "greet: a function",
        huge = "a user of %d+ bytes",
        no_time = "`expires` is not a number",
        sends_headers = "copy this table with pairs",
      } do
        try(500, "api.authenticate failed", token)
        logged("api.authenticate failed: [^\n]*" .. why)
      end
      local source <close> = open("down", "/v1/query/me?live") -- EventSource would give up at a 503
      source:sees "^HTTP/1.1 200.*: {[^\n]*the key server is down.*<end>"
      local stream <close> = open("ann", "/events?name=stalled")
      stream:sees "greeting"
      must(admin, "POST", "/v1/admin/config", '{"api_stall_ms":400}')
      try(503, "api.authenticate did not", "waits")
      try(503, "api.authenticate did not finish", "spins")
      must(admin, "POST", "/v1/admin/config", '{"api_stall_ms":5000}')
      stream:sees "<end>"
      assert.equal("[]", must("x", "GET", "/v1/query/inbox"))
    end
  )

  cluster.it("records the user in the log, so that a replay sees the same user", function()
    say("zoe", "replayed", "hello")
    must("zoe", "POST", "/v1/command/caller")
    c:stop(leader)
    local code, text = cluster.moonclave("inspect", "replay", c.nodes[leader].data)
    assert.equal(0, code, text)
    assert.matches('caller [^\n]* as [^\n]*"zoe"[^\n]*\n +=> [^\n]*"zoe"', text)
  end)
end)

describe("the users of a module", function()
  with_cluster(function()
    cluster.write_file(
      folder .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("notes", {
        commands = { add = function(_, _, ctx) ctx.sql.put("rows", { owner = ctx.user.id }) end },
        queries = { me = function(_, _, ctx) return ctx.user.id end },
        sql = { tables = { rows = { columns = { owner = "string" }, key = { "owner" } } },
          queries = { mine = "SELECT owner FROM {rows} WHERE owner = :user", all = "SELECT owner FROM {rows}" } } })
      fsm.declare.nested = { access = "user" }
      function fsm.queries.nested() return fsm.query "notes.me" end
      return fsm]]
    )
    cluster.write_file(
      folder .. "/api.lua",
      [[return { access = { ["notes.add"] = "user", ["notes.mine"] = "user" },
      authenticate = function(request) return { id = request.headers.authorization:sub(8) } end }]]
    )
    return cluster.new { nodes = 1, app = folder }
  end)

  cluster.it(
    "get only their own live results, from its SELECT and from a query that the app calls #extra",
    function()
      local list = '[{"query":"notes.mine"},{"query":"nested"},{"query":"notes.all"},'
        .. '{"query":"$sql","arguments":{"sql":"SELECT * FROM notes_rows"}}]'
      local ann <close> = open("ann", "/v1/live", list)
      local bob <close> = open("bob", "/v1/live", list)
      for name, stream in pairs { ann = ann, bob = bob } do
        must(name, "POST", "/v1/command/notes.add")
        stream:sees('id: 0/%S+\ndata: %[{"owner":"' .. name .. '"}%]')
        stream:sees('id: 1/%S+\ndata: "' .. name .. '"')
        for closed = 2, 3 do
          stream:sees("id: " .. closed .. '/\nevent: failed\ndata: {"code":"forbidden"')
        end
      end
      assert.not_matches('"bob"', ann.text)
      assert.not_matches('"ann"', bob.text)
    end
  )
end)

describe("an app with users, on a node without a secret", function()
  with_cluster(function()
    admin = "mct1.admin.dev"
    return cluster.new { nodes = 1, app = APP }
  end)

  cluster.it("enforces the same access rules", function()
    assert.equal('{"id":"ann"}', must("ann", "POST", "/v1/command/caller"))
    assert.equal('["nobody","anonymous","nobody","nobody"]', must(nil, "GET", "/who"))
    closes_the_rest()
    must(nil, "GET", "/v1/status", nil, { cookie = "session=1" })
  end)

  cluster.it(
    "clears the authentication cache, and ends the streams of users and handlers, at a deploy",
    function()
      local stream <close> = open("ann", "/events?name=deployed")
      local relayed <close> = open(nil, "/live/get?key=notice")
      local direct <close> = open("ann", "/v1/query/me?live")
      stream:sees "greeting"
      relayed:sees "data:"
      direct:sees "data:"
      shell.must(
        "cp -r '%s' '%s/app' && sed -i 's/{ id = id, expires/{ id = id:upper(), "
          .. "expires/' '%s/app/api.lua'",
        APP,
        folder,
        folder
      )
      local code, text =
        cluster.moonclave("deploy", folder .. "/app", "--yes", "--addr=" .. c:address "n1")
      assert.equal(0, code, text)
      assert.equal('{"id":"ANN"}', must("ann", "GET", "/v1/query/me"))
      stream:sees "connect again.*<end>"
      relayed:sees "<end>"
      direct:sees "<end>"
    end
  )
end)
