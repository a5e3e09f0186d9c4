-- Tests moonclave.http in the handlers of a real node, against HTTP servers that the spec runs.
local cluster = require "support.cluster"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

local API = [[
local http = require "moonclave.http"
return { routes = { ["POST /run"] = function(request)
  local _, text, err = pcall(assert(load("local http, url = ... " .. request.body, "=code")), http, request.query.url)
  return 200, tostring(text or err)
end } }]]

describe("moonclave.http", function()
  local c, folder, server, peers, answer

  -- The server sends `answer`, if there is one, when a request has arrived.
  local function accept()
    local peer = { socket = uv.new_tcp(), got = "" }
    peers[#peers + 1] = peer
    server:accept(peer.socket)
    peer.socket:read_start(function(_, chunk)
      if not chunk then return peer.socket:close() end
      peer.got = peer.got .. chunk
      local body = peer.got:match "\r\n\r\n(.*)"
      if answer and body and #body == tonumber(peer.got:match "Length: (%d+)" or 0) then
        peer.socket:write(answer)
      end
    end)
  end

  local function response(status, body, headers)
    return ("HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n%s\r\n%s"):format(
      status,
      #body,
      headers or "",
      body
    )
  end

  local function path() return "/run?url=http://127.0.0.1:" .. server:getsockname().port end
  local function run(code) return assert(c:http("n1", "POST", path(), code)).body end

  local function start()
    return cluster.started {
      nodes = 1,
      app = folder,
      wrap = function(_, _, program, arguments)
        return "env", { "no_proxy=*", program, table.unpack(arguments) }
      end,
    }
  end

  lazy_setup(function()
    folder, server = cluster.folder(), uv.new_tcp()
    assert(server:bind("127.0.0.1", 0))
    assert(server:listen(64, accept))
    cluster.write_file(folder .. "/fsm.lua", "return { commands = {} }")
    cluster.write_file(folder .. "/api.lua", API)
    cluster.run(function() c = start() end)
  end)
  lazy_teardown(function()
    server:close()
    cluster.run(function() c:close() end)
    cluster.remove(folder)
  end)
  before_each(function()
    peers, answer = {}, nil
  end)

  cluster.it("reaches a host while the lookups of 300 other names hang #extra", function()
    -- The shim reads each address from a file, and opening a pipe without a writer blocks.
    local hosts <close> = shell.folder()
    shell.must("mkfifo %s", shell.quote(hosts.path .. "/silent"))
    cluster.write_file(hosts.path .. "/working", "127.0.0.1")
    local node <close> = cluster.started {
      nodes = 1,
      app = folder,
      hosts = hosts.path,
      wrap = function(...)
        local program, arguments = shim.wrap(...)
        return program, { "no_proxy=*", table.unpack(arguments) }
      end,
    }
    answer = response(200, "reached")
    local code = [[
      for _ = 1, 300 do http.request { url = "http://silent/", timeout_ms = 5 } end
      return assert(http.request { url = url:gsub("127.0.0.1", "working"), timeout_ms = 30000 }).body]]
    assert.equal("reached", node:http("n1", "POST", path(), code).body)
  end)

  cluster.it("sends JSON and headers, and returns the status, headers and body", function()
    answer = "HTTP/1.1 103 Hints\r\nX-A: 0\r\n\r\n"
      .. response(418, '{"n":7}', "X-A: 1 \r\nx-a: 2\r\n")
    assert.equal(
      "418|1, 2|7",
      run [[
      local got = assert(http.request { url = url .. "/a?b", json = { x = { true } }, headers = { ["X-Term"] = 3 } })
      return table.concat({ got.status, got.headers["x-a"], got:json().n }, "|")]]
    )
    assert.matches(
      '^POST /a%?b .*\nX%-Term: 3\r.*content%-type: application/json\r.*\n{"x":%[true%]}$',
      peers[1].got
    )
  end)

  cluster.it(
    "carries binary bodies, expects no body after HEAD, and does not follow redirects",
    function()
      answer = response(302, "\0\255", "Location: /other\r\n")
      assert.equal(
        "\0\255",
        run [[return http.request { url = url, method = "PUT", body = "a\0b" }.body]]
      )
      assert.matches("^PUT / .*\r\n\r\na\0b$", peers[1].got)
      answer = answer:sub(1, -3)
      assert.equal("302", run [[return http.request { url = url, method = "HEAD" }.status]])
      assert.equal(2, #peers)
    end
  )

  cluster.it(
    "lets other handlers run, and aborts a request whose handler is cancelled",
    function()
      local client, code = uv.new_tcp(), "http.request { url = url, timeout_ms = 1e9 }"
      client:connect(
        "127.0.0.1",
        c.nodes.n1.http_port,
        function()
          client:write(
            ("POST %s HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: %d\r\n\r\n%s"):format(
              path(),
              #code,
              code
            )
          )
        end
      )
      cluster.eventually("the request arrives", function() return peers[1] end)
      assert.equal("1", run "return 1")
      assert.is_false(peers[1].socket:is_closing())
      client:close_reset()
      cluster.eventually(
        "its connection is closed",
        function() return peers[1].socket:is_closing() end
      )
    end
  )

  -- libcurl 7.88.1 would send any request again there (https://github.com/curl/curl/pull/18417).
  describe("with a connection that an earlier request has left open", function()
    local function send(method, headers)
      return run(([[
        local got, err = http.request { url = url, method = %q, headers = %s }
        return got and got.body or tostring(err)]]):format(method, headers))
    end

    -- Returns the server's end of the connection.
    local function leave_open()
      answer = response(200, "first"):gsub("Connection: close\r\n", "")
      assert.equal("first", send "POST")
      answer = response(200, "second")
      return peers[1].socket
    end

    local function close_at_next_request(socket)
      socket:read_stop()
      socket:read_start(function() socket:close() end)
    end

    for _, method in ipairs { "POST", "PATCH", "PUT", "DELETE" } do
      cluster.it("does not repeat a " .. method .. ", even with an idempotency key", function()
        for _, headers in ipairs { "{}", '{ ["Idempotency-Key"] = "k" }' } do
          peers = {}
          close_at_next_request(leave_open())
          assert.matches("^http_failed: the connection was closed", send(method, headers))
          cluster.eventually(
            "the next connection is closed",
            function() return peers[2] and peers[2].socket:is_closing() end
          )
          assert.equal("", peers[2].got)
        end
      end)
    end

    cluster.it("repeats a GET, a HEAD or an OPTIONS that gets no response", function()
      for method, body in pairs { GET = "second", HEAD = "", OPTIONS = "second" } do
        peers = {}
        close_at_next_request(leave_open())
        assert.equal(body, send(method))
        assert.matches("^" .. method, peers[2].got)
      end
    end)

    cluster.it("sends a PUT on a new connection after two idle seconds #extra", function()
      close_at_next_request(leave_open())
      cluster.sleep(2100) -- A longer pause has the same result.
      assert.equal("second", send "PUT")
    end)

    cluster.it("sends a POST if the server has closed that connection before", function()
      leave_open():close()
      assert.equal("second", send "POST")
    end)
  end)

  describe("with public_only", function()
    local LIMITED = "return http.request { url = %s, public_only = true }"

    cluster.it("does not reach loopback, even over a connection that is open", function()
      answer = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
      assert.equal("ok", run "return http.request { url = url }.body")
      for _, host in ipairs { "127.0.0.1", "localhost", "2130706433", "0x7f.1" } do
        local url = ("url:gsub('127.0.0.1', '%s')"):format(host)
        assert.matches("^http_not_public: ", run(LIMITED:format(url)))
      end
      assert.equal(1, #peers)
    end)

    cluster.it("connects to public addresses only, and never to a proxy #extra", function()
      -- strace makes each connect() fail, so no packet leaves the machine.
      local node <close> = cluster.started {
        nodes = 1,
        app = folder,
        wrap = function(_, _, program, arguments)
          return "env",
            {
              "no_proxy=",
              "NO_PROXY=",
              "http_proxy=http://9.9.9.9:3128",
              "strace",
              "-Df",
              "-o" .. folder .. "/connects",
              "-etrace=connect",
              "-einject=connect:error=ENETUNREACH",
              program,
              table.unpack(arguments),
            }
        end,
      }
      for code, hosts in pairs {
        http_not_public = [=[0.0.0.0 10.1.2.3 100.64.0.0 100.127.255.255 127.9.9.9 168.63.129.16
          169.254.169.254 172.16.0.0 172.31.255.255 192.0.0.192 192.168.1.1 198.19.0.1 224.0.0.1
          255.255.255.255 [::] [::1] [::10.0.0.1] [::ffff:127.0.0.1] [64:ff9b::10.0.0.1]
          [64:ff9b:1::1] [2001::1] [2001:db8::1] [2002:7f00:1::] [5f00::1] [fd00:ec2::254]
          [fe80::1] [ff02::1]]=],
        http_failed = [=[11.0.0.0 100.63.255.255 100.128.0.0 172.15.255.255 172.32.0.0
          223.255.255.255 [::ffff:11.0.0.1] [64:ff9b::11.0.0.1] [2001:200::1] [2a00::1]]=],
      } do
        for host in hosts:gmatch "%S+" do
          local request = LIMITED:format(("'http://%s/'"):format(host))
          assert.equal(code, node:http("n1", "POST", path(), request).body:match "[^:]*", host)
        end
      end
      local connects = cluster.read_file(folder .. "/connects")
      assert.matches('"172.32.0.0"', connects)
      assert.not_matches('"172.16.0.0"', connects)
    end)
  end)

  cluster.it(
    "does not count a long series of new connections as a stall #deep #plain",
    function()
      -- Each connect() takes 100 ms, like a slow handshake. All together exceed api_stall_ms.
      local node <close> = cluster.started {
        nodes = 1,
        app = folder,
        wrap = function(_, _, program, arguments)
          local delay = "-einject=connect:delay_enter=100000"
          return "strace",
            { "-Df", "-o/dev/null", "-Eno_proxy=*", delay, program, table.unpack(arguments) }
        end,
      }
      local function expect_ok(code)
        assert.equal("ok", assert(node:http("n1", "POST", path(), code)).body)
      end

      answer = response(200, "ok")
      local calls = {}
      for i = 1, 120 do
        calls[i] = function()
          expect_ok "return http.request { url = url, timeout_ms = 60000 }.body"
        end
      end

      -- A worker counts as stalled only while a further request waits for it.
      for count = 10, 100, 10 do
        table.insert(calls, function()
          cluster.eventually("more calls have connected", function() return #peers >= count end)
          expect_ok "return 'ok'"
        end)
      end
      cluster.all(calls)
    end
  )

  cluster.it(
    "replaces a busy connection after five minutes, to verify the server again",
    function()
      local clock = folder .. "/clock"
      local asan, preload = table.unpack(shim.http_clock(clock))
      local node <close> = cluster.started {
        nodes = 1,
        app = folder,
        wrap = function(_, _, program, arguments)
          return "env", { asan, preload, "no_proxy=*", program, table.unpack(arguments) }
        end,
      }

      answer = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
      for seconds = 0, 350, 50 do
        shell.write(clock, ("s"):rep(seconds))
        local code = "return http.request { url = url }.body"
        assert.equal("ok", node:http("n1", "POST", path(), code).body)
        peers[#peers].got = ""
      end
      assert.equal(2, #peers)
    end
  )

  -- By default, libcurl 7.88.1 keeps only four connections for each request that is still running.
  cluster.it("keeps the connections of one burst of requests for the next", function()
    local node <close> = start() -- It has no connections of other specs.
    local function waiting()
      local list = {}
      for _, peer in ipairs(peers) do
        if peer.got:find "\r\n\r\n" then table.insert(list, peer) end
      end
      return list
    end

    for _ = 1, 2 do
      local tasks, ended = {}, 0
      for i = 1, 20 do
        tasks[i] = function()
          local code = "return http.request { url = url, timeout_ms = 60000 }.body"
          assert.equal("ok", assert(node:http("n1", "POST", path(), code)).body)
          ended = ended + 1
        end
      end

      table.insert(tasks, function()
        cluster.eventually("all requests have arrived", function() return #waiting() == 20 end)
        for i, peer in ipairs(waiting()) do
          peer.got = ""
          peer.socket:write "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
          cluster.eventually("the request has ended", function() return ended == i end)
        end
      end)
      cluster.all(tasks)
    end

    assert.equal(20, #peers)
  end)

  cluster.it("enforces timeout_ms and bytes_max", function()
    assert.matches("^http_timeout: ", run "return http.request { url = url, timeout_ms = 30 }")
    answer = response(200, "12345")
    assert.equal("12345", run "return http.request { url = url, bytes_max = 5 }.body")
    assert.matches(
      "^http_too_large: .* 4 bytes",
      run "return http.request { url = url, bytes_max = 4 }"
    )
  end)

  cluster.it("gives an action a bug for a malformed URL or a large response #extra", function()
    answer = response(200, "12345")
    local code = [[local answer = require "moonclave.runner.action"(
        http.request, { input = { %s }, action = "fetch" })
      return answer.failure:match "^[%%w_]+" .. (answer.status == 500 and " bug" or "")]]
    for options, expected in pairs {
      ["url = '127.0.0.1'"] = "http_failed bug",
      ["url = 'http://127.0.0.1:port'"] = "http_failed bug",
      ["url = url, bytes_max = 4"] = "http_too_large bug",
      ["url = 'http://127.0.0.1:1'"] = "http_failed",
    } do
      assert.equal(expected, run(code:format(options)), options)
    end
  end)

  cluster.it("explains what is wrong with an invalid request", function()
    for options, expected in pairs {
      ["url = 'file:///etc/passwd'"] = "^http_failed: the url must begin with http",
      ["url = 'http://127.0.0.1:1'"] = "^http_failed: .*onnect",
      ["url = url, timeout = 1"] = "^code:1: http.request: there is no option timeout",
      ["url = url, timeout_ms = 0"] = "^code:1: .*timeout_ms must be from 1",
      ["url = url, method = 'GET /x'"] = "^code:1: .*method must be",
      ["url = url, headers = { a = '1\\r\\nb: 2' }"] = '^code:1: .*header "a" is not valid',
      ["url = url, ca_file = 'a\\0b'"] = "^code:1: .*ca_file must be the path",
      ["url = url, ca_file = ('a'):rep(5000)"] = "^code:1: .*ca_file must be the path",
      ["url = url, body = '', json = 1"] = "^code:1: .*not both",
      ["url = url, json = { print }"] = "not plain data",
    } do
      assert.matches(expected, run("return nil, select(2, http.request { " .. options .. " })"))
    end
  end)

  cluster.it("checks the certificate of an https server", function()
    shell.must(
      "cd '%s' && openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out "
        .. "server.pem -subj /CN=spec "
        .. "-addext subjectAltName=IP:127.0.0.1",
      folder
    )
    local tls = cluster.process(
      "openssl",
      { "s_server", "-www", "-key", "key.pem", "-accept", "127.0.0.1:0" },
      { cwd = folder, log = folder .. "/tls.log" }
    )
    local _ <close> = setmetatable(
      {},
      { __close = function() cluster.signal(tls, "sigkill") end }
    )
    local at = cluster.eventually(
      "it listens",
      function() return cluster.read_file(tls.log):match "ACCEPT (%S+)\n" end
    )
    assert.matches(
      "^http_failed: .*certificate",
      run(("return http.request { url = 'https://%s' }"):format(at))
    )
    assert.equal(
      "200",
      run(
        (
          "return assert(http.request { url = 'https://%s', "
          .. "ca_file = '%s/server.pem' }).status"
        ):format(at, folder)
      )
    )
  end)
end)
