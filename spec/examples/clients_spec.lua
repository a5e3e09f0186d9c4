-- The programs of examples/clients, on real nodes. `scripts/deps --test` installs their languages
-- and libraries.
local cluster = require "support.cluster"
local reader = require "support.reader"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local GO = "GO111MODULE=off GOPATH=/usr/share/gocode go %s -tags notfastpath rpc.go"

-- Forwards a request to `port`, and drops the response. The client gets `instead`. `dropped` counts
-- the responses with status 200.
local function lossy_proxy(port, instead)
  local server = uv.new_tcp()
  local proxy = setmetatable({ dropped = 0 }, { __close = function() server:close() end })
  assert(server:bind("127.0.0.1", 0))
  server:listen(8, function()
    local client, node = uv.new_tcp(), uv.new_tcp()
    server:accept(client)
    node:connect("127.0.0.1", port, function()
      client:read_start(function(_, bytes) return bytes and node:write(bytes) end)
      node:read_start(function(_, bytes)
        if bytes and bytes:find "^HTTP/1.1 200" then proxy.dropped = proxy.dropped + 1 end
        client:try_write(instead)
        client:close()
        node:close()
      end)
    end)
  end)
  proxy.port = server:getsockname().port
  return proxy
end

describe("clients in other languages #extra", function()
  local folder

  local function run(command)
    return select(
      2,
      cluster.execute("sh", { "-c", command }, { cwd = folder, limit_ms = 300000 })
    )
  end

  setup(function()
    folder = cluster.folder()
    shell.must("cd examples/clients && cp *.py *.js *.go package.json '%s'", folder)
    assert(
      uv.fs_symlink(
        assert(uv.fs_realpath "build/clients/node_modules"),
        folder .. "/node_modules"
      )
    )
    -- The first build is slow.
    cluster.run(
      function() assert.equal("", run(GO:format "build" .. " && go build client.go")) end
    )
  end)
  teardown(function() cluster.remove(folder) end)

  cluster.it(
    "print the output shown in the guide, including a client generated from OpenAPI",
    function()
      local someone <close> = reader.new(folder)
      assert.equal(14, someone:follow "lua/moonclave/guide/reference/clients.md")
      assert.matches("limit?: number", cluster.read_file(folder .. "/Api.d.ts"), 1, true)
    end
  )

  cluster.it(
    "send their token, and apply a command once although nodes are down and responses are lost",
    function()
      local c <close> = cluster.new { nodes = 1 }
      local file = c.folder .. "/secret"
      cluster.write_file(file, secret.make())
      shell.must("chmod 600 '%s'", file)
      c.flags = { "--secret-file=" .. file }
      c:start()
      local token = ("MOONCLAVE_TOKEN=%s "):format(
        assert(secret.token(file, "write", "shop", 4102444800))
      )
      local port, down = c.nodes.n1.http_port, cluster.free_port(c.claims)
      for _, program in ipairs { "python3 client.py", "node client.js", "./client" } do
        local cut <close> = lossy_proxy(port, "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{")
        local late <close> =
          lossy_proxy(port, 'HTTP/1.1 504 Late\r\n\r\n{"error":{"code":"timeout"}}')
        local nodes = (" http://127.0.0.1:%d"):rep(4):format(down, cut.port, late.port, port)
        assert.equal(
          "query: hello\nlive: hello\nlive: hello world\nrejected: not_found\n",
          run(token .. program .. nodes)
        )
        assert.same({ 1, 1 }, { cut.dropped, late.dropped })
        assert.matches("needs a token", run(program .. " http://127.0.0.1:" .. port))
      end
      for _, program in ipairs { "/usr/bin/python3 rpc.py ", "node rpc.js ", "./rpc " } do
        assert.equal(
          "rejected: not_found\nquery: hello\nlive: hello\n",
          run(token .. program .. c:address "n1")
        )
      end
    end
  )
end)
