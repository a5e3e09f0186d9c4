-- A node serves many connections that are ready in the same event loop iteration.
local cluster = require "support.cluster"
local uv = require "luv"

local CLIENTS = 200

-- Returns a short value, a value of about a page, or occasionally one that is larger than one read.
local function value_of(i)
  return (("%d,"):format(i))
    :rep(150000)
    :sub(1, i % 50 == 0 and 300000 or i % 2 == 0 and 3860 + i or i)
end

-- All clients send while the node is stopped, so that it finds them ready at once. Every seventh
-- hangs up.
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
      assert.is_true(
        value_of(i) == assert(clients[i]:request("GET", "/kv/k" .. i)).body,
        "the value of " .. i
      )
      clients[i]:close()
    end
  end
  bodies[#bodies + 1] = function() c:signal("n1", "sigcont") end
  c:signal("n1", "sigstop")
  cluster.all(bodies)
  cluster.eventually("all connections are closed", function()
    local status = c:status "n1"
    return status:find '"net_streams":2,', status -- this one, and the worker's
  end)
end

describe("a node with many clients at once", function()
  cluster.it("answers each of them, and frees the connections of those that hang up", function()
    local c <close> = cluster.started { nodes = 1 }
    crowd(c)
    c:stop "n1"
  end)
end)
