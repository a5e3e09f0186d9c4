-- The plain client in each of its hosts, on real nodes and on fake servers.
--
-- `scripts/deps --all` brings the hosts: some are in build/unpacked, and Lua 5.5 is in build/lua55
-- if the system has micromamba. The specs of a host that is missing are skipped. Debian 12 has no
-- LuaSocket for 5.5; to run these specs there too, let LUA_PATH_5_5 and LUA_CPATH_5_5 lead to
-- LuaSocket and LuaSec. Debian's copas is too old; to include a current one, set COPAS_PATH to a
-- Lua path for it and its dependencies.
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local HOSTS, MISSING = {}, {}
local WANTED =
  { "luajit", "lua5.1", "lua5.4", "nginx", "neovim", "tarantool", "cqueues", "haproxy" }
WANTED[#WANTED + 1] = os.getenv "LUA_CPATH_5_5" and "lua5.5"
WANTED[#WANTED + 1] = os.getenv "COPAS_PATH" and "copas"
local WITH_INTEGERS =
  { ["lua5.4"] = true, ["lua5.5"] = true, cqueues = true, copas = true, haproxy = true }
for _, host in ipairs(WANTED) do
  table.insert(hosts.has(host) and HOSTS or MISSING, host)
end

-- Calls `body` for all hosts at the same time.
local function in_each_host(body)
  local bodies = {}
  for i, host in ipairs(HOSTS) do
    bodies[i] = function() body(host) end
  end
  cluster.all(bodies)
end

-- The beginning of a script: `client` asks these addresses.
local function connected(addresses, options)
  return (
    'local moonclave = require "moonclave_client" local client = moonclave.connect { addresses '
    .. '= { "%s" }, %s } '
  ):format(table.concat(addresses, '", "'), options or "timeout = 60")
end

local function url(port, scheme) return (scheme or "http") .. "://127.0.0.1:" .. port end

-- A server whose `answer(request, socket)` is called for each request. `requests` lists them.
-- It passes no readiness check, so a client tries such servers in order, however slow they are.
local function server(answer)
  local listener, sockets = uv.new_tcp(), {}
  local self = setmetatable({ requests = {}, connections = sockets }, {
    __close = function()
      listener:close()
      for _, socket in ipairs(sockets) do
        if not socket:is_closing() then socket:close() end
      end
    end,
  })
  assert(listener:bind("127.0.0.1", 0))
  listener:listen(128, function()
    local socket, request = uv.new_tcp(), ""
    sockets[#sockets + 1] = socket
    listener:accept(socket)
    socket:read_start(function(_, bytes)
      request = request .. (bytes or "")
      if request:find "^GET /readyz" then return socket:close() end
      local length, body = request:match "[Cc]ontent%-[Ll]ength: (%d+).-\r\n\r\n(.*)"
      if not body or #body < tonumber(length) then return end
      self.requests[#self.requests + 1], request = request, ""
      answer(self.requests[#self.requests], socket)
    end)
  end)
  self.url = url(listener:getsockname().port)
  return self
end

local function response(status, body)
  return ("HTTP/1.1 %d \r\nContent-Length: %d\r\n\r\n%s"):format(status, #body, body)
end

describe("the plain client #extra", function()
  local c, folder, addresses

  for _, host in ipairs(MISSING) do
    it("works in " .. host, function() pending(host .. " is not here") end)
  end

  setup(function()
    folder = cluster.folder()
    shell.must("cp examples/quota/fsm.lua %s/quota.lua", folder)
    cluster.write_file(
      folder .. "/fsm.lua",
      [[
      local fsm = require "quota"
      fsm.use("locks", require "moonclave.locks")
      function fsm.commands.nothing() end
      function fsm.commands.add(state, name)
        state[name] = (state[name] or 0) + 1
        return state[name]
      end
      function fsm.queries.get(state, name) return state[name] end
      function fsm.queries.echo(_, value) return value end
      function fsm.queries.show(_, value) return ("%q"):format(value) end
      function fsm.queries.integer(_, digits) return math.tointeger(digits) end
      function fsm.queries.reject(_, fields) return nil, fields end
      function fsm.queries.fail() error "broken" end
      return fsm]]
    )
    cluster.run(function() c = cluster.started { app = folder } end)
    addresses =
      { url(c.nodes.n1.http_port), url(c.nodes.n2.http_port), url(c.nodes.n3.http_port) }
  end)
  teardown(function()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)

  cluster.it("transfers values exactly, or raises an error", function()
    in_each_host(function(host)
      local said = hosts.run(host, connected(addresses) .. [[
        local function tried(...) return (tostring(select(2, pcall(client.query, client, ...))):gsub("LL$", "")) end
        local bytes = ""
        for byte = 0, 255 do bytes = bytes .. string.char(byte) end
        for _, value in ipairs { 0.1 + 0.2, 1 / 3, 1e300, 5e-324, 1234567890123456, -5000000000, 9007199254740991,
          1 / 0, false, "é\0\"\n", bytes:rep(1000), ("x"):rep(900000) } do
          assert(client:query("echo", { n = value }).n == value, tostring(value):sub(1, 50))
        end
        say(client:query("show", -5000000000), client:query("show", 0.1), 1 / client:query("echo", -1 / math.huge))
        say(client:query("echo", { 1, moonclave.null })[2] == moonclave.null, client:query("get", "nobody"))
        assert(rawequal(client:command "nothing", moonclave.null))
        say(tried("integer", "9007199254740993"))
        say(tried("integer", "-9223372036854775808"))
        say(tried("show", 9007199254740993))
        local large = "-9007199254740993"
        if jit then assert(client:query("show", client:query("integer", large)) == large) end
      ]])
      local lines = shell.lines(said)
      assert.same(
        { "-5000000000 0x1.999999999999ap-4 -inf", "true nil" },
        { lines[1], lines[2] }
      )
      if host == "lua5.1" then
        assert.matches(
          "was answered, but the answer has the integer 9007199254740993, which Lua 5.1 cannot",
          lines[3]
        )
        assert.matches("the integer -9223372036854775808,", lines[4], 1, true)
      else
        assert.same({ "9007199254740993", "-9223372036854775808" }, { lines[3], lines[4] })
      end
      assert.matches(
        WITH_INTEGERS[host] and "^9007199254740993$" or "arguments is 2^53 or more",
        lines[5]
      )
    end)
  end)

  cluster.it("sends lists, and keeps every result when some calls fail", function()
    in_each_host(function(host)
      local script = ("local name = 'list %s' "):format(host)
        .. [[
        local calls, sum = {}, 0
        for i = 1, 300 do calls[i] = { "command", "add", name } end
        for _, count in ipairs(assert(client:gather(calls))) do sum = sum + count end
        say(sum, client:command("add", name), #assert(client:gather {}))
        local results, err = client:gather {
          { "query", "echo", false }, { "command", "nothing" }, { "query", "fail" },
          { "query", "echo", print }, { "command", "add", name, key = "misplaced" },
          { "query", "integer", "9007199254740993" },
        }
        say(results, err.code, err.results[1], err.results[2] == moonclave.null,
          err.results[3], err.errors[3].code)
        say(err.errors[4].message, err.errors[5].code, err.errors[6] and err.errors[6].code)]]
      local said = hosts.run(host, connected(addresses) .. script)
      assert.equal(
        "45150 301 0\nnil calls_failed false true nil command_failed\n"
          .. "arguments is a function, which cannot be sent bad_request "
          .. (host == "lua5.1" and "bad_response\n" or "nil\n"),
        said
      )
    end)
  end)

  -- The oversized call is a query, because a command would end with `timeout` if a busy node made
  -- the client repeat it: another node's rejection does not tell the first attempt's outcome.
  cluster.it("returns rejections as errors, and raises misuse at the caller's line", function()
    in_each_host(
      function(host)
        assert.equal(
          [[
nil held 409 7 held: taken
nil later 429 nil later: the state machine rejected the command
no_such_command command_failed too_large
true held
false command_failed
script.lua:15: there is no option timout: the options are timeout, key
script.lua:16: arguments.f is a function, which cannot be sent
script.lua:17: the option key must be 1 to 255 characters of ASCII, without spaces or quotes
script.lua:18: address 1 must be the URL of a node's HTTP port, like http://127.0.0.1:9091
]],
          hosts.run(host, connected { addresses[1] } .. [[
        for _, fields in ipairs { { code = "held", message = "taken", by = 7 }, { code = "later", status = 429 } } do
          local result, err = client:query("reject", fields)
          say(result, err.code, err.status, err.by, "" .. err)
        end
        local function code(_, err) return err.code end
        say(code(client:command "no such/name?"), code(client:query "fail"),
          code(client:query("get", ("x"):rep(2200000))))
        for result, err in client:live("reject", { code = "held" }, { timeout = 0.01 }) do
          say(result == moonclave.null, err.code)
        end
        local fine, err = pcall(client:live "fail")
        say(fine, err.code)
        for _, misuse in ipairs {
          -- Each of these has its own line.
          function() client:command("add", "a", { timout = 1 }) end,
          function() client:query("get", { f = print }) end,
          function() client:command("add", "a", { key = "a\r\nb: c" }) end,
          function() moonclave.connect { addresses = { "127.0.0.1:9091" } } end,
        } do say((select(2, pcall(misuse)))) end
      ]])
        )
      end
    )
  end)

  cluster.it(
    "applies a command once despite lost responses, with a new idempotency key per run",
    function()
      local keys = {}
      in_each_host(function(host)
        -- These pass a request on, and send `instead`, if given, in place of the answer.
        local function lossy(instead)
          return server(function(request, socket)
            cluster.spawn(function()
              local path, key, body =
                request:match "^POST (%S+).*idempotency%-key: (%x+).-\r\n\r\n(.*)"
              local answer =
                c:http("n1", "POST", path, body, { headers = { ["idempotency-key"] = key } })
              keys[key] = (keys[key] or 0) + 1
              socket:try_write(instead or response(answer.status, answer.body))
              socket:close()
            end)
          end)
        end
        local cut <close> = lossy(response(200, "77"):sub(1, -2))
        local late <close> = lossy(response(504, '{"error":{"code":"timeout"}}'))
        local proxy <close> = lossy(response(502, "<html>"))
        local sound <close> = lossy()
        local all =
          { url(cluster.free_port(c.claims)), cut.url, late.url, proxy.url, sound.url }
        for count = 1, 2 do
          local script = ('say(client:command("add", "lost %s"))'):format(host)
          assert.equal(count .. "\n", hosts.run(host, connected(all) .. script))
        end
      end)
      local count = 0
      for key, attempts in pairs(keys) do
        assert.same({ 32, 4 }, { #key, attempts })
        count = count + 1
      end
      assert.equal(2 * #HOSTS, count)
    end
  )

  cluster.it(
    "reports unknown outcomes, and never mistakes a late response for the next one",
    function()
      in_each_host(function(host)
        local answers = {
          busy = response(503, '{"error":{"code":"unavailable"}}'),
          fast = "HTTP/1.1 100 \r\n\r\nHTTP/1.1 200 \r\nTransfer-Encoding: chunked\r\n\r\n"
            .. '3;a\r\n"fa\r\n3\r\nst"\r\n0\r\n\r\n',
          doubt = response(504, '{"error":{"code":"timeout"}}'),
        }
        -- HAProxy's client supports no interim responses. A node sends one only on request.
        if host == "haproxy" then answers.fast = answers.fast:match "HTTP/1.1 200.*" end
        local owed = {} -- the late answer comes before the next one on its connection
        local node <close> = server(function(request, socket)
          local name = request:match "/command/(%a+)"
          socket:try_write((owed[socket] or "") .. (answers[name] or ""))
          owed[socket] = name == "slow" and response(200, '"slow"') or nil
          if name == "doubt" then
            answers.doubt = response(401, '{"error":{"code":"unauthorized"}}')
          end
        end)
        assert.equal(
          "timeout k1\nfast\ntimeout unauthorized\n"
            .. (host == "haproxy" and "timeout\n" or "unavailable\n"),
          hosts.run(host, connected { node.url } .. [[
        -- On a busy machine, a short time may end while the client connects, or before a prompt
        -- answer arrives.
        local function failure(name, seconds, code)
          local key = name == "slow" and "k1" or nil
          local _, err = client:command(name, nil, { timeout = seconds, key = key })
          local was_cut_short = err.code ~= code and err.message:lower():find ": timeout"
          return was_cut_short and seconds < 4 and failure(name, seconds * 2, code) or err
        end
        local err = failure("slow", 0.3, "timeout")
        say(err.code, err.key)
        say(client:command "fast")
        for _ = 1, 8 do assert(client:command "fast") end
        say(select(2, client:command "doubt").code, select(2, client:command "doubt").code)
        assert(select(2, client:command "doubt").outcome_unknown == client.host.repeats)
        say(failure("busy", 1, client.host.repeats and "timeout" or "unavailable").code)
      ]])
        )
        assert.is_true(#node.requests > #node.connections + 8, "connections are used again")
      end)
    end
  )

  cluster.it("keeps a connection for each of 70 threads, in the hosts with its pool", function()
    local function is_shown(host)
      local waiting = {}
      local node <close> = server(function(_, socket)
        table.insert(waiting, socket)
        for _ = 1, #waiting == 70 and 70 or 0 do
          table.remove(waiting):try_write(response(200, "1"))
        end
      end)
      hosts.run(host, connected({ node.url }, "timeout = 600") .. [[
        for _ = 1, 2 do
          local left = 70
          for _ = 1, left do spawn(function() assert(client:query "get") left = left - 1 end) end
          while left > 0 do client.host.sleep(0.01) end
        end]])
      return #node.connections == 70
    end
    in_each_host(function(host)
      if host ~= "cqueues" and host ~= "neovim" and host ~= "nginx" then return end
      -- On a stalled machine, a request is repeated on a new connection.
      assert.is_true(is_shown(host) or is_shown(host) or is_shown(host), host)
    end)
  end)

  cluster.it(
    "lets other work continue while it waits, in the hosts that have threads",
    function()
      in_each_host(function(host)
        if host:find "^lua" then return end
        assert.equal(
          "waiting\n1\n",
          hosts.run(
            host,
            connected(addresses)
              .. ("local name = 'beside %s' "):format(host)
              .. [[
        local results = client:live("get", name)
        assert(results() == moonclave.null)
        spawn(function()
          client:query("get", name)
          say "waiting"
          client:command("add", name)
        end)
        say((results()))
        assert(not (rawget(_G, "vim") and vim.in_fast_event()))
      ]]
          )
        )
      end)
    end
  )

  cluster.it(
    "renews a lock and does other work while a second thread waits 3 s for it",
    function()
      in_each_host(function(host)
        if host:find "^lua" then return end
        local script = connected(addresses)
          .. ("local name = %q "):format(host)
          .. [[
        local first, second = assert(client:lock(name, { ttl = 12 })), nil
        local age = first.age -- A renewal replaces this stopwatch.
        spawn(function() second = assert(client:lock(name)) end)
        for _ = 1, 30 do client.host.sleep(0.1) end
        while first.age == age do client.host.sleep(0.1) end
        say(first:held(), second)
        first:release()
        while not second do client.host.sleep(0.01) end
        say(second.token > first.token)]]
        assert.equal("true nil\ntrue\n", hosts.run(host, script))
      end)
    end
  )

  cluster.it("does not wait for a lock whose renewals the wait would block", function()
    local script = connected(addresses)
      .. [[
      local first = assert(client:lock("own", { ttl = 600 }))
      say(coroutine.wrap(client.lock)(client, "own", { wait = 20 }))
      assert(first:release() and client:lock "own")]]
    assert.matches("^nil held: this program holds the lock own,", hosts.run("lua5.4", script))
  end)

  cluster.it("logs why a call has failed in nginx, which cannot show a raised table", function()
    if not hosts.has "nginx" then return end
    local log = hosts.run("nginx", connected(addresses) .. [[
      ngx.thread.wait(spawn(function() assert(client:command "misspelt") end))
      ngx.thread.wait(spawn(client:live "fail"))
      client:query("reject", { code = "routine" })
      say(io.open "errors":read "*a")]])
    assert.matches("moonclave: no_such_command.*moonclave: command_failed", log)
    assert.not_matches("moonclave: routine", log)
  end)

  cluster.it("does not wake the previous user of a connection, in copas", function()
    if not os.getenv "COPAS_PATH" then return end
    local slow <close> = server(function(_, socket)
      local timer = uv.new_timer()
      timer:start(550, 0, function()
        timer:close()
        socket:write(response(200, "1"))
      end)
    end)
    local script = connected { slow.url }
      .. [[
      local copas, sleeper = require "copas", coroutine.running()
      assert(client:command "first")
      spawn(function()
        say(client:command "second")
        copas.wakeup(sleeper)
      end)
      copas.pauseforever()
      say "woken"]]
    assert.equal("1\nwoken\n", hosts.run("copas", script))
  end)

  cluster.it("can be used before, inside and after a loop of cqueues", function()
    if not hosts.has "cqueues" then return end
    assert.equal(
      "1\nbeside\n2\n3\n4\n",
      hosts.run("lua5.4", connected(addresses) .. [[
      say(client:query("echo", 1))
      local loop = require "cqueues".new()
      assert(loop:wrap(function()
        loop:wrap(say, "beside")
        for _ in client:live("get", "nobody", { timeout = 0.2 }) do end
        say(client:query("echo", 2))
        say(coroutine.wrap(client.query)(client, "echo", 3))
      end):loop())
      say(client:query("echo", 4))
    ]])
    )
  end)

  cluster.it(
    "serves HAProxy's requests while one waits, and rejects calls at its start",
    function()
      if not hosts.has "haproxy" then return end
      local port = cluster.free_port(c.claims)
      local process = hosts.haproxy(
        folder,
        connected(addresses)
          .. [[
      io.stderr:write(select(2, pcall(client.query, client, "get")), "\n")
      core.register_action("meet", { "http-req" }, function(txn)
        assert(client:command("add", "guests"))
        for count in client:live("get", "guests") do
          if count == 2 then return txn:set_var("txn.met", true) end
        end
      end)]],
        ([[
      bind 127.0.0.1:%d
      http-request lua.meet
      http-request return status 200 if { var(txn.met) -m bool }]]):format(port)
      )
      local _ <close> = setmetatable(
        {},
        { __close = function() cluster.signal(process, "sigkill") end }
      )
      local function visit()
        local connection = cluster.client(port)
        local answer = cluster.eventually(
          "HAProxy listens",
          function() return connection:request("GET", "/") end
        )
        connection:close()
        assert.equal(200, answer.status)
      end
      cluster.all { visit, visit }
      assert.matches("cannot wait while it starts", cluster.read_file(process.log))
    end
  )

  cluster.it("gives an attempt its full time after a long computation, in Tarantool", function()
    if not hosts.has "tarantool" then return end
    local silent <close> = server(function() end)
    assert.equal(
      "true\n",
      hosts.run("tarantool", connected { silent.url } .. [[
      local node, now = client.nodes[1], client.host.now
      node.address = node.name
      os.execute "sleep 0.5"
      local began = now()
      client.host.request(node, { method = "POST", path = "/", headers = "", body = "" }, began + 0.5)
      say(now() - began > 0.4)
    ]])
    )
  end)

  cluster.it("works in Neovim outside of coroutines, too", function()
    if not hosts.has "neovim" then return end
    assert.equal(
      "7\n",
      hosts.run("neovim", connected(addresses) .. [[
      vim.schedule(function()
        say(client:query("echo", 7))
        os.exit(0)
      end)
      coroutine.yield()
    ]])
    )
  end)

  cluster.it(
    "sends its token over TLS, and only to a node with a certificate that it trusts",
    function()
      for name, subject in pairs { own = "127.0.0.1", other = "127.0.0.9" } do
        shell.must(
          "cd %s && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 "
            .. "-nodes -subj /CN=%s "
            .. "-addext subjectAltName=IP:%s -keyout %s.key -out %s.pem",
          folder,
          subject,
          subject,
          name,
          name
        )
      end
      cluster.write_file(folder .. "/secret", secret.make())
      shell.must("cd %s && chmod 600 secret && cat own.pem other.pem >both.pem", folder)
      local token = assert(secret.token(folder .. "/secret", "write", "shop", 4102444800))
      local function launched(name)
        local one = cluster.new {
          nodes = 1,
          flags = {
            "--secret-file=" .. folder .. "/secret",
            ("--tls-cert=%s/%s.pem"):format(folder, name),
            ("--tls-key=%s/%s.key"):format(folder, name),
          },
        }
        one:launch()
        return one:deploy_first()
      end
      local own <close> = launched "own"
      local other <close> = launched "other"
      local own_url, other_url =
        url(own.nodes.n1.http_port, "https"), url(other.nodes.n1.http_port, "https")
      for _, address in ipairs { own_url, other_url } do
        cluster.eventually(
          "the node is ready",
          function()
            return cluster.execute("curl", { "-fsk", "--noproxy", "*", address .. "/readyz" })
              == 0
          end
        )
      end
      in_each_host(function(host)
        local directive = ({
          nginx = "lua_ssl_trusted_certificate %s;",
          haproxy = "httpclient.ssl.ca-file %s",
        })[host]
        local function run(address, trusted, options, script)
          trusted = ("%s/%s.pem"):format(folder, trusted)
          options = options .. (directive and "" or (", ca_file = %q"):format(trusted))
          return hosts.run(
            host,
            connected({ address }, options) .. script,
            { http = directive and directive:format(trusted) }
          )
        end
        local allowed = ("token = %q, timeout = 60"):format(token)
        assert.equal(
          "500000\n",
          run(
            own_url,
            "own",
            allowed,
            [[
        assert(client:command("put", { key = "a", value = ("x"):rep(500000) }))
        say(#client:query("get", { key = "a" }).value)]]
          )
        )
        assert.matches(
          "^nil unauthorized",
          run(own_url, "own", "timeout = 60", "say(client:query 'list')")
        )
        local rejected = [[
        local err
        for doublings = 0, 6 do -- on a busy machine, the time may end before the handshake
          err = select(2, client:query("list", nil, { timeout = 0.2 * 2 ^ doublings }))
          if not tostring(err):find "timeout" then break end
        end
        say(err)]]
        local failure = "^unavailable.*certificate"
        if host == "haproxy" then -- It reports the failure only after 3 s of retries.
          failure, rejected =
            "certificate", [[
          local request = { method = "GET", path = "/readyz", headers = "", body = "" }
          say(client.host.request(client.nodes[1], request, client.host.now() + 60))]]
        end
        assert.matches(failure, run(own_url, "other", allowed, rejected))
        assert.matches(failure, run(other_url, "both", allowed, rejected))
      end)
    end
  )

  cluster.it(
    "keeps commands, live queries and nginx's quota working while the leader is killed",
    function()
      local leader = c:leader()
      local order = { url(c.nodes[leader].http_port) }
      for i, name in ipairs(c:others(leader)) do
        order[i + 1] = url(c.nodes[name].http_port)
      end
      local ports, gates = {}, {}
      local _ <close> = setmetatable({}, {
        __close = function()
          for _, gate in ipairs(gates) do
            cluster.signal(gate.process, "sigkill")
            cluster.remove(gate.folder)
          end
        end,
      })
      for i = 1, hosts.has "nginx" and 2 or 0 do
        ports[i], gates[i] = cluster.free_port(c.claims), { folder = cluster.folder() }
        gates[i].process = hosts.nginx(
          gates[i].folder,
          (
            shell
              .read "examples/quota/nginx.conf"
              :gsub("8080", ports[i])
              :gsub(
                "http://127.0.0.1:909(%d)",
                function(digit) return order[tonumber(digit)] end
              )
              :gsub("timeout = 3", "timeout = 60")
          )
        )
      end
      local function through_nginx(count)
        local statuses = {}
        for i = 1, #ports > 0 and count or 0 do
          local connection = cluster.client(ports[i % 2 + 1])
          local answer = cluster.eventually(
            "nginx listens",
            function() return connection:request("GET", "/") end
          )
          connection:close()
          local headers = answer.headers
          statuses[i] = headers["x-quota-left"]
            or answer.status .. (headers["retry-after"] and " later" or "")
        end
        return #ports > 0 and table.concat(statuses, " ")
      end

      local busy = 0
      cluster.all {
        function()
          in_each_host(function(host)
            -- Each result must be the next number: a command that is lost or done twice would break
            -- the row.
            local said =
              hosts.run(host, connected(order) .. ("local name = %q "):format(host) .. [[
          local results, count = client:live("get", name), 0
          assert(results() == moonclave.null)
          repeat
            count = count + 1
            assert(assert(client:command("add", name)) == count)
            assert(results() == count)
            if count == 3 then say "busy" end
          until client:query("get", "killed")
          say(client:command("add", name) == count + 1, results() == count + 1)
        ]], {
                meanwhile = function(said)
                  cluster.eventually(host .. " is busy", function() return said() ~= "" end)
                  busy = busy + 1
                end,
              })
            assert.equal("busy\ntrue true\n", said)
          end)
        end,
        function()
          assert.equal(#ports > 0 and "9 8 7 6", through_nginx(4))
          cluster.eventually("all hosts are busy", function() return busy == #HOSTS end)
          c:kill(leader)
          assert.equal(#ports > 0 and "5 4 3 2 1 0 429 later 429 later", through_nginx(8))
          assert.equal(200, c:http(c:leader(), "POST", "/v1/command/add", '"killed"').status)
        end,
      }
    end
  )
end)
