-- Real processes that move to other addresses, or that run under the same id.
-- spec/unit/node/host/members/addresses_spec.lua covers the rules in detail, and the simulator
-- moves nodes at random.
local cluster = require "support.cluster"
local reader = require "support.clients.reader"

local FLAGS = { "--election-timeout-ms=300", "--heartbeat-ms=50", "--request-timeout-ms=3000" }

local function wait_for_addresses(c, name)
  local list = {}
  for i, id in ipairs(c.names) do
    list[i] = id .. " " .. c:address(id)
  end
  c:wait_for_members(name, table.concat(list, ", "), "address")
end

describe("a cluster of real processes", function()
  cluster.it(
    "recovers when all addresses change, two by swapping, and admits a new node",
    function()
      local c <close> = cluster.started { nodes = 3, flags = FLAGS }
      assert.equal(200, c:http("n1", "PUT", "/kv/a", "1").status)
      c:stop("n1", "n2", "n3")
      c:move "n3"
      c.nodes.n1.port, c.nodes.n2.port = c.nodes.n2.port, c.nodes.n1.port
      c:start()
      wait_for_addresses(c, "n2")
      assert.equal("1", c:http("n3", "GET", "/kv/a").body)
      assert.is_truthy((c:log "n1" .. c:log "n2" .. c:log "n3"):find("n2 has moved", 1, true))
      cluster.eventually("n2 leads", function() -- n4 will also learn n2's original address
        c:http("n1", "POST", "/v1/admin/transfer", '{"id":"n2"}')
        return (c:status "n2" or ""):find('"role":"leader"', 1, true)
      end)
      c:join("n4", "n2")
      cluster.eventually("n4 votes", function()
        local answer = c:http("n2", "GET", "/v1/members")
        return answer and answer.body:find '"id":"n4"[^}]-"role":"voter"',
          answer and answer.body
      end)
    end
  )

  cluster.it(
    "rejects a second process with a node's data, and logs a foreign node only once #extra",
    function()
      local c <close> = cluster.started { nodes = 3, flags = FLAGS }
      c:stop("n3")
      local other = cluster.process(cluster.program, {
        "start",
        c.app,
        "--id=x",
        "--addr=" .. c:address "n3",
        "--peers=" .. c:address "n3",
        "--data=" .. c.folder .. "/x",
      }, { log = c.folder .. "/x.log" })
      local copy = c.folder .. "/copy"
      assert(cluster.execute("cp", { "-r", c.nodes.n2.data, copy }) == 0)
      os.remove(copy .. "/lock")
      local port = cluster.free_port(c.claims)
      local second = { "start", "--id=n2", "--addr=127.0.0.1:" .. port, "--data=" .. copy }
      local code, log = cluster.execute(cluster.program, second, { limit_ms = 20000 })
      assert.are_not.equal(0, code)
      assert.is_truthy(
        log:find("another process calls itself n2, at " .. c:address "n2", 1, true),
        log
      )
      reader.contains(
        log,
        [[
        n2: stops at once: another process calls itself n2, at 127.0.0.1:5002. The cluster
        continues with that one, so this one stops. Each node needs a data folder of its own: to
        add a node, start one with another --id, --join and an empty folder]]
      )
      assert.is_falsy(c.nodes.n2.process.exited)
      assert.equal(200, c:http("n2", "PUT", "/kv/b", "2").status)
      local health = c:http("n2", "GET", "/v1/health").body
      assert.is_truthy(
        health:find("another process with this id, at 127.0.0.1:" .. port, 1, true),
        health
      )
      wait_for_addresses(c, "n1")

      -- A node of another cluster now has n3's address, and n1 tries to connect to it every second.
      local function rejections()
        return select(
          2,
          c:log "n1":gsub("no connection to n3 at [^\n]* belongs to cluster", "")
        )
      end
      cluster.eventually("n1 has met it", function() return rejections() > 0, c:log "n1" end)
      cluster.sleep(1500)
      assert.equal(1, rejections())
      cluster.signal(other, "sigkill")
      cluster.wait(other)
    end
  )
end)
