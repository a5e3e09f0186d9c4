-- Tests that the leader hands long queries to other members, and goes on applying commands.
local base = require "native.base"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local function busy(node) return node.host and node.machine.runs_in == "background" end
local function handed(node) return node:counters().handoffs end

-- Advances time by a multiple of 5 ms. A call that a host interrupts ends soon, as on a thread.
local function advance(w, ms)
  for _ = 1, ms // 5 do
    w:advance(5)
    for _, node in ipairs(w.nodes) do
      if busy(node) and node.host:interrupted() then node.host:background_done() end
    end
  end
  w:settle()
end

-- Returns the ids of the nodes that run something in the background, such as "n2 n3".
local function running(w)
  local ids = {}
  for _, node in ipairs(w.nodes) do
    if busy(node) then ids[#ids + 1] = node.id end
  end
  return table.concat(ids, " ")
end

local function finish(w, node)
  assert.is_true(busy(node), node.id .. " runs nothing in the background")
  node.host:background_done()
  w:settle()
end

-- Returns a cluster in which the leader n1 knows how far all members have applied. The last
-- `options.replicas` of its nodes do not vote.
local function cluster(options)
  local w = world.cluster(options)
  for i = #w.nodes - (w.options.replicas or 0) + 1, #w.nodes do
    assert.equal("ok", (w.n1:run_admin("demote", { id = "n" .. i })))
  end
  w:advance(500)
  return w
end

-- Submits a long query, and lets enough time pass for the leader to hand it over.
local function ask(node, body, options)
  local query = node:query(body or "long", merged({ timeout_ms = 60000 }, options))
  advance(node.world, 30)
  return query
end

-- Returns a cluster of three in which n2 runs a query of the leader, and that query's request id.
local function handed_over(options)
  local w = cluster()
  local query = ask(w.n1, "long", options)
  assert.equal("n2", running(w))
  return w, query
end

local function is_forward(packet) return packet.kind == "forward" end

describe("the leader's long query", function()
  for name, options in pairs {
    linearizable = {},
    ["a lease read"] = { lease = true },
    stale = { stale = true },
  } do
    it("runs on a follower while commands are applied, if it is " .. name, function()
      local w <close> = cluster { settings = { lease_reads = 1 } }
      w.n1:request "before"
      local query = ask(w.n1, "long", options)
      assert.equal("n2", running(w))
      for i, node in ipairs(w.nodes) do
        assert.equal(("ok done %d c"):format(i + 1), node:request "c")
        assert.equal(("ok answer %d q"):format(i + 1), node:request("q", { kind = "query" }))
      end
      finish(w, w.n2)
      assert.equal("ok answer 1 long", w.n1:answer(query))
      assert.same({ 1, 0, 0 }, { handed(w.n1), handed(w.n2), handed(w.n3) })
    end)
  end

  it("waits until its member has applied the acknowledged commands", function()
    local w <close> = cluster()
    w.n1:submit "c"
    local function is_delivered(p) return p.kind ~= "message" or p.to ~= "n2" end
    local deliver_all = w.deliver_all
    function w.deliver_all() return deliver_all(w, is_delivered) end
    local query = ask(w.n1)
    assert.same({ 1, 0, "" }, { handed(w.n1), #w.n2.machine.commands, running(w) })
    w.deliver_all = nil
    advance(w, 10)
    finish(w, w.n2)
    assert.equal("ok answer 1 long", w.n1:answer(query))
  end)

  it(
    "neither slows commands down nor changes the status of any member for ten seconds",
    function()
      local w <close>, query = handed_over()
      local term = w.n1.term
      for _ = 1, 50 do
        local last
        for _ = 1, 20 do
          last = w.n1:submit "c"
        end
        w:advance(200)
        assert.matches("^ok", w.n1:answer(last))
      end
      for _, node in ipairs(w.nodes) do
        local status = node.host:status()
        assert.same({ term, true, false }, { status.term, status.ready, status.far_behind })
      end
      finish(w, w.n2)
      assert.equal("ok answer 0 long", w.n1:answer(query))
      assert.same({ 1, 1 }, { handed(w.n1), w.n2:counters().long_calls })
    end
  )

  it("is not handed to a member of an older release", function()
    local w <close> = world.new { nodes = 3 }
    w.n2:start { level_min = 5, level_max = 6 }
    w.n1:start { level_min = 5 }
    w.n3:start { level_min = 5 }
    w:bootstrap():elect "n1"
    w:advance(500)
    ask(w.n1)
    assert.equal("n3", running(w))
    w.n3.host:stop()
    advance(w, 200)
    assert.same({ "n1", 0 }, { running(w), w.n2:counters().long_calls })
  end)

  it("stays on the leader if it is live, and the status names it once it is slow", function()
    local w <close> = cluster()
    local live = base.pack { "long" } .. base.pack "" .. base.pack(600000)
    local request = w.n1:submit(live, { kind = "live" })
    advance(w, 495)
    assert.same({ "n1" }, { running(w), w.n1.host:status().slow_live_query })
    advance(w, 105)
    assert.same({ name = "long", took_us = 600000 }, w.n1.host:status().slow_live_query)
    finish(w, w.n1)
    assert.matches("^ok", w.n1:answer(request))
    assert.same({ name = "long", took_us = 600000 }, w.n1.host:status().slow_live_query)
    w:advance(60000)
    assert.is_nil(w.n1.host:status().slow_live_query)
  end)

  it("is not counted as handed over if it ends within 10 ms", function()
    local w <close> = cluster()
    local query = w.n1:query "long"
    advance(w, 5)
    finish(w, w.n1)
    advance(w, 100)
    assert.same({ "ok answer 0 long", 0, "" }, { w.n1:answer(query), handed(w.n1), running(w) })
  end)

  for reason, options in pairs {
    ["it is a single node"] = { nodes = 1 },
    ["follower_reads is off"] = { settings = { follower_reads = 0 } },
  } do
    it("stays on the leader, ahead of later commands, if " .. reason, function()
      local w <close> = cluster(options)
      local query, command = ask(w.n1), w.n1:submit "c"
      advance(w, 1000)
      assert.same({ "n1", 0, 1 }, { running(w), handed(w.n1), w.n1:counters().long_calls })
      assert.is_nil(w.n1:answer(command))
      finish(w, w.n1)
      assert.same(
        { "ok answer 0 long", "ok done 1 c" },
        { w.n1:answer(query), w.n1:answer(command) }
      )
    end)
  end
end)

describe("several long queries at the leader", function()
  for _, case in ipairs {
    { voters = 2, replicas = 0, running = "n2" },
    { voters = 3, replicas = 0, running = "n2" },
    { voters = 4, replicas = 0, running = "n2" },
    { voters = 5, replicas = 0, running = "n2 n3" },
    { voters = 3, replicas = 2, running = "n2 n4 n5" },
    { voters = 1, replicas = 1, running = "n2" },
  } do
    local title = "run on %s in a cluster of %d voters and %d replicas, and are all answered"
    it(title:format(case.running, case.voters, case.replicas), function()
      local w <close> =
        cluster { nodes = case.voters + case.replicas, replicas = case.replicas }
      local queries = {}
      for i = 1, 5 do
        queries[i] = ask(w.n1, "long " .. i)
        w.n1:submit "c"
        advance(w, 400)
      end
      assert.equal(case.running, running(w))
      assert.equal("ok done 6 c", w.n1:request "c")

      for _ = 1, #queries do
        advance(w, running(w) == "" and 1000 or 0) -- A member rests after a long query.
        finish(w, w[running(w):match "%S+"])
      end
      for i, query in ipairs(queries) do
        assert.matches("^ok answer %d long " .. i, w.n1:answer(query))
      end
      assert.equal(5, handed(w.n1))
    end)
  end

  it("go to a replica before a voter", function()
    local w <close> = cluster { nodes = 4, replicas = 1 }
    ask(w.n1)
    assert.equal("n4", running(w))
  end)

  it("do not queue a medium query behind a long one while another voter is free", function()
    local w <close> = handed_over()
    local medium = ask(w.n1, "long 2")
    advance(w, 100)
    finish(w, w.n3)
    assert.same({ "ok answer 0 long 2", "n2" }, { w.n1:answer(medium), running(w) })
  end)

  it("avoid a follower that rests after a long query of its own", function()
    local w <close> = cluster()
    ask(w.n2)
    ask(w.n3)
    advance(w, 2000)
    w.n1:request "c"
    advance(w, 200)
    finish(w, w.n2)
    local medium = ask(w.n1, "long medium")
    assert.equal("n1 n3", running(w))
    finish(w, w.n1)
    assert.equal("ok answer 1 long medium", w.n1:answer(medium))
  end)

  it("take turns on the leader while both followers run their own", function()
    local w <close> = cluster()
    ask(w.n2)
    ask(w.n3)
    w.n1:query("long", { timeout_ms = 60000 })
    local medium = ask(w.n1, "long medium")
    advance(w, 400)
    finish(w, w.n1)
    assert.equal("ok answer 0 long medium", w.n1:answer(medium))
  end)

  it("return to a minority of the voters after both followers have been busy", function()
    local w <close> = handed_over()
    ask(w.n3, "long own")
    local function ask_beside_commands()
      ask(w.n1)
      w.n1:submit "c"
      advance(w, 400)
    end
    for _ = 1, 4 do
      ask_beside_commands()
    end
    for _ = 1, 6 do -- Each query that ends is followed by a new one.
      for id in running(w):gmatch "%S+" do
        finish(w, w[id])
        ask_beside_commands()
      end
      advance(w, 1000)
    end
    assert.equal("n2", running(w))
  end)

  it("do not begin again because their member has rejected another one", function()
    local w <close> = cluster { nodes = 2, replicas = 1 }
    assert.equal("ok", (w.n2:run_admin("config", { waiting_requests_max = 1 })))
    local first, second = ask(w.n1), ask(w.n1, "long 2")
    w.n1:submit "c"
    advance(w, 500)
    finish(w, w.n2)
    finish(w, w.n1)
    assert.same(
      { "ok answer 0 long", "ok answer 1 long 2" },
      { w.n1:answer(first), w.n1:answer(second) }
    )
  end)

  describe("while both followers run their own", function()
    local w, query
    before_each(function()
      w = cluster()
      ask(w.n2, "long 2")
      ask(w.n3, "long 3")
      query = ask(w.n1)
    end)
    after_each(function() w:__close() end)

    it("stay on the leader for as long as nothing waits there", function()
      advance(w, 2000)
      finish(w, w.n1)
      assert.same({ "ok answer 0 long", 0 }, { w.n1:answer(query), handed(w.n1) })
    end)

    it("leave the leader when a command has waited for 50 ms", function()
      local command = w.n1:submit "c"
      advance(w, 40)
      assert.equal("n1 n2 n3", running(w))
      advance(w, 30)
      assert.same({ "ok done 1 c", "n2 n3" }, { w.n1:answer(command), running(w) })
      finish(w, w.n2)
      advance(w, 200)
      finish(w, w.n2)
      assert.equal("ok answer 1 long", w.n1:answer(query))
    end)
  end)
end)

describe("a follower's stale query", function()
  local STALE = { kind = "query", stale = true }

  it("is answered by the leader while a handed query occupies the follower", function()
    local w <close> = handed_over()
    w.n1:request "c"
    assert.equal("ok answer 1 q", w.n2:request("q", STALE))
    assert.equal("n2", running(w))
  end)

  it("is answered by the follower again afterwards", function()
    local w <close> = handed_over()
    w.n2:request("q", STALE)
    finish(w, w.n2)
    advance(w, 300)
    w:isolate "n2"
    assert.equal("ok answer 0 q", w.n2:request("q", STALE))
  end)

  it("is answered by the follower if the leader falls silent after it was forwarded", function()
    local w <close> = handed_over()
    w:isolate "n2"
    local query = w.n2:query("q", { stale = true, timeout_ms = 5000 })
    advance(w, 4000)
    assert.equal("ok answer 0 q", w.n2:answer(query))
  end)

  it("is answered by a replica if the leader falls silent after it was forwarded", function()
    local w <close> = cluster { nodes = 4, replicas = 1 }
    ask(w.n1)
    w:isolate "n4"
    local query = w.n4:query("q", { stale = true, timeout_ms = 5000 })
    advance(w, 4000)
    assert.equal("ok answer 0 q", w.n4:answer(query))
  end)

  it("is answered by the follower if the cluster halts during the handed query", function()
    local w <close> = handed_over()
    local index = w.n1.host:status().last_index + 1
    for _, node in ipairs(w.nodes) do
      assert.equal("ok", (node:run_admin("halt", { index = index, force = true })))
    end
    w.n1:submit "c"
    advance(w, 300)
    local during = w.n2:query("q", { stale = true })
    advance(w, 10)
    finish(w, w.n2)
    advance(w, 10)
    assert.equal("ok answer 0 q", w.n2:answer(during))
    local forwards = w.n2:counters().forwards
    assert.equal("ok answer 0 q", w.n2:request("q", STALE))
    assert.equal(forwards, w.n2:counters().forwards)
  end)

  it("waits for a long query that a client has sent to that follower", function()
    local w <close> = cluster()
    ask(w.n2, "long", { stale = true })
    local query = w.n2:query("q", { stale = true })
    advance(w, 500)
    assert.same({ 0 }, { w.n2:counters().forwards, w.n2:answer(query) })
    finish(w, w.n2)
    assert.equal("ok answer 0 q", w.n2:answer(query))
  end)
end)

describe("a handed query", function()
  for fault, strike in pairs {
    ["falls silent"] = function(w) w:isolate "n2" end,
    ["is stopped"] = function(w) w.n2.host:stop() end,
  } do
    it("moves to another member if its member " .. fault, function()
      local w <close>, query = handed_over()
      strike(w)
      advance(w, 1500)
      assert.equal("ok done 1 c", w.n1:request "c")
      finish(w, w.n3)
      assert.same({ "ok answer 0 long", 1 }, { w.n1:answer(query), handed(w.n1) })
    end)
  end

  it("returns to the leader if no member is left to run it", function()
    local w <close> = cluster { nodes = 2, replicas = 1 }
    local query = ask(w.n1)
    assert.equal("n2", running(w))
    w.n2.host:stop()
    advance(w, 200)
    finish(w, w.n1)
    assert.equal("ok answer 0 long", w.n1:answer(query))
  end)

  it("returns to a leader that is cut off, if it is stale", function()
    local w <close>, query = handed_over { stale = true }
    w:isolate "n1"
    advance(w, 3000)
    finish(w, w.n1)
    assert.equal("ok answer 0 long", w.n1:answer(query))
  end)

  it("is sent again if its request is lost", function()
    local w <close> = cluster()
    local deliver = w.deliver
    function w.deliver(_, packet) return is_forward(packet) or deliver(w, packet) end
    local query = ask(w.n1)
    assert.same({ 1, "" }, { handed(w.n1), running(w) })
    w.deliver = nil
    advance(w, 1200)
    finish(w, w.n2)
    assert.equal("ok answer 0 long", w.n1:answer(query))
  end)

  it("runs again if its reply is lost", function()
    local w <close>, query = handed_over()
    w.n2.host:background_done()
    w.n2:iterate()
    assert.equal(1, #w:take(function(packet) return packet.kind == "forward_reply" end))
    advance(w, 1200)
    finish(w, w.n2)
    assert.equal("ok answer 0 long", w.n1:answer(query))
  end)

  it("ends on its member at its timeout", function()
    local w <close>, query = handed_over { timeout_ms = 700 }
    advance(w, 650)
    assert.equal("n2", running(w))
    advance(w, 50)
    local code, body = w.n1:reply_to(query)
    assert.same({ "timeout", "" }, { code, running(w) })
    assert.matches("until the request's timeout", body.message)
  end)

  it("ends on its member when its client has gone", function()
    local w <close>, query = handed_over()
    w.n1.host:cancel(query)
    advance(w, 10)
    assert.equal("", running(w))
    advance(w, 2000)
    assert.same({ "" }, { running(w), w.n1:answer(query) })
  end)

  it("ends on its member even if the note that withdraws it is lost", function()
    local w <close>, query = handed_over()
    w.n1.host:cancel(query)
    assert.equal(1, #w:take(function(packet) return packet.kind == "state_note" end))
    advance(w, 3200)
    assert.equal("", running(w))
  end)

  it("leaves the queue of a member that can no longer apply", function()
    local w <close> = cluster { nodes = 2, replicas = 1 }
    ask(w.n1)
    local queued = ask(w.n1, "long 2")
    w.n1:submit "c"
    advance(w, 200)
    w.n2.held = true -- Its disk stalls.
    w.n1:submit "c"
    advance(w, 3000)
    finish(w, w.n1)
    assert.equal("ok answer 2 long 2", w.n1:answer(queued))
  end)

  it("does not delay the stop of its member", function()
    local w <close> = handed_over()
    w.n2.host:stop()
    advance(w, 50)
    assert.same({ 1, "n3" }, { w.n2.stopped, running(w) })
  end)

  it("is still answered by a leader that stops gracefully", function()
    local w <close>, query = handed_over()
    w.n1.host:stop()
    advance(w, 300)
    assert.equal("n1", running(w))
    finish(w, w.n1)
    assert.equal("ok answer 0 long", w.n1:answer(query))
  end)

  it("ends on its member when the client of a forwarding follower has gone", function()
    local w <close> = cluster()
    ask(w.n2, "long 2")
    local query = ask(w.n2)
    assert.same({ 1, "n2 n3" }, { handed(w.n1), running(w) })
    w.n2.host:cancel(query)
    advance(w, 10)
    assert.equal("n2", running(w))
  end)

  it(
    "ends on its member when the leader is killed, and the next leader applies commands",
    function()
      local w <close> = handed_over()
      w.n1:request "c"
      w:kill "n1"
      advance(w, 2500)
      assert.equal("", running(w))
      assert.same({ "ok done 2 c", "ok done 3 c" }, { w.n2:request "c", w.n3:request "c" })
    end
  )

  it("makes its member unfit to lead while entries pile up there", function()
    local w <close> = cluster()
    w.n2.on_apply = function() w:pass(1) end
    w.n1:warm_up(20)
    ask(w.n1)
    w.n1:request "c"
    assert.equal("fit", w.n2.host:status().fitness)
    w.n1:warm_up(200)
    advance(w, 1000)
    assert.same(
      { "long_query", "fit" },
      { w.n2.host:status().fitness, w.n3.host:status().fitness }
    )
    finish(w, w.n2)
    advance(w, 100)
    assert.equal("fit", w.n2.host:status().fitness)
  end)

  for action, case in pairs {
    deploy = { { bundle = "version 2" }, function(node) return node.machine.version == 2 end },
    revoke = { { name = "ann" }, function(node) return node.host:revoked "ann" end },
  } do
    it("begins again after `" .. action .. "`, which its member must apply at once", function()
      local w <close>, query = handed_over()
      local arguments, has_applied = table.unpack(case)
      assert.equal("ok", (w.n1:run_admin(action, arguments)))
      advance(w, 300)
      assert.is_true(has_applied(w.n2))
      finish(w, w[running(w)])
      assert.same({ "ok answer 0 long", 1 }, { w.n1:answer(query), handed(w.n1) })
    end)
  end

  it("is answered after its member has become the leader", function()
    local w <close>, query = handed_over()
    local transfer = w.n1:admin("transfer", { id = "n2" })
    advance(w, 1000)
    assert.same({ "ok", "leader" }, { (w.n1:reply_to(transfer)), w.n2.role })
    assert.equal("ok done 1 c", w.n2:request "c")
    finish(w, w[running(w)])
    assert.matches("^ok answer %d long", w.n1:answer(query))
  end)
end)

describe("a long query whose member dies", function()
  -- Kills each node that runs the query for more than a moment, and returns their ids.
  local function kill_its_members(w)
    local killed = {}
    for _ = 1, 12 do
      for id in running(w):gmatch "%S+" do
        killed[#killed + 1] = id
        w:kill(id)
      end
      advance(w, 300)
    end
    return table.concat(killed, " ")
  end

  local function assert_rejected(node, query)
    local code, body = node:reply_to(query)
    assert.equal("too_large", code)
    assert.matches("a member was lost while it had this query", body.message)
  end

  for _, case in ipairs {
    { voters = 3, replicas = 0, killed = "n2" },
    { voters = 4, replicas = 0, killed = "n2" },
    { voters = 5, replicas = 0, killed = "n2 n3" },
    { voters = 1, replicas = 1, killed = "n2" },
    { voters = 1, replicas = 3, killed = "n2 n3" },
    { voters = 3, replicas = 1, killed = "n4 n2" },
  } do
    local title = "ends only %s of %d voters and %d replicas, and is rejected"
    it(title:format(case.killed, case.voters, case.replicas), function()
      local w <close> =
        cluster { nodes = case.voters + case.replicas, replicas = case.replicas }
      local query = ask(w.n1)
      assert.equal(case.killed, kill_its_members(w))
      assert_rejected(w.n1, query)
      assert.equal("ok done 1 c", w.n1:request "c")
    end)
  end

  it("is answered by another member if a majority would survive that one too", function()
    local w <close> = cluster { nodes = 5 }
    local query = ask(w.n1)
    w:kill "n2"
    advance(w, 200)
    finish(w, w.n3)
    assert.equal("ok answer 0 long", w.n1:answer(query))
  end)

  it("is not tried again in a cluster of five that had already lost a voter", function()
    local w <close> = cluster { nodes = 5 }
    w:isolate "n5"
    advance(w, 3000)
    local query = ask(w.n1)
    assert.equal("n2", kill_its_members(w))
    assert_rejected(w.n1, query)
  end)

  it("is answered if only the connection has broken", function()
    local w <close>, query = handed_over()
    w:lose("n1", "n2")
    advance(w, 300)
    assert.same({ "n2" }, { running(w), w.n1:answer(query) })
    finish(w, w.n2) -- Its reply is lost.
    w:connect_all()
    advance(w, 300)
    finish(w, w.n2)
    assert.equal("ok answer 0 long", w.n1:answer(query))
  end)

  it(
    "is rejected by a follower that has forwarded it, while short queries fail over",
    function()
      local w <close> = cluster { settings = { follower_reads = 0 } }
      local long = ask(w.n2)
      local short = ask(w.n2, "q")
      assert.equal("n1", kill_its_members(w))
      assert_rejected(w.n2, long)
      assert.equal("ok answer 0 q", w.n2:answer(short))
    end
  )

  it("goes to the next leader if it was forwarded in a cluster of five", function()
    local w <close> = cluster { nodes = 5, settings = { follower_reads = 0 } }
    local query = ask(w.n2)
    w:kill "n1"
    advance(w, 3000)
    finish(w, w[running(w)])
    assert.equal("ok answer 0 long", w.n2:answer(query))
  end)
end)

describe("a query whose client has stopped sending", function()
  for where, case in pairs {
    ["on a single node"] = { nodes = 1, at = "n1" },
    ["on the follower that it was sent to"] = { at = "n2" },
    ["on the member that it was handed to"] = { at = "n1" },
    ["elsewhere, because its follower is busy"] = { at = "n2", beside = "n2" },
  } do
    for when, delay_ms in pairs { ["at once"] = 0, later = 100 } do
      it(("ends if it runs long %s, and the client stopped %s"):format(where, when), function()
        local w <close> = cluster { nodes = case.nodes }
        if case.beside then ask(w[case.beside], "long 2") end
        local node = w[case.at]
        local query = node:query("long", { timeout_ms = 60000 })
        if delay_ms > 0 then advance(w, delay_ms) end
        node.host:client_ended(query)
        advance(w, 800)
        assert.is_nil(node:answer(query))
        advance(w, 300)
        local code, body = node:reply_to(query)
        assert.same({ "timeout", case.beside or "" }, { code, running(w) })
        assert.matches("had shut down its side", body.message)
      end)
    end
  end

  it("is answered if it is short, although it waits for a long command", function()
    local w <close> = cluster()
    w.n1:request "long"
    local queries = {}
    for _, node in ipairs(w.nodes) do
      queries[node] = node:query("q", { timeout_ms = 60000 })
      node.host:client_ended(queries[node])
    end
    advance(w, 2500)
    for _, node in ipairs(w.nodes) do
      finish(w, node)
    end
    advance(w, 200)
    for node, query in pairs(queries) do
      assert.equal("ok answer 1 q", node:answer(query))
    end
  end)
end)
