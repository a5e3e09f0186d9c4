-- Leaders that seem to be gone because they refuse connections, in clusters of the test kit.
local depth = require "support.depth"
local sim = require "moonclave.sim"

-- body(cluster, leader, followers, term), for several seeds and sizes.
local function each_cluster(body)
  for seed = 1, depth(2, 10) do
    local nodes = seed % 2 == 0 and 3 or 5
    local cluster <close> = sim.cluster { app = "examples/kv", nodes = nodes, seed = seed }
    assert(cluster:command("put", { key = "a", value = "1" }))
    cluster:settle()
    local leader, followers = cluster:leader(), {}
    for i = 1, nodes do
      if "n" .. i ~= leader then followers[#followers + 1] = "n" .. i end
    end
    body(cluster, leader, followers, cluster:status(leader).term)
  end
end

-- Within less than an election timeout, a refusal makes that node forget its leader.
local function until_misled(cluster, node, leader)
  local before = cluster.box:so_far().coverage.leaders_thought_gone
  -- a message under way may revive the leader once
  cluster:run(cluster.box:so_far().election_us * 0.7 / 1e6)
  assert.not_equal(leader, cluster:status(node).leader)
  assert.is_true(cluster.box:so_far().coverage.leaders_thought_gone > before)
end

describe("refused connections", function()
  it("of one follower never cause an election", function()
    each_cluster(function(cluster, leader, followers, term)
      for _, follower in ipairs(followers) do
        cluster:refuse(leader, follower)
        until_misled(cluster, follower, leader)
        cluster:run(4)
        cluster:heal()
        cluster:run(2)
      end
      assert.same({ leader, term }, { cluster:leader(), cluster:status(leader).term })
    end)
  end)

  it(
    "of all followers cause one election, and the previous leader gives no stale answer",
    function()
      each_cluster(function(cluster, leader, followers, term)
        for _, follower in ipairs(followers) do
          cluster:refuse(leader, follower)
        end
        until_misled(cluster, followers[1], leader)
        assert(cluster:command("put", { key = "a", value = "2" }, { node = followers[1] }))
        assert.is_nil((cluster:query("get", { key = "a" }, { node = leader, timeout = 4 })))
        cluster:heal()
        cluster:run(5)
        assert.equal(term + 1, cluster:status(leader).term)
      end)
    end
  )
end)
