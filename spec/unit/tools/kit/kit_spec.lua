-- The test kit, used as in the spec of an app.
local depth = require "support.depth"
local merged = require "support.merged"
local sim = require "moonclave.sim"

local function kv(options)
  return sim.cluster(merged({ app = "examples/kv", nodes = 3, seed = 7 }, options))
end

local function others(cluster, node)
  local list = {}
  for i = 1, 3 do
    local name = "n" .. i
    if name ~= node then list[#list + 1] = name end
  end
  assert(cluster)
  return list
end

describe("a cluster of the test kit", function()
  it("passes a user to commands, queries and live queries", function()
    local cluster <close> =
      sim.cluster { app = "spec/support/apps/inboxes", nodes = 3, seed = 7 }
    local ann, bob = { id = "ann", admin = true }, { id = "bob" }
    local follower = others(cluster, cluster:leader())[1]
    assert.same(ann, cluster:command("caller", {}, { user = ann, node = follower }))
    assert.equal("nobody", cluster:command "caller")
    cluster:command("say", { to = "bob", text = "hi" }, { user = ann })
    assert.same({ "ann: hi" }, cluster:query("inbox", {}, { user = bob }))
    assert.same({ "ann: hi" }, cluster:live("inbox", {}, { user = bob })())
    assert.same({}, cluster:live("inbox", {}, { user = ann })())
    assert.same(ann, cluster:history()[1].user)
    assert.error_matches(
      function() cluster:command("caller", {}, { user = "ann" }) end,
      "a user is a table"
    )
    assert.error_matches(function() cluster:live("inbox", {}, { usr = ann }) end, "usr")
  end)

  it("answers commands and queries as the real client does", function()
    local cluster <close> = kv()
    assert.is_truthy(cluster:leader())
    local result, err = cluster:command("put", { key = "a", value = "1" })
    assert.is_nil(err)
    assert.equal("number", type(result.revision))
    assert.equal("1", cluster:query("get", { key = "a" }).value)
    result, err = cluster:query("get", { key = "nothing" })
    assert.is_nil(result)
    assert.is_nil(err)
    result, err = cluster:command("delete", { key = "nothing" })
    assert.is_nil(result)
    assert.same(
      { "not_found", "not_found: there is no such key" },
      { err.code, tostring(err), err.outcome_unknown }
    )
    result, err = cluster:command("putt", {})
    assert.is_nil(result)
    assert.equal("no_such_command", err.code)
    for i = 1, 3 do
      cluster:settle()
      assert.equal("1", cluster:state("n" .. i).items.a.value)
    end
  end)

  it("serves requests at any node, and a stale query from that node's own state", function()
    local cluster <close> = kv()
    local follower = others(cluster, cluster:leader())[1]
    assert.is_truthy(cluster:command("put", { key = "a", value = "1" }, { node = follower }))
    cluster:settle()
    cluster:isolate(follower)
    assert.is_truthy(cluster:command("put", { key = "a", value = "2" }))
    assert.equal(
      "1",
      cluster:query("get", { key = "a" }, { node = follower, consistency = "stale" }).value
    )
    local result, err = cluster:query("get", { key = "a" }, { node = follower, timeout = 1 })
    assert.is_nil(result)
    assert.is_truthy(err.code)
    assert.linearizable(cluster:history())
  end)

  it(
    "fails over from an isolated leader, which acknowledges nothing and drops its entries",
    function()
      local cluster <close> = kv()
      local old = cluster:leader()
      cluster:command("put", { key = "a", value = "1" })
      cluster:isolate(old)
      local lost = cluster:start_command(
        "put",
        { key = "a", value = "2" },
        { node = old, timeout = 2 }
      )
      cluster:run(10)
      assert.is_true(lost.done)
      assert.not_equal("ok", lost.outcome)
      assert.not_equal(old, cluster:leader())
      assert.is_truthy(cluster:command("put", { key = "a", value = "3" }))
      cluster:heal()
      cluster:settle()
      assert.equal("3", cluster:state(old).items.a.value)
      assert.equal("follower", cluster:status(old).role)
      assert.linearizable(cluster:history())
    end
  )

  it("makes no progress without a majority, and goes on with one", function()
    local cluster <close> = kv()
    cluster:crash "n1"
    cluster:crash "n2"
    assert.is_false(cluster:up "n1")
    assert.is_nil(cluster:status "n1")
    assert.is_nil(cluster:state "n1")
    local _, err = cluster:command(
      "put",
      { key = "a", value = "1" },
      { node = "n3", timeout = 1 }
    )
    assert.is_truthy(err)
    _, err = cluster:command("put", { key = "a", value = "1" }, { node = "n1" })
    assert.same({ "unavailable" }, { err.code, err.outcome_unknown })
    cluster:restart "n1"
    cluster:settle()
    assert.is_truthy(cluster:command("put", { key = "b", value = "1" }))
  end)

  it("keeps acknowledged commands when all nodes lose power", function()
    local cluster <close> = kv { disk = "model" }
    for i = 1, 20 do
      cluster:command("append", { key = "a", value = "x" .. i .. ";" })
    end
    for i = 1, 3 do
      cluster:crash("n" .. i)
    end
    local _, err = cluster:command("put", { key = "a", value = "1" })
    assert.equal("no node is up", err.message)
    for i = 1, 3 do
      cluster:restart("n" .. i)
    end
    cluster:settle()
    assert.matches("x20;$", cluster:query("get", { key = "a" }).value)
    assert.linearizable(cluster:history())
  end)

  it("takes a snapshot on request, and a node restarts from it", function()
    for _, disk in ipairs { "model", "sqlite" } do
      local cluster <close> = kv { disk = disk }
      for i = 1, 10 do
        cluster:command("put", { key = "k" .. i, value = "v" .. i })
      end
      cluster:settle()
      local node = others(cluster, cluster:leader())[1]
      local taken = assert(cluster:snapshot(node))
      assert.equal(cluster:status(node).applied_index, taken.index)
      assert.is_true(taken.size > 0)
      assert.same(taken, cluster:snapshot(node)) -- there is nothing newer
      cluster:crash(node)
      local none, err = cluster:snapshot(node)
      assert.same({ nil, "unavailable", node .. " is down" }, { none, err.code, err.message })
      assert(cluster:command("put", { key = "k1", value = "later" }))
      cluster:restart(node)
      cluster:settle()
      assert.equal(taken.index, cluster:status(node).snapshot.index)
      assert.equal("v10", cluster:state(node).items.k10.value)
      assert.equal("later", cluster:state(node).items.k1.value)
    end
  end)

  it("goes on in the majority of a partition, and cuts links in one direction only", function()
    local cluster <close> = kv()
    local leader = cluster:leader()
    local rest = others(cluster, leader)
    cluster:partition({ leader, rest[1] }, { rest[2] })
    assert.is_truthy(cluster:command("put", { key = "a", value = "1" }))
    cluster:run(3)
    assert.is_nil(cluster:state(rest[2]).items.a)
    cluster:heal()
    cluster:settle()
    assert.equal("1", cluster:state(rest[2]).items.a.value)
    leader = cluster:leader()
    rest = others(cluster, leader)
    cluster:cut(leader, rest[1])
    cluster:cut(leader, rest[2])
    cluster:run(10)
    assert.not_equal(leader, cluster:leader())
    cluster:mend(leader, rest[1])
    cluster:mend(leader, rest[2])
    cluster:settle()
  end)

  it(
    "transfers leadership within about two election timeouts when the leader's disk stalls",
    function()
      local cluster <close> = kv()
      local old = cluster:leader()
      cluster:command("put", { key = "a", value = "1" })
      cluster:settle()
      cluster:disk_stall(old, 20)
      local began = cluster:now()
      local op = cluster:start_command(
        "put",
        { key = "a", value = "2" },
        { node = old, timeout = 60 }
      )
      repeat
        cluster:run(0.05)
      until cluster:leader() and cluster:leader() ~= old or cluster:now() > began + 30
      -- its election timeout is 500 ms
      assert.is_true(cluster:now() - began <= 2 * 0.5 + 0.1, cluster:now() - began)
      for i = 1, 5 do
        assert.is_truthy(
          cluster:command(
            "put",
            { key = "b", value = tostring(i) },
            { node = cluster:leader() }
          )
        )
      end
      assert.equal("follower", cluster:status(old).role)
      assert.equal(1, cluster:status(old).counters.transfers)
      -- it was done by the others, which a disk that stands does not show
      assert.equal("unknown", op.outcome)
      cluster:run(30)
      cluster:settle()
      assert.equal("2", cluster:state(old).items.a.value)
      assert.linearizable(cluster:history())
    end
  )

  it("survives slow, full and failing disks, pauses, packet loss and clock jumps", function()
    local cluster <close> = kv()
    for _, what in ipairs { "disk_full", "disk_slow", "pause" } do
      local leader = cluster:leader()
      cluster[what](cluster, leader, 3)
      cluster:start_command("put", { key = "a", value = what }, { node = leader })
      cluster:run(20)
      cluster:settle()
      assert.is_truthy(cluster:command("put", { key = "b", value = what }))
    end
    local leader = cluster:leader()
    cluster:disk_fail(leader)
    cluster:start_command("put", { key = "a", value = "x" }, { node = leader })
    cluster:run(20)
    cluster:settle()
    cluster:clock_jump("n1", 3600)
    cluster:loss(0.2)
    for i = 1, 10 do
      cluster:command("append", { key = "c", value = tostring(i) })
    end
    cluster:heal()
    cluster:settle()
    assert.linearizable(cluster:history())
  end)

  it("stops a node gracefully and starts it again", function()
    local cluster <close> = kv()
    local leader = cluster:leader()
    cluster:stop(leader)
    assert.is_false(cluster:up(leader))
    cluster:settle()
    assert.not_equal(leader, cluster:leader())
    cluster:restart(leader)
    cluster:settle()
    assert.is_true(cluster:up(leader))
  end)

  it("runs concurrent operations, and checks their history", function()
    local cluster <close> = kv { nodes = 5 }
    local ops = {}
    for i = 1, 30 do
      local node = "n" .. i % 5 + 1
      ops[i] = i % 3 == 0
          and cluster:start_query("get", { key = "a" }, { node = node, client = i })
        or cluster:start_command(
          "append",
          { key = "a", value = i .. ";" },
          { node = node, client = i }
        )
      cluster:run(0.001)
    end
    for _, op in ipairs(ops) do
      cluster:wait(op)
    end
    local history = cluster:history()
    assert.equal(30, #history)
    assert.linearizable(history)
    for _, op in ipairs(history) do
      if op.name == "get" and op.result then
        op.result.value = "no such"
        break
      end
    end
    assert.is_not.linearizable(history)
    local fine, text = pcall(assert.linearizable, history)
    assert.is_false(fine)
    assert.matches('key "a": the model gives another answer', tostring(text), 1, true)
  end)

  it("plays the same run with the same seed, and a different run with another seed", function()
    local function story(seed)
      local cluster <close> = kv { seed = seed }
      for i = 1, 5 do
        cluster:command("put", { key = "a", value = tostring(i) })
      end
      return cluster:now() .. cluster:leader()
    end
    assert.equal(story(3), story(3))
    assert.not_equal(story(3), story(4))
  end)

  it("is freed when it is closed or collected, without affecting other clusters", function()
    local alive = setmetatable({}, { __mode = "k" })
    for seed = 1, 5 do
      alive[kv { seed = seed, settle = false }] = true
    end
    collectgarbage()
    collectgarbage()
    assert.is_nil(next(alive))
    local one, two = kv(), kv { seed = 8 }
    one:close()
    one:close()
    assert.is_truthy(two:command("put", { key = "a", value = "1" }))
    assert.error_matches(function() one:command("put", {}) end, "the cluster is closed")
    two:close()
    assert.is_true(sim.run({ app = "examples/kv", seed = 1, duration = 1 }).ok)
  end)

  it("rejects wrong arguments with an error that lists the valid ones", function()
    assert.error_matches(
      function() sim.cluster { apps = "x" } end,
      "no option apps: did you mean app?",
      1,
      true
    )
    local one = sim.cluster { app = "examples/kv", nodes = 1 }
    assert.error_matches(
      function() one:query("get", {}, { consistancy = "stale" }) end,
      "did you mean consistency"
    )
    assert.error_matches(
      function() one:command("put", {}, { key = "a" }) end,
      "a command has no option key"
    )
    one:close()
    assert.error_matches(function() sim.cluster {} end, "needs an app")
    assert.error_matches(
      function() sim.cluster { app = "/nowhere" } end,
      "there is no app at /nowhere"
    )
    assert.error_matches(function() kv { nodes = 9 } end, "1 to 7")
    assert.error_matches(
      function() kv { seed = "7" } end,
      "seed must be a number, not a string"
    )
    local cluster <close> = kv()
    assert.error_matches(
      function() cluster:crash "n9" end,
      "there is no node n9: there are n1, n2, n3",
      1,
      true
    )
    assert.error_matches(function() cluster:restart "n1" end, "n1 is up")
    assert.error_matches(function() cluster:run "long" end, "virtual seconds")
    assert.error_matches(function() cluster:partition { "n1" } end, "takes groups")
    assert.error_matches(function() cluster:loss(3) end, "a share")
    assert.error_matches(function() cluster:command("put", { key = print }) end, "function")
    assert.error_matches(
      function() cluster:query("get", {}, { consistency = "strong" }) end,
      "strong"
    )
  end)
end)

describe("assert.linearizable", function()
  it("needs a history and a model, and accepts a model as its second argument", function()
    assert.error_matches(function() assert.linearizable {} end, "needs a model")
    assert.error_matches(function() assert.linearizable(7) end, "takes a history")
    local answer = { { kind = "query", name = "get", result = 1, invoked = 0, returned = 1 } }
    assert.linearizable(answer, { step = function() return true end })
    assert.is_not.linearizable(answer, { step = function() return false end })
  end)
end)

describe("sim.check", function()
  it("runs seeds of an app #extra", function()
    local seeds = depth(1, 3)
    local sums = sim.check("examples/kv", { seeds = seeds, nodes = 3 })
    assert.equal(seeds, sums.seeds)
    assert.is_true(sums.steps > 0 and sums.requests > 0)
    assert.error_matches(
      function() sim.check("examples/kv", { sedes = 3 }) end,
      "did you mean seeds?",
      1,
      true
    )
  end)
end)
