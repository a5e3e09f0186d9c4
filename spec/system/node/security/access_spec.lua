-- The roles that an app requires of its clients (api.access), the identity
-- that its handlers see, revoked tokens, and limits on the resources that an unauthenticated client
-- can hold.
local cluster = require "support.cluster"
local moonclave = require "moonclave"
local secret = require "moonclave.secret"
local secure = require "native.secure"
local shell = require "support.shell"
local uv = require "luv"

local FSM = [[
local fsm = { commands = {}, queries = {} }
fsm.declare = { wipe = { access = "admin" }, audit = { access = "operate" } }
function fsm.commands.put(state, command)
  state[command.key or "value"] = command.value
  return true
end
function fsm.commands.wipe(state) state.value = nil end
function fsm.queries.get(state) return { value = state.value } end
function fsm.commands.fail(state) error("the value is " .. state.value) end
function fsm.commands.fail_later(_, _, ctx) ctx.after(0, "fail") end
function fsm.queries.audit() return "all of it" end
return fsm
]]

local API = [[
local cluster = require "moonclave.cluster"
return {
  %s
  routes = {
    ["GET /who"] = function(request) return 200, request.caller end,
    ["POST /order/:action"] = function(request)
      return 200, cluster.admin(request.params.action)
    end,
    ["POST /fail/forward"] = function() return 200, cluster.command "fail" end,
    ["POST /fail/raise"] = function() error(select(2, pcall(cluster.command, "fail"))) end,
    ["POST /fail/return"] = function() return 502, select(2, pcall(cluster.command, "fail")) end,
    ["GET /next"] = function()
      log "a handler waits"
      for item in cluster.live "get" do
        if item.value then return 200, item.value end
      end
    end,
    ["POST /who"] = function(request) return 200, request.caller.role .. #request.body end,
  },
}]]

local PUBLIC = 'access = { ["GET /*"] = "public", ["POST /*"] = "public", %s },'
local FOREVER = 4102444800

local function with_app(fields, body, nodes, is_broken)
  cluster.run(function()
    local folder = cluster.folder()
    local file = folder .. "/secret"
    assert(os.execute("mkdir " .. folder .. "/app"))
    cluster.write_file(folder .. "/app/fsm.lua", FSM)
    cluster.write_file(folder .. "/app/api.lua", API:format(fields))
    cluster.write_file(file, secret.make() .. "\n")
    shell.must("chmod 600 '%s'", file)
    local c <close> = cluster.new {
      nodes = nodes or 1,
      app = folder .. "/app",
      flags = { "--secret-file=" .. file },
    }
    local function token(role, name)
      return assert(secret.token(file, role, name or role, FOREVER))
    end
    local function ask(role, method, path, text)
      local headers = { authorization = role and "Bearer " .. token(role) }
      local answer = assert(c:http("n1", method, path, text, { headers = headers }))
      return answer.status, answer.body
    end
    c.headers = { authorization = "Bearer " .. token "read" }
    if is_broken then c:found_without_secret() end
    c:launch()
    for _, name in ipairs(c.names) do -- a node whose api.lua does not load never becomes ready
      cluster.eventually(
        name .. " serves",
        function()
          return c:ready(name)
            or c:log(name):find "routes are not served"
              and ask("admin", "GET", "/v1/query/get") == 200
        end
      )
    end
    body(c, ask, token, file)
    cluster.remove(folder)
  end)
end

describe("an app", function()
  it(
    "can require a higher role for individual commands and queries, over every protocol",
    function()
      with_app("", function(c, ask, token)
        assert.equal(200, (ask("write", "POST", "/v1/command/put", '{"value":1}')))
        for _, path in ipairs { "/v1/command/wipe", "/v1/command/%77ipe" } do
          local status, text = ask("write", "POST", path, "{}")
          assert.equal(403, status)
          assert.matches(
            "this needs the role admin, and the token of write has write",
            text,
            1,
            true
          )
        end
        assert.equal(403, (ask("read", "GET", "/v1/query/audit")))
        assert.equal(200, (ask("operate", "GET", "/v1/query/audit")))
        local client <close> = assert(moonclave.connect {
          addresses = { "127.0.0.1:" .. c.nodes.n1.port },
          token = token "write",
        })
        local _, err = client:command("wipe", {})
        assert.equal("forbidden", err.code)
        _, err = client:rpc("wipe", nil, {})
        assert.equal("forbidden", err.code)
        assert.equal(1, assert(client:query "get").value)
        assert.equal(200, (ask("admin", "POST", "/v1/command/wipe", "{}")))
      end)
    end
  )

  it("cannot raise a client's role through its routes", function()
    with_app("", function(_, ask)
      assert.equal(403, (ask("write", "POST", "/order/snapshot")))
      assert.equal(200, (ask("operate", "POST", "/order/snapshot")))
      assert.equal(403, (ask("operate", "POST", "/order/deploy")))
    end)
  end)

  it("denies access if its api.lua does not load", function()
    with_app("start = function() error 'no module' end,", function(c, ask)
      assert.matches(
        "api.lua does not load",
        select(2, ask("write", "POST", "/v1/command/wipe", "{}")),
        1,
        true
      )
      assert.equal(200, (ask("admin", "POST", "/v1/command/wipe", "{}")))
      assert.equal(503, (ask(nil, "GET", "/readyz")))
      -- Anonymous clients and users get 503, so that they try another node.
      local user =
        c:http("n1", "POST", "/v1/command/wipe", "{}", { headers = { cookie = "session=ann" } })
      assert.same({ 503, 503 }, { user.status, (ask(nil, "GET", "/who")) })
      assert.matches("api.lua does not load", user.body, 1, true)
    end, 1, true)
  end)

  it("denies access if api.access names a command that does not exist", function()
    with_app("access = { Wipe = 'admin' },", function(c, ask)
      assert.equal(503, (ask("write", "POST", "/v1/command/wipe", "{}")))
      assert.matches("api.access names `Wipe`.*did you mean `wipe`", c:log "n1")
    end, 1, true)
  end)

  it("denies access on a node that has not loaded it yet", function()
    with_app("", function(c, ask)
      c:kill("n1", "n2")
      table.insert(c.flags, "--request-timeout-ms=1s") -- Requests wait this long for the start.
      c:launch "n1"
      cluster.eventually("a token gets the status", function() return c:status "n1" end)
      for _, path in ipairs { "/v1/command/wipe", "/v1/query/audit", "/v1/admin/snapshot" } do
        assert.matches(
          "has not caught up since its start",
          select(2, ask("operate", "POST", path, "{}")),
          1,
          true
        )
      end
      assert.equal(503, (ask(nil, "GET", "/who"))) -- the route may be public
      c:start "n2"
      cluster.eventually("n1 is ready", function() return c:ready "n1" end)
      assert.equal(401, (ask(nil, "GET", "/who")))
      assert.equal(403, (ask("operate", "POST", "/v1/command/wipe", "{}")))
    end, 2)
  end)

  it("lets requests wait for a starting node, at most until their own timeout", function()
    with_app(PUBLIC:format "", function(c, ask)
      c:kill("n1", "n2")
      table.insert(c.flags, "--request-timeout-ms=30s")
      c:launch "n1"
      cluster.eventually("a token gets the status", function() return c:status "n1" end)
      cluster.all {
        function() assert.equal(200, (ask("write", "POST", "/v1/command/put", '{"value":1}'))) end,
        function() assert.equal(403, (ask("write", "POST", "/v1/command/wipe", "{}"))) end,
        function() assert.equal(200, (ask("write", "POST", "/who", ("x"):rep(300000)))) end,
        function() assert.equal(200, (ask(nil, "GET", "/who"))) end,
        function() assert.equal(200, (ask("read", "GET", "/v1/query/get?timeout=30"))) end,
        function()
          assert.equal(503, (ask(nil, "GET", "/readyz")))
          assert.equal(503, (ask("read", "GET", "/v1/query/get?timeout=0.2")))
          c:start "n2"
        end,
      }
    end, 2)
  end)

  it("passes the caller's identity to its handlers, and can serve anonymous clients", function()
    with_app(PUBLIC:format '["*"] = "operate"', function(_, ask)
      assert.equal(
        200,
        (ask("admin", "POST", "/v1/admin/config", '{"user_body_bytes_max":100000}'))
      )
      assert.same({ 200, '{"name":"","role":"anonymous"}' }, { ask(nil, "GET", "/who") })
      assert.same({ 200, '{"name":"write","role":"write"}' }, { ask("write", "GET", "/who") })
      assert.same({ 200, "anonymous100000" }, { ask(nil, "POST", "/who", ("x"):rep(100000)) })
      assert.equal(401, (ask(nil, "GET", "/v1/status")))
      assert.equal(403, (ask("write", "POST", "/v1/command/put", '{"value":1}')))
      assert.equal(200, (ask("operate", "POST", "/v1/command/put", '{"value":1}')))
      assert.equal(403, (ask("operate", "POST", "/v1/command/wipe", "{}")))
    end)
  end)
end)

local function connect(port)
  local socket = uv.new_tcp()
  assert.is_nil(cluster.await(function(resume) socket:connect("127.0.0.1", port, resume) end))
  return socket
end

-- Sends `bytes`, and returns the first chunk of the response, or nil if the connection has ended.
local function exchange(socket, bytes)
  socket:write(bytes)
  local _, chunk = cluster.await(function(resume) socket:read_start(resume) end)
  socket:read_stop()
  return chunk
end

describe("a client with a low role", function()
  it(
    "gets no error text or traceback of a failed command from a route, but the log does",
    function()
      with_app(PUBLIC:format "", function(c, ask)
        ask("write", "POST", "/v1/command/put", '{"value":"private"}')
        for path, wanted in pairs {
          ["/fail/forward"] = 500,
          ["/fail/raise"] = 500,
          ["/fail/return"] = 502,
        } do
          for _, role in ipairs { false, "write" } do
            local status, text = ask(role or nil, "POST", path)
            assert.same({ wanted, "command_failed" }, { status, text:match '"code":"(.-)"' })
            assert.is_nil(
              text:find "private" or text:find "fsm%.lua" or text:find "traceback",
              text
            )
            local line = ("id %s: [^\n]*the value is private"):format(text:match '"id":"(%x+)"')
            cluster.eventually(
              "the log has the error's id",
              function() return c:log "n1":find(line) end
            )
          end
          assert.matches(
            "the value is private.*traceback",
            select(2, ask("operate", "POST", path))
          )
        end
        assert.equal(
          6,
          select(2, c:log "n1":gsub("failed: fsm.lua:%d+: the value is private | ", ""))
        )
      end)
    end
  )

  it("sees neither state nor other clients in the events", function()
    with_app("", function(c, ask, token)
      local function events(role)
        return shell.must(
          "MOONCLAVE_TOKEN=%s '%s' events --once --addr %s",
          token(role),
          cluster.program,
          c:address "n1"
        )
      end
      ask("write", "POST", "/v1/command/put", '{"value":"private"}')
      ask("write", "POST", "/v1/command/fail_later", "{}")
      ask("write", "POST", "/v1/command/wipe", "{}")
      ask("admin", "POST", "/v1/admin/snapshot")
      cluster.eventually(
        "the timer fails",
        function() return events "operate":find "message=[^\n]*private" end
      )
      assert.matches(
        "denied address=127.* identity=write.*audit address=127.* identity=admin",
        events "operate"
      )
      local socket, stream = connect(c.nodes.n1.http_port), ""
      local request = "GET /v1/events?after=0 HTTP/1.1\r\nauthorization: Bearer "
        .. token "read"
        .. "\r\n\r\n"
      socket:write(request)
      socket:read_start(function(_, chunk) stream = stream .. (chunk or "") end)
      cluster.eventually(
        "the stream has them",
        function() return stream:find "audit" and stream:find "timer_f" end
      )
      socket:close()
      for _, text in ipairs { events "write", stream } do
        assert.matches("needs the role operate", text)
        assert.is_nil(text:find "private" or text:find "admin" or text:find "wipe", text)
      end
    end)
  end)

  it("causes one audit event for a series of reads, but one for each action", function()
    with_app("", function(c, _, token)
      local connection = c:client "n1"
      local function post(name, path)
        local headers = { authorization = "Bearer " .. token("operate", name) }
        assert(connection:request("POST", path, "{}", { headers = headers }))
      end
      for _, name in ipairs { "ann", "ann", "ann", "bob" } do
        post(name, "/v1/state")
      end
      post("ann", "/v1/admin/snapshot")
      post("ann", "/v1/admin/snapshot")
      connection:close()
      local function count(pattern) return select(2, c:log("n1"):gsub(pattern, "")) end
      cluster.eventually(
        "the actions are logged",
        function() return count "ann at %S+ asks for [^\n]*snapshot" == 2 end
      )
      assert.equal(1, count "ann at %S+ asks for [^\n]*state")
      assert.equal(1, count "bob at %S+ asks for [^\n]*state")
    end)
  end)

  it("sees that a task has failed, but only the log says why", function()
    with_app(
      "tasks = { mail = function() error 'the password is private' end },",
      function(c, ask)
        cluster.eventually(
          "the task fails",
          function() return c:status "n1":find '"failed_ms"' end
        )
        for _, path in ipairs { "/v1/status", "/v1/health", "/v1/overview" } do
          local _, text = ask("read", "GET", path)
          assert.not_matches("private", text)
          assert.matches("see the node's log", text)
        end
        assert.matches("the password is private", c:log "n1")
      end
    )
  end)
end)

describe("a token in a URL path", function()
  it("is redacted in the events and in the log", function()
    with_app("", function(c, ask, token, file)
      local key = token "admin":match "%x+$"
      assert.equal(401, (ask(nil, "GET", "/" .. token "admin")))
      ask("admin", "POST", "/v1/admin/" .. token "admin", "{}")
      local events = shell.must(
        "'%s' events --once --secret-file '%s' --addr %s",
        cluster.program,
        file,
        c:address "n1"
      )
      for _, text in ipairs { events, c:log "n1" } do
        assert.not_matches(key, text)
        assert.matches("/mct1.***", text, 1, true)
      end
    end)
  end)
end)

describe("an unauthenticated client", function()
  it("that does not read its responses is no longer read from #extra", function()
    with_app("", function(c)
      for port, request in pairs {
        http_port = "GET /healthz HTTP/1.1\r\n\r\n",
        port = "\x94\0\1\xa1x\x90",
      } do
        local function now(name) return c:status "n1":match('"' .. name .. '":(%d+)') end
        local socket, before = connect(c.nodes.n1[port]), now "resident_bytes"
        socket:write(request:rep(80000000 // #request))
        cluster.eventually("n1 stops reading", function()
          local read = now "net_read_bytes"
          cluster.sleep(300)
          return now "net_read_bytes" - read < 1000
        end)
        assert.is_true(socket:get_write_queue_size() > 0, port)
        assert.is_true(
          os.getenv "SANITIZE" == "1" or now "resident_bytes" - before < 20000000,
          port
        )
        socket:close()
      end
    end)
  end)

  it("cannot use up the file descriptors that the store needs", function()
    with_app("", function(c, ask)
      local node, sockets = c.nodes.n1, {}
      assert.equal(200, (ask("admin", "POST", "/v1/admin/config", '{"clients_max":200}')))
      for i = 1, 600 do -- unidentified, idle, and being closed
        sockets[i] = connect(i <= 200 and node.port or node.http_port)
        if i > 300 then exchange(sockets[i], "GET /healthz HTTP/1.0\r\n\r\n") end
      end
      assert.is_true(#shell.lines(shell.must("ls /proc/%d/fd", node.process.pid)) < 200 + 128)
      assert.equal(200, (ask("admin", "POST", "/v1/admin/snapshot")))
      assert.matches("admin at [%d.:]+ asks for /v1/admin/snapshot", c:log "n1")
      for _, socket in ipairs(sockets) do
        socket:close()
      end
    end)
  end)

  it(
    "learns no command names, cannot forge events, and is told that it is unauthorized",
    function()
      with_app("", function(c, _, _, file)
        local socket = connect(c.nodes.n1.port)
        assert.equal(
          exchange(socket, "\x94\0\1\xa3\27\nx\x90"),
          exchange(socket, "\x94\0\1\xa3put\x90")
        )
        assert.matches(
          "unauthorized",
          exchange(socket, "\x94\0\1\xa3put\x91\xda" .. (">s2"):pack(("x"):rep(5000)))
        )
        socket:close()
        assert.matches(
          "??x",
          shell.must(
            "'%s' events --once --secret-file '%s' --addr 127.0.0.1:%d",
            cluster.program,
            file,
            c.nodes.n1.port
          ),
          1,
          true
        )
      end)
    end
  )

  it("gains nothing from a handshake that began before the secret changed", function()
    with_app("", function(c, _, _, file)
      for identity, case in pairs {
        operator = { "\x94\0\1\xa6status\x90", "this needs a token" },
        node = { "MCN1" .. ("\0"):rep(16), "the cluster has a secret" },
      } do
        local function changes() return select(2, c:log "n1":gsub("secret has changed", "")) end
        local tls, socket, before =
          secure.read(file):connect(identity), connect(c.nodes.n1.port), changes()
        assert(tls:open(exchange(socket, tls:seal())))
        cluster.write_file(file, secret.make())
        cluster.eventually("n1 has another secret", function() return changes() > before end)
        assert.matches(case[2], (tls:open(exchange(socket, tls:seal(case[1])))))
        socket:close()
      end
    end)
  end)
end)

describe("OpenSSL's s_client", function()
  it(
    "needs a valid token, and can use long padded records, key updates and close_notify",
    function()
      with_app("", function(c, _, token)
        local identity, key = token "write":match "^mct1%.(.*)%.(%x+)$"
        local line = string.format(
          "openssl s_client -connect 127.0.0.1:%d -maxfraglen 4096 -psk_identity %s",
          c.nodes.n1.port,
          identity
        )
        assert.matches(
          "alert",
          select(2, shell.run("%s -psk %s </dev/null", line, ("0"):rep(64)))
        )
        local log, value = c.folder .. "/client.log", ("x"):rep(40000)
        local client <close> = assert(
          io.popen(
            ("%s -psk %s -record_padding 512 -msg -msgfile '%s.tls' >'%s' 2>&1"):format(
              line,
              key,
              log,
              log
            ),
            "w"
          )
        )
        for _, step in ipairs {
          { "\x94\0\1\xa3put\x91\x81\xa5value\xda" .. (">s2"):pack(value), "\x94\1\1\xc0\xc3" },
          { "K\n", "KEYUPDATE" },
          { "\x94\0\2\xa3get\x90", value },
          { "not msgpack-RPC", "closed" },
        } do
          client:write(step[1]):flush()
          cluster.eventually(
            step[2]:sub(1, 9),
            function() return cluster.read_file(log):find(step[2], 1, true) end
          )
        end
        client:close()
        assert.matches(
          "<<< [^\n]*KeyUpdate.*<<< [^\n]*close_notify",
          cluster.read_file(log .. ".tls")
        )
      end)
    end
  )
end)

describe("a revoked token name", function()
  it("gets no further events, and no response from a handler that was waiting", function()
    with_app("", function(c, ask, token)
      local heard = {}
      for _, path in ipairs { "/v1/events", "/next" } do
        local socket = connect(c.nodes.n1.http_port)
        heard[path] = ""
        socket:write(
          ("GET %s HTTP/1.1\r\nauthorization: Bearer %s\r\n\r\n"):format(
            path,
            token("operate", "ann")
          )
        )
        socket:read_start(function(_, chunk)
          heard[path] = heard[path] .. (chunk or "<end>")
          if not chunk then socket:close() end
        end)
      end
      cluster.eventually(
        "both wait",
        function() return heard["/v1/events"] ~= "" and c:log "n1":find "r waits" end
      )
      assert.equal(200, (ask("admin", "POST", "/v1/admin/revoke", '{"name":"ann"}')))
      ask("admin", "POST", "/v1/admin/snapshot")
      ask("write", "POST", "/v1/command/put", '{"value":"private"}')
      cluster.eventually(
        "both end",
        function() return heard["/v1/events"]:find "<end>" and heard["/next"] ~= "" end
      )
      assert.not_matches("snapshot", heard["/v1/events"])
      assert.equal("<end>", heard["/next"])
    end)
  end)

  it("does not get the rest of a backup #extra", function()
    with_app("", function(c, ask, token)
      local size, socket = 0, connect(c.nodes.n1.http_port)
      socket:recv_buffer_size(65536) -- By itself Linux may let it grow to 32 MiB.
      for i = 1, 30 do -- more than the sockets' buffers hold
        local body = ('{"key":"k%d","value":"%s"}'):format(i, ("x"):rep(900000))
        assert.equal(200, (ask("write", "POST", "/v1/command/put", body)))
      end
      local head = exchange(
        socket,
        ("GET /v1/backup HTTP/1.1\r\nconnection: close\r\nauthorization: Bearer %s\r\n\r\n"):format(
          token("operate", "ann")
        )
      )
      assert.equal(200, (ask("admin", "POST", "/v1/admin/revoke", '{"name":"ann"}')))
      cluster.await(function(resume)
        socket:read_start(function(_, chunk)
          if chunk then
            size = size + #chunk
          else
            resume()
          end
        end)
      end)
      socket:close()
      assert.is_true(size + #head < tonumber(head:match "content%-length: (%d+)"))
    end)
  end)

  it("is reported as rejected by all nodes only after each has confirmed it #extra", function()
    with_app("", function(c, _, token, file)
      local leader = c:leader()
      local stopped = c:others(leader)[1]
      local function revoke()
        return cluster.moonclave(
          "token",
          "--revoke=ann",
          "--secret-file=" .. file,
          "--addr=" .. c:address(leader)
        )
      end
      c:signal(stopped, "sigstop")
      local code, text = revoke()
      c:signal(stopped, "sigcont")
      assert.equal(1, code, text)
      assert.matches(
        "tokens of ann are revoked, but " .. stopped .. " did not confirm it",
        text
      )
      assert.same({ 0, "all nodes reject tokens of ann\n" }, { revoke() })
      assert.equal(
        "all nodes reject tokens of admin\n",
        shell.must(
          "MOONCLAVE_TOKEN=%s '%s' token --revoke admin --addr %s",
          token "admin",
          cluster.program,
          c:address(leader)
        )
      )
    end, 3)
  end)

  it(
    "is rejected on new connections too, so that a client can confirm its own revocation",
    function()
      with_app("", function(c, ask, token)
        local client <close> = assert(
          moonclave.connect { addresses = { c:address "n1" }, token = token("read", "ann") }
        )
        assert.equal(200, (ask("admin", "POST", "/v1/admin/revoke", '{"name":"ann"}')))
        for _, address in ipairs { c:address "n1", "localhost:" .. c.nodes.n1.port } do
          -- The client has no connection to the second address yet.
          assert.equal("unauthorized", client:ask_each({ address }, "status", 30)[1].err.code)
        end
      end)
    end
  )

  it(
    "gets nothing from a follower that was down during the revocation and is far behind #extra",
    function()
      with_app("", function(c, ask, token)
        local admin = { headers = { authorization = "Bearer " .. token "admin" } }
        local function order(path, body)
          cluster.eventually(
            path,
            function() return c:http("n2", "POST", path, body, admin).status == 200 end
          )
        end
        order("/v1/admin/transfer", '{"id":"n2"}')
        assert.equal(200, (ask("write", "POST", "/v1/command/put", "{}")))
        c:stop "n1"
        for _ = 1, 30 do
          order("/v1/command/put", ('{"value":"%s"}'):format(("x"):rep(900000)))
        end
        order("/v1/admin/revoke", '{"name":"write"}')
        c:launch "n1"
        cluster.eventually("n1 rejects the token", function()
          local reached, status = pcall(ask, "write", "GET", "/who")
          assert.not_equal(200, status)
          return reached and status == 401
        end)
      end, 3)
    end
  )

  it(
    "is rejected on all connections, after a restart, and after a restore from a backup",
    function()
      with_app("", function(c, ask, token, file)
        local address = "127.0.0.1:" .. c.nodes.n1.port
        local client <close> =
          assert(moonclave.connect { addresses = { address }, token = token "write" })
        assert(client:command("put", { value = 1 }))
        local code, text = cluster.execute(
          cluster.program,
          { "token", "--revoke=write", "--secret-file=" .. file, "--addr=" .. address }
        )
        assert.same({ 0, "all nodes reject tokens of write\n" }, { code, text })
        assert.same(
          { 401, '{"error":{"code":"unauthorized","message":"this token was revoked"}}' },
          { ask("write", "GET", "/who") }
        )
        assert.equal(
          "unauthorized",
          select(2, client:query "get").code,
          "an open connection is rejected, too"
        )
        c:stop "n1"
        c:start()
        assert.equal(401, (ask("write", "GET", "/who")))
        assert.equal(200, (ask("read", "GET", "/who")))
        local order = ("'%s' %%s '%s/backup' --secret-file '%s' --addr %s"):format(
          cluster.program,
          c.folder,
          file,
          address
        )
        shell.must(order, "backup")
        c:stop "n1"
        cluster.remove(c.nodes.n1.data)
        c:start()
        assert.equal(200, (ask("write", "GET", "/who")))
        shell.must(order, "restore --yes")
        assert.equal(401, (ask("write", "GET", "/who")))
      end)
    end
  )
end)
