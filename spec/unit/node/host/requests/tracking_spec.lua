-- Tests that a follower finds the outcome of a forwarded plain command in the log.
local divergence = require "unit.node.host.divergence_support"
local snapshots = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local function cluster()
  local w = world.new { nodes = 3, settings = snapshots.NEVER }
  w:bootstrap():elect "n1"
  w:advance(150)
  return w
end

-- Submits a command to n2. Returns its request id, and the undelivered packet for the leader.
local function forward(w, body)
  local request = w.n2:submit(body or "x", { timeout_ms = 60000 })
  w.n2:iterate()
  return request, w:take_forwards("n2")[1]
end

-- Lets n1 propose the forwarded command, and the followers store it. They learn of no commit.
local function replicate(w, packet)
  w:deliver(packet)
  w.n1:iterate()
  w:deliver_all()
  w:isolate "n1"
  w:settle()
end

local function fail_over(w, next_leader)
  w:kill "n1"
  w.n2.host:peer_gone "n1"
  w:elect(next_leader)
  w:advance(150)
end

-- Returns n2's answer, and how many commands n3 has applied.
local function outcome(w, request) return { w.n2:answer(request), #w.n3.machine.commands } end

local LEVEL = require("moonclave.channel").level_max
local SAME, NEWER =
  { level_min = LEVEL, level_max = LEVEL }, { level_min = LEVEL, level_max = LEVEL + 1 }

-- Lets n2, which runs `release`, apply its command. Returns the world, the request id and the
-- leader's reply, which is not delivered.
local function apply_before_reply(release)
  local w = divergence.cluster("n2", { n1 = SAME, n2 = release or SAME, n3 = SAME })
  local deliver, reply = w.deliver, nil
  function w.deliver(_, packet)
    if packet.kind ~= "forward_reply" then return deliver(w, packet) end
    reply = packet
  end
  local request = w.n2:submit("x", { timeout_ms = 60000 })
  w:advance(200)
  w.deliver = deliver
  assert.equal(4, #w.n2.machine.commands)
  return w, request, reply
end

describe("a forwarded command without a key", function()
  for _, next_leader in ipairs { "n2", "n3" } do
    it(
      "is sent again if its leader died without it, and " .. next_leader .. " leads",
      function()
        local w <close> = cluster()
        local request = forward(w)
        fail_over(w, next_leader)
        assert.same({ "ok done 1 x", 1 }, outcome(w, request))
      end
    )

    it("is answered from the log if " .. next_leader .. " commits its entry", function()
      local w <close> = cluster()
      local request, packet = forward(w)
      replicate(w, packet)
      fail_over(w, next_leader)
      assert.same({ "ok done 1 x", 1 }, outcome(w, request))
      assert.equal(1, w.n2:counters().forwards)
    end)
  end

  it("gets the app's rejection from the log", function()
    local w <close> = cluster()
    local request, packet = forward(w, "reject x")
    replicate(w, packet)
    fail_over(w, "n3")
    assert.same({ "rejected", 1 }, outcome(w, request))
  end)

  it("waits for an election that takes many election timeouts", function()
    local w <close> = cluster()
    local request = forward(w)
    w:isolate "n1"
    w:isolate "n3"
    w:advance(10000)
    w:heal "n3"
    w:advance(5000)
    assert.same({ "ok done 1 x", 1 }, outcome(w, request))
  end)

  it("has an unknown outcome at its deadline if no leader is elected", function()
    local w <close> = cluster()
    local request = forward(w)
    w:kill "n1"
    w:kill "n3"
    w:advance(59999)
    assert.is_nil(w.n2:answer(request))
    w:advance(2)
    assert.equal("timeout", w.n2:answer(request))
  end)

  it("is answered from the log if the leader replies that the outcome is unknown", function()
    local w <close> = cluster()
    local request, packet = forward(w)
    replicate(w, packet)
    w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "timeout", "")
    fail_over(w, "n3")
    assert.same({ "ok done 1 x", 1 }, outcome(w, request))
  end)

  it("does not wait for the log once the follower's disk is full too", function()
    local w <close> = cluster()
    local request, packet = forward(w)
    w:deliver(packet)
    w.n1:iterate()
    w:deliver_all()
    w.n2.host:forward_reply(w.n1:identity(), packet.request_id, "commit_unknown", "")
    w.n2:iterate()
    w.n2:reject()
    w:pass(1000)
    w.n2:iterate()
    assert.equal("commit_unknown", w.n2:answer(request))
  end)

  it("is not proposed if it arrives when the same node leads in a later term", function()
    local w <close> = cluster()
    local request, late = forward(w)
    for _, id in ipairs { "n3", "n1" } do
      w.n1:admin("transfer", { id = id })
      w:advance(300)
      assert.is_true(w[id].host:is_leader())
    end
    w:deliver(late)
    w:advance(300)
    assert.same({ "ok done 1 x", 1 }, outcome(w, request))
  end)

  it("has an unknown outcome if the follower gets a snapshot instead of its entry", function()
    local w <close> = cluster()
    local request, packet = forward(w)
    w:deliver(packet)
    w:lose("n1", "n2")
    w:isolate "n2"
    w:advance(150)
    w.n1:admin("transfer", { id = "n3" })
    w:advance(5000)
    assert.equal("ok", (w.n3:run_admin "snapshot"))
    assert.is_nil(w.n2:answer(request))
    w:heal "n2"
    w:advance(3000)
    assert.equal(1, w.n2:logged "starts from the snapshot")
    assert.same({ "timeout", 1 }, outcome(w, request))
  end)

  it("is neither answered from a diverged state nor sent again", function()
    local w <close> = divergence.cluster "n2"
    w.n2.muted = true
    divergence.outvote(w.n2)
    local before = #w.n3.machine.commands
    local request, packet = forward(w)
    replicate(w, packet)
    fail_over(w, "n3")
    w:advance(1000)
    assert.same({ "timeout", before + 1 }, outcome(w, request))
  end)

  describe("that the follower has applied before the leader's reply arrives", function()
    it("gets the leader's result, which may differ from the follower's", function()
      local w <close>, request, reply = apply_before_reply()
      w:advance(5000)
      assert.is_nil(w.n2:answer(request))
      w.n2.host:forward_reply(w.n1:identity(), reply.request_id, "rejected", "")
      assert.same({ "rejected", 4 }, outcome(w, request))
    end)

    it("gets the follower's result if the leader dies", function()
      local w <close>, request = apply_before_reply()
      w:kill "n1"
      w:advance(5000)
      assert.same({ "ok done 4 x", 4 }, outcome(w, request))
    end)

    it("gets the follower's result if the connection breaks and the leader stays", function()
      local w <close>, request = apply_before_reply()
      w:lose("n1", "n2")
      w:advance(1500)
      assert.is_true(w.n1.host:is_leader())
      assert.same({ "ok done 4 x", 4 }, outcome(w, request))
    end)

    it("gets the follower's result if only the connection from the leader breaks", function()
      local w <close>, request = apply_before_reply()
      w.n2.host:peer_replies_lost "n1"
      w:advance(1500)
      assert.same({ "ok done 4 x", 4 }, outcome(w, request))
    end)

    it("gets the follower's result at its deadline if the reply never comes", function()
      local w <close>, request = apply_before_reply()
      w:advance(60000)
      assert.same({ "ok done 4 x", 4 }, outcome(w, request))
    end)

    it("does not get the follower's result once the follower's state is outvoted", function()
      local w <close>, request = apply_before_reply()
      w.n2.muted = true
      divergence.outvote(w.n2)
      w:kill "n1"
      w:advance(5000)
      assert.same({ "timeout", 4 }, outcome(w, request))
    end)

    it("gets the follower's result as soon as the term changes", function()
      local w <close>, request = apply_before_reply()
      w.n1:admin("transfer", { id = "n3" })
      w:advance(200)
      assert.is_true(w.n3.host:is_leader())
      assert.same({ "ok done 4 x", 4 }, outcome(w, request))
    end)

    it("is reported in the order of the log if the follower is outvoted afterwards", function()
      local w <close> = divergence.cluster("n2", { n1 = SAME, n2 = SAME, n3 = SAME })
      local _, second = forward(w)
      local _, first = forward(w)
      local deliver = w.deliver
      function w.deliver(_, packet)
        if packet.kind ~= "forward_reply" then deliver(w, packet) end
      end
      w:deliver(first)
      w:deliver(second)
      w:advance(200)
      w.n1:admin("transfer", { id = "n3" })
      w:advance(200)
      w.n2.muted = true
      divergence.outvote(w.n2)
      assert.equal(
        1,
        w.n2:logged "at entry 6 with ok, and the repair may undo that outcome; 1 later"
      )
    end)
  end)

  describe("on a follower with another release than the leader's", function()
    it("gets the leader's result, even if the follower has its own first", function()
      local w <close>, request, reply = apply_before_reply(NEWER)
      assert.is_nil(w.n2:answer(request))
      w:deliver(reply)
      assert.same({ "ok done 4 x", 4 }, outcome(w, request))
    end)

    it("does not make the follower dispute the majority's state", function()
      local w <close> = apply_before_reply(NEWER)
      w.n2.muted = true
      divergence.outvote(w.n2)
      assert.equal("diverged", divergence.consistency(w.n2))
    end)

    it("is not sent again if the leader's result is lost", function()
      local w <close>, request = apply_before_reply(NEWER)
      w:kill "n1"
      w:advance(5000)
      assert.same({ "timeout", 4 }, outcome(w, request))
    end)
  end)
end)
