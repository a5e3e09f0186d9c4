-- Nodes whose connections pass through proxies with little bandwidth.
local cluster = require "support.cluster"
local proxied_cluster = require "support.faults.proxied_cluster"

local BYTES_PER_SECOND = 500000 -- 4 Mbit/s, so that VALUE takes two election timeouts
local VALUE = ("x"):rep(1000000)

local function set_speed(c, bytes_per_second)
  for _, link in pairs(c.links) do
    link.bytes_per_second = bytes_per_second
  end
end

describe("on links of 4 Mbit/s #extra", function()
  cluster.it(
    "a large command or reply causes no election, crosses each link once, and delays no read",
    function()
      local c <close> =
        proxied_cluster.new { flags = { "--request-timeout-ms=50000", "--follower-reads=off" } }
      set_speed(c, BYTES_PER_SECOND)
      c:start()
      local leader = c:leader()
      local follower, other = table.unpack(c:others(leader))
      local function terms()
        local list = {}
        for _, name in ipairs(c.names) do
          list[name] = c:status(name):match '.*"term":(%d+)'
        end
        return list
      end
      local before = terms()

      assert.equal(
        200,
        c:http(follower, "PUT", "/kv/a", VALUE, { headers = { ["Idempotency-Key"] = "k" } }).status
      )
      assert.is_true(#c:http(follower, "GET", "/kv/a").body >= #VALUE)
      assert.same(before, terms())
      local function megabytes(name) return c.links[name].bytes // #VALUE end
      assert.same({ 1, 2, 1 }, { megabytes(leader), megabytes(follower), megabytes(other) })

      -- The links slow to a trickle halfway through the next command. A read needs a round of
      -- heartbeats.
      local limit = c.links[other].bytes + #VALUE // 2
      cluster.all {
        function() assert.equal(200, c:http(leader, "PUT", "/kv/b", VALUE).status) end,
        function()
          cluster.eventually(
            "half of the command has passed",
            function() return c.links[other].bytes > limit end
          )
          set_speed(c, 1000)
          local answer = c:http(leader, "GET", "/kv/b")
          set_speed(c, BYTES_PER_SECOND)
          assert.equal(404, answer.status)
        end,
      }
      assert.same(before, terms())
    end
  )
end)

describe("a transfer that takes longer than the limit of silence #extra", function()
  local function find_affected(link)
    for connection in pairs(link.connections) do
      if link.affects(connection.first_data) then return connection end
    end
  end

  -- n1 sends `bytes` to n2 in one entry. That takes 16 seconds, and a silent connection would
  -- be replaced within 10. With `hands_over`, n3 becomes the leader meanwhile, so that the transfer
  -- is between two followers, and Raft's messages give no sign of life.
  local function transfer(case)
    local bytes = case.bytes or 112000
    local c <close> = proxied_cluster.new { old = case.old }
    proxied_cluster.start(c)
    -- A new leader sends several entries at a time only after the follower has acknowledged one.
    cluster.eventually(
      "n1 replicates to both followers",
      function() return select(2, (c:status "n1" or ""):gsub('"progress":"replicate"', "")) == 2 end
    )
    local link = proxied_cluster.link(c, "n1", "n2")
    local connection = find_affected(link)
    local accepted, wanted = link.accepted, connection.bytes + bytes

    link.bytes_per_second = bytes // 16
    assert.equal(200, c:http("n1", "PUT", "/kv/1", ("x"):rep(bytes)).status)
    if case.hands_over then proxied_cluster.lead(c, "n3") end
    cluster.eventually(
      "the transfer has ended",
      function() return connection.bytes >= wanted or link.accepted > accepted end
    )
    link.bytes_per_second = nil
    c:catch_up "n2"
    assert.equal(accepted, link.accepted, c:log "n1")
  end

  local function transfer_all(cases)
    local bodies = {}
    for i, case in ipairs(cases) do
      bodies[i] = function() transfer(case) end
    end
    cluster.all(bodies)
  end

  proxied_cluster.it_with_previous_nodes(
    "is not cut off, also beside a node of 1.1.0",
    function()
      transfer_all {
        { hands_over = true },
        { bytes = 400000 }, -- more than the proxy's socket holds, so its TCP window closes
        { old = { "n2" }, hands_over = true },
        { old = { "n1" }, hands_over = true },
      }
    end
  )
end)
