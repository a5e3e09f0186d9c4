-- A node serves its connections alike with io_uring and without it.
local cluster = require "support.cluster"
local uv = require "luv"

local CLIENTS = 200 -- several batches

-- As in a container with Docker's default profile.
local function forbidden(_, _, program, arguments)
  return "/usr/bin/strace", { "-D", "-o", "/dev/null", "-e", "trace=io_uring_setup", "-e",
    "inject=io_uring_setup:error=EPERM", program, table.unpack(arguments) }
end

-- Around the share of a batch, and far above it.
local function value_of(i)
  return (("%d,"):format(i)):rep(150000):sub(1, i % 50 == 0 and 300000 or i % 2 == 0 and 3860 + i or i)
end

-- All clients send while the node is stopped, so that it finds them ready at once. Every seventh hangs up.
local function crowd(c)
  local bodies, clients = {}, {}
  for i = 1, CLIENTS do
    clients[i] = c:client "n1"
    assert.equal(200, clients[i]:request("GET", "/healthz").status)
    bodies[i] = function()
      if i % 7 == 0 then
        clients[i].socket:try_write "GET /metrics HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"
        return (i % 2 == 0 and uv.tcp_close_reset or uv.close)(clients[i].socket)
      end
      assert.equal(200, assert(clients[i]:request("PUT", "/kv/k" .. i, value_of(i))).status)
      assert.is_true(value_of(i) == assert(clients[i]:request("GET", "/kv/k" .. i)).body, "the value of " .. i)
      clients[i]:close()
    end
  end
  bodies[#bodies + 1] = function() c:signal("n1", "sigcont") end
  c:signal("n1", "sigstop")
  cluster.all(bodies)
  return cluster.eventually("all connections are closed", function()
    local status = c:status "n1"
    return status:find '"net_streams":2,' and status, status -- this one, and the worker's
  end)
end

describe("a node with many clients at once", function()
  cluster.it("reads and writes them in batches with io_uring", function()
    local c <close> = cluster.started { nodes = 1 }
    if c:log("n1"):find "io_uring is not available" then return pending "this kernel forbids io_uring" end
    local status = crowd(c)
    assert.matches('"io":"io_uring"', status)
    assert.matches('"ring_batches":[1-9]', status)
    c:stop "n1"
  end)

  for why, options in pairs { ["it is switched off"] = { flags = { "--io-uring=false" } },
    ["the kernel forbids it"] = { wrap = forbidden } } do
    cluster.it("serves them without io_uring if " .. why .. ", and says so", function()
      options.nodes = 1
      local c <close> = cluster.started(options)
      local status = crowd(c)
      assert.matches('"io":"libuv"', status)
      assert.matches('"ring_batches":0,"ring_file_writes":0', status)
      assert.matches("n1 runs without io_uring", (select(2, cluster.execute(cluster.program,
        { "status", "--addr=" .. c:address "n1" }))))
      assert.equal(options.wrap ~= nil, c:log("n1"):find "io_uring is not available %(Operation not permitted" ~= nil)
    end)
  end
end)
