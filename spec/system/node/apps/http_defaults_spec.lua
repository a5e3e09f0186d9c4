-- Tests what moonclave.http does unless a request says otherwise: its version of HTTP, its idle
-- connections, its proxy, and responses that arrive before a large body is sent.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local proxied_cluster = require "support.faults.proxied_cluster"
local service = require "support.external.service"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

local FSM = "return { commands = {} }"
local API = [[
local http = require "moonclave.http"
return { routes = { ["POST /call"] = function(request)
  local options = request:json()
  options.body, options.size = options.size and ("x"):rep(options.size), nil
  options.timeout_ms = 1000000
  local response, err = http.request(options)
  return 200, response and response.body or err.code
end } }]]

local LARGE_BYTES = 64 << 20 -- more than the buffers of two sockets hold

local function response(body, length)
  return ("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s"):format(length or #body, body)
end

-- Starts a server that answers the first bytes on each connection with `answer`, and reads no more.
local function serve(answer, host)
  local listener, server = uv.new_tcp(), { sockets = {} }
  assert(listener:bind(host or "127.0.0.1", 0))
  assert(listener:listen(8, function()
    local socket = uv.new_tcp()
    listener:accept(socket)
    socket:read_start(function()
      socket:read_stop()
      socket:write(answer, function() table.insert(server.sockets, socket) end)
    end)
  end))
  server.port = listener:getsockname().port
  server.url = ("http://%s:%d"):format(host or "127.0.0.1", server.port)

  return setmetatable(server, {
    __close = function()
      listener:close()
      for _, socket in ipairs(server.sockets) do
        if not socket:is_closing() then socket:close() end
      end
    end,
  })
end

describe("moonclave.http #extra", function()
  local c, folder, remote, proxy, environment

  -- Returns the body of the response, or the code of the error.
  local function call(options)
    return assert(c:http("n1", "POST", "/call", json.encode(options))).body
  end

  local function call_with_tls(path, http2)
    local url = service.url("HTTP/2", remote.ports["HTTP/2"]) .. path
    return call { url = url, ca_file = remote.ca_file, http2 = http2 }
  end

  lazy_setup(function()
    folder = cluster.folder()
    shell.write_files(folder .. "/app", { ["fsm.lua"] = FSM, ["api.lua"] = API })
    environment = shim.http_clock(folder .. "/clock")
    cluster.run(function()
      remote = service.start()
      proxy = serve "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 5\r\n\r\nproxy"
    end)
  end)
  lazy_teardown(function()
    cluster.run(function()
      local _ <close> = proxy
      remote:close()
    end)
    cluster.remove(folder)
  end)

  -- Starts a node whose only worker has these variables in its environment, or else no proxy.
  local function start(variables)
    cluster.remove(folder .. "/clock")
    c = cluster.started {
      nodes = 1,
      app = folder .. "/app",
      -- On a busy machine, making a large body takes the worker longer than a stall may last.
      flags = { "--api-workers=1", "--api-stall-ms=600000" },
      wrap = function(_, _, program, arguments)
        local words = { table.unpack(environment) }
        for _, list in ipairs { variables or { "no_proxy=*" }, { program }, arguments } do
          table.move(list, 1, #list, #words + 1, words)
        end
        return "env", words
      end,
    }
    return c
  end

  cluster.it(
    "speaks HTTP/1.1 unless a request asks for HTTP/2, whichever is connected",
    function()
      local _ <close> = start()
      for _ = 1, 2 do
        assert.matches("^1%.1 ", call_with_tls "/connection")
        assert.matches("^2%.0 ", call_with_tls("/connection", true))
        assert.matches("^1%.1 ", call_with_tls("/connection", false))
      end
    end
  )

  cluster.it(
    "keeps the connections of a large burst through the single requests after it",
    function()
      local _ <close> = start()
      local BURST, url, ports = 100, service.url("HTTP/1.1", remote.ports["HTTP/1.1"]), {}
      for _ = 1, 2 do
        local tasks = {}
        for i = 1, BURST do
          tasks[i] = function() ports[call { url = url .. "/hold" }] = true end
        end
        table.insert(tasks, function()
          cluster.eventually(
            "the burst has arrived",
            function() return select(2, remote:ask("/held"):gsub("%d+", "")) == BURST end
          )
          remote:ask "/release"
        end)
        cluster.all(tasks)
        for _ = 1, 10 do
          call { url = url .. "/connection" }
        end
      end

      local count = 0
      for _ in pairs(ports) do
        count = count + 1
      end
      assert.equal(BURST, count)
    end
  )

  cluster.it("reaches loopback directly, and other hosts through the proxy", function()
    local _ <close> = start {
      "no_proxy=",
      "NO_PROXY=",
      "http_proxy=" .. proxy.url,
      "https_proxy=" .. proxy.url,
    }
    for _, host in ipairs { "127.0.0.1", "localhost", "LOCALHOST", "ada:x@127.0.0.1" } do
      local url = ("http://%s:%d/connection"):format(host, remote.ports["HTTP/1.1"])
      assert.matches("^1%.1 ", call { url = url })
    end
    local second <close> = serve(response "direct", "127.0.43.3")
    assert.equal("direct", call { url = second.url })
    assert.matches("^%d%.%d ", call_with_tls "/connection")
    assert.equal(0, #proxy.sockets)

    for _, host in ipairs { "a.test", "127.0.0.1.test", "localhost.test", "localhost@a.test" } do
      assert.equal("proxy", call { url = "http://" .. host }, host)
    end
  end)

  describe("with a large POST that the server answers early", function()
    -- A request to the service wakes the worker, which then sees its clock and its sockets.
    local function set_clock_ahead(seconds)
      shell.write(folder .. "/clock", ("s"):rep(seconds))
      call { url = service.url("HTTP/1.1", remote.ports["HTTP/1.1"]) .. "/connection" }
    end

    -- Calls `after` with the server's socket once the answer has arrived, and returns the outcome.
    local function post(answer, after)
      local _ <close> = start()
      local server <close> = serve(answer)
      local outcome
      cluster.all {
        function() outcome = call { url = server.url, size = LARGE_BYTES } end,
        function()
          local socket = cluster.eventually(
            "it answers",
            function() return server.sockets[1], outcome end
          )
          set_clock_ahead(0)
          after(socket)
        end,
      }
      return outcome
    end

    local function time_out() set_clock_ahead(1001) end

    local function read(socket, bytes)
      cluster.await(function(resume)
        socket:read_start(function(_, chunk)
          bytes = bytes - #chunk
          if bytes > 0 then return end
          socket:read_stop()
          resume()
        end)
      end)
    end

    cluster.it("returns the response if the server stops reading", function()
      assert.equal("done", post(response "done", time_out))
      assert.equal("", post("HTTP/1.1 204 No Content\r\n\r\n", time_out))
    end)

    cluster.it(
      "returns the response if the server closes the connection",
      function() assert.equal("done", post(response "done", uv.close)) end
    )

    cluster.it("times out if the response is incomplete", function()
      assert.equal("http_timeout", post(response("do", 4), time_out))
      assert.equal("http_timeout", post("HTTP/1.1 204 No Content\r\n", time_out))
    end)

    cluster.it("goes on sending, and times out if the server is still reading", function()
      local outcome = post(response "done", function(socket)
        set_clock_ahead(900)
        read(socket, LARGE_BYTES // 4)
        time_out()
      end)
      assert.equal("http_timeout", outcome)
    end)
  end)
end)

describe("a deploy of an app that uses the option http2 #extra", function()
  proxied_cluster.it_with_previous_nodes("is stopped until every member knows it", function()
    local app <close> = shell.folder()
    shell.write_files(app.path, { ["fsm.lua"] = FSM })
    local program = proxied_cluster.previous_program()
    local c <close> = cluster.started {
      nodes = 1,
      app = app.path,
      wrap = function(_, _, _, arguments) return program, arguments end,
    }
    shell.write(app.path .. "/api.lua", (API:gsub("%(options%)", '{ url = "", http2 = true }')))
    local function deploy()
      return cluster.moonclave("deploy", app.path, "--yes", "--addr=" .. c:address "n1")
    end

    local code, text = deploy()
    assert.equal(1, code, text)
    assert.matches("api.lua:6: n1 runs 1.1.0, which rejects the option `http2`", text)

    c:stop "n1"
    program, c.app = cluster.program, false
    c:start()
    code, text = deploy()
    assert.equal(0, code, text)
  end)
end)
