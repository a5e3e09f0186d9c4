-- A node that has lost its disk has forgotten its votes and acknowledgements, so it must not count
-- as a member.
local cluster = require "support.cluster"

describe("a node whose data folder was wiped", function()
  cluster.it(
    "is rejected under its old id and logs why, while the other nodes continue",
    function()
      local c <close> = cluster.started()
      assert.are.equal(200, assert(c:http("n1", "PUT", "/kv/a", "1")).status)
      c:kill("n3")
      cluster.remove(c.nodes.n3.data)
      c:launch("n3")
      cluster.eventually(
        "n3 says that it was wiped",
        function() return c:log("n3"):lower():find("lost its data", 1, true) end
      )
      -- The wiped node never becomes ready.
      local ready = c.nodes.n3.process.exited
        or c:http("n3", "GET", "/readyz", nil, { limit_ms = 5000 })
      assert.is_true(ready == true or ready == nil or ready.status == 503)
      for i = 1, 5 do
        assert.are.equal(
          200,
          assert(c:http(i % 2 == 0 and "n1" or "n2", "PUT", "/kv/b" .. i, "2")).status
        )
      end
      -- n3 must not count towards a majority, so the loss of one more node stops writes.
      local leader = c:leader()
      local follower = leader == "n1" and "n2" or "n1"
      c:kill(follower)
      local answer = c:http(leader, "PUT", "/kv/c", "3", { limit_ms = 20000 })
      assert.is_true(not answer or answer.status ~= 200, "acknowledged by a wiped node")
      c:start(follower)
      assert.are.equal("1", assert(c:http(follower, "GET", "/kv/a")).body)
    end
  )

  cluster.it("is reported by `health` as a node to replace, also if it asks to join", function()
    local c <close> = cluster.started()
    c:kill("n3")
    cluster.remove(c.nodes.n3.data)
    local leader = c:leader "n3"
    c:join("n3", leader)
    local address = c:address(leader)
    cluster.eventually("the remedy is replace_node", function()
      local _, text = cluster.execute(cluster.program, { "health", "--addr=" .. address })
      return text:find("remedy: replace_node", 1, true)
    end)
  end)

  cluster.it(
    "is not confused with an intact folder, which fails to start under another id",
    function()
      local a <close> = cluster.new { nodes = 1 }
      local b <close> = cluster.new { nodes = 1 }
      a:start()
      b:start()
      -- The folder records that it belongs to n1, and the error names both ids.
      b:kill("n1")
      local node = b.nodes.n1
      local code, text = cluster.execute(cluster.program, {
        "start",
        b.app,
        "--id=n9",
        "--addr=127.0.0.1:" .. node.port,
        "--http-port=" .. node.http_port,
        "--peers=127.0.0.1:" .. node.port,
        "--data=" .. node.data,
      })
      assert.are_not.equal(0, code)
      assert.is_truthy(text:find("n1", 1, true) and text:find("n9", 1, true), text)
      assert.are.equal(200, assert(a:http("n1", "PUT", "/kv/a", "1")).status)
    end
  )
end)
