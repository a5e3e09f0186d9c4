-- Real processes join and leave a cluster under load. The client history must be linearizable, and
-- no write may be lost.
local cluster = require "support.cluster"
local history = require "support.workloads.history"
local uv = require "luv"

local FLAGS = {
  "--election-timeout-ms=400",
  "--heartbeat-ms=60",
  "--request-timeout-ms=3000",
  "--log-level=warn",
}

local function remove(c, name, victim)
  cluster.eventually(victim .. " is removed", function()
    local answer = c:http(
      name,
      "POST",
      "/v1/admin/remove",
      ('{"id":"%s"}'):format(victim),
      { limit_ms = 10000 }
    )
    if answer and answer.status == 200 then return true end
    local now = c:members(name)
    return now and not now:find(victim, 1, true), answer and answer.body
  end)
end

local function stopped_by_itself(c, name)
  local code, signal = cluster.wait(c.nodes[name].process)
  assert.are.same({ 0, 0 }, { code, signal }, c:log(name))
  assert.is_truthy(c:log(name):find("was removed from the cluster", 1, true), c:log(name))
end

-- Runs `change` while four clients send requests, and then checks that their history is
-- linearizable. They overwrite no value, so that a lost append stays visible.
local function under_load(c, change)
  local load <close> = history.start(c, {
    clients = 4,
    seed = 1,
    limit_ms = 4000,
    weights = { read = 1, append = 1 },
    members_change = true,
  })
  change()
  load:finish()
  assert(load.acknowledged > 100, "only " .. load.acknowledged .. " operations succeeded")
end

describe("a cluster of real processes", function()
  cluster.it(
    "grows from one node to five and shrinks to one under load, losing nothing #deep",
    function()
      local c <close> = cluster.started { nodes = 1, flags = FLAGS }
      under_load(c, function()
        for number = 2, 5 do
          c:join("n" .. number, "n1")
          local all = {}
          for i = 1, number do
            all[i] = "n" .. i .. " voter"
          end
          c:wait_for_members("n1", table.concat(all, ", "))
        end
        for number = 1, 4 do -- one of them is the leader
          local victim = "n" .. number
          remove(c, "n5", victim)
          stopped_by_itself(c, victim)
        end
        c:wait_for_members("n5", "n5 voter")
      end)
      local answer = cluster.eventually("the last one answers", function()
        local a = c:http("n5", "GET", "/kv/a")
        return a and a.status == 200 and a
      end)
      assert.is_true(#answer.body > 0)
    end
  )

  cluster.it("has every server replaced, one after another, under load #extra", function()
    local c <close> = cluster.started { nodes = 3, flags = FLAGS }
    under_load(c, function()
      for number = 1, 3 do
        local old, new = "n" .. number, "n" .. number + 3
        local other = "n" .. number + 1
        c:join(new, other)
        cluster.eventually(new .. " votes", function()
          local now = c:members(other)
          return now and now:find(new .. " voter", 1, true), now
        end)
        remove(c, other, old)
        stopped_by_itself(c, old)
      end
      c:wait_for_members("n4", "n4 voter, n5 voter, n6 voter")
    end)
  end)

  cluster.it("lets a wiped server rejoin after it has been removed #extra", function()
    local c <close> = cluster.started { nodes = 3, flags = FLAGS }
    assert.are.equal(200, c:http("n1", "PUT", "/kv/a", "1").status)
    c:kill "n3"
    cluster.remove(c.nodes.n3.data)
    local survivor = c:leader "n3"
    c:join("n3", survivor)
    cluster.eventually(
      "n3 is told",
      function() return c:log("n3"):find("lost its data", 1, true) end
    )
    remove(c, survivor, "n3")
    c:kill "n3"
    c:join("n3", survivor)
    c:wait_for_members(survivor, "n1 voter, n2 voter, n3 voter")
    local answer = cluster.eventually("it has the data", function()
      local a = c:http("n3", "GET", "/kv/a?consistency=stale")
      return a and a.status == 200 and a
    end)
    assert.are.equal("1", answer.body)
  end)

  cluster.it(
    "transfers leadership on request and on SIGTERM, without an election timeout",
    function()
      local c <close> = cluster.started {
        nodes = 3,
        flags = { "--election-timeout-ms=5000", "--heartbeat-ms=100" },
      }
      local first = c:leader()
      local second = first == "n1" and "n2" or "n1"
      local answer = c:http(
        first,
        "POST",
        "/v1/admin/transfer",
        '{"id":"' .. second .. '"}',
        { limit_ms = 8000 }
      )
      assert.are.equal(200, answer.status, answer.body)
      assert.are.equal('{"leader":"' .. second .. '"}', answer.body)
      local began = uv.hrtime()
      c:signal(second, "sigterm")
      local third = c:leader(second)
      assert.is_true((uv.hrtime() - began) / 1e6 < 4900, "it took an election timeout")
      assert.are.equal(200, c:http(third, "PUT", "/kv/b", "2").status)
    end
  )

  cluster.it("reaches a server at the new address that `member address` sets", function()
    local c <close> = cluster.started { nodes = 3, flags = FLAGS }
    local leader = c:leader()
    local mover = leader == "n3" and "n2" or "n3"
    c:stop(mover)
    local port = cluster.free_port(c.claims)
    local at = "127.0.0.1:" .. c.nodes[c:leader()].port
    local code, text =
      cluster.moonclave("member", "address", mover, "127.0.0.1:" .. port, "--addr", at)
    assert.are.same({ 0, mover .. " is reached at 127.0.0.1:" .. port .. "\n" }, { code, text })
    c.nodes[mover].port = port
    c:start(mover)
    assert.are.equal(200, c:http(mover, "PUT", "/kv/moved", "1").status)
    local members = c:http(c:leader(), "GET", "/v1/members").body
    assert.is_truthy(members:find("127.0.0.1:" .. port, 1, true), members)
    c:kill(mover == "n1" and "n2" or "n1") -- the majority now needs the moved node
    local answer = cluster.eventually("a majority with the one that moved", function()
      local a = c:http(mover, "PUT", "/kv/moved", "2", { limit_ms = 4000 })
      return a and a.status == 200 and a
    end)
    assert.are.equal(200, answer.status)
  end)

  cluster.it("takes a founder's --label, and removes a label for a JSON null", function()
    local c <close> = cluster.started { nodes = 1, flags = { "--label=zone=a,rack=7" } }
    local function has_labels(json)
      local members = c:http("n1", "GET", "/v1/members").body
      return members:find('"labels":' .. json, 1, true), members
    end
    local function post(action, body) return c:http("n1", "POST", "/v1/admin/" .. action, body) end
    cluster.eventually("its labels", function() return has_labels '{"rack":"7","zone":"a"}' end)
    cluster.eventually("the labels are committed, and can change", function()
      local answer = post("labels", '{"id":"n1","labels":{"rack":null},"expected":null}')
      return answer.status == 200 and has_labels '{"zone":"a"}', answer.body
    end)
    local answer = post("config", '{"request_timeout_ms":4000,"heartbeat_ms":null}')
    assert.equal(400, answer.status)
    assert.matches("heartbeat_ms: a value is a whole number", answer.body, 1, true)
  end)

  cluster.it("removes a member through the key-value example's POST /config", function()
    local c <close> = cluster.started { nodes = 3, flags = FLAGS }
    local leader = c:leader()
    local victim = leader == "n3" and "n2" or "n3"
    local answer =
      c:http(leader, "POST", "/config", '{"id":"' .. victim .. '","action":"REMOVE"}')
    assert.are.equal(200, answer.status, answer.body)
    stopped_by_itself(c, victim)
    answer = c:http(leader, "POST", "/config", '{"id":"n9","action":"DANCE"}')
    assert.are.equal(400, answer.status)
  end)
end)
