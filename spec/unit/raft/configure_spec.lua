-- Membership changes, following section 4 of Ongaro's dissertation. The known bugs are in
-- bugs/membership.lua.
local Cluster = require "support.units.raft.cluster"
local formats = require "native.formats"
local scene = require "support.units.raft.snapshot_scene"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local FIVE = { "a", "b", "c", "d", "e" }
local played = scenes.played

local function led(members, options)
  options = options or {}
  options.ids = options.ids or { "a", "b", "c", "d", "e" }
  options.members, options.uninitialized = members, {}
  local known = {}
  for _, list in pairs(members.voters and members or { members }) do
    for _, id in ipairs(list) do
      known[id] = true
    end
  end
  for _, id in ipairs(options.ids) do
    options.uninitialized[id] = not known[id]
  end
  local c = Cluster.new(options)
  c.watch_configurations = true
  c:elect "a"
  c:advance(2 * HEARTBEAT)
  return c
end

local function rejected(server, members, options)
  local before = server:status().last_index
  local code, rejection = server:configure(members, options)
  assert.equal(before, server:status().last_index)
  return { code, rejection }
end

describe("a membership change (§4.1)", function()
  it("takes effect at each server as soon as that server appends it", function()
    local c = led { "a", "b", "c" }
    local code, _, change = c.a:configure({ "a", "b", "c", "d" }, { forced = true })
    assert.same({ "ok", 2, 1 }, { code, change.index, change.term })
    assert.same({ "a", "b", "c", "d" }, c.a:status().configuration.voters)
    assert.is_true(c.a:status().configuration_pending)
    assert.same({ "a", "b", "c" }, c.b:status().configuration.voters)
    c:settle()
    assert.is_false(c.a:status().configuration_pending)
    for _, id in ipairs { "b", "c", "d" } do
      assert.same({ "a", "b", "c", "d" }, c[id]:status().configuration.voters)
    end
    assert.equal(2, c.d.applied)
  end)

  it("must name the configuration that it replaces, which its entry records", function()
    local c = led { "a", "b", "c" }
    assert.same({ "conflict", "stale" }, rejected(c.a, { "a", "b" }, { expected = 1 }))
    assert.equal("ok", (c.a:configure({ "a", "b" }, { expected = 0 })))
    c:settle()
    assert.same(
      { "conflict", "stale" },
      rejected(c.a, { "a", "b", "c" }, { expected = 0, forced = true })
    )
    assert.equal(
      "ok",
      (c.a:configure({ voters = { "a", "b" }, learners = { "c" } }, { expected = 2 }))
    )
    assert.same(
      { 3, 2 },
      { c.a:status().configuration_index, c.a:status().configuration.previous }
    )
  end)

  it("has no effect if another leader's entry replaces it", function()
    local c = led { "a", "b", "c" }
    c:isolate "a"
    local code, _, change = c.a:configure { "a", "b" }
    assert.equal("ok", code)
    c:elect "b"
    c:heal()
    c:advance(2 * HEARTBEAT)
    assert.same({ "a", "b", "c" }, c.a:status().configuration.voters)
    assert.not_equal(change.term, c.a.disk.log[change.index].term) -- how its owner knows
  end)

  it("is rejected by a follower, and by a server whose disk is full", function()
    local c = led { "a", "b", "c" }
    assert.same({ "not_leader", "not_leader" }, rejected(c.b, { "a", "b" }))
    c.a:propose "x"
    c.a:reject()
    assert.same({ "disk_full", "disk_full" }, rejected(c.a, { "a", "b" }))
  end)

  it("is rejected if it is malformed, changes nothing or leaves no voter", function()
    local c = led { "a", "b", "c" }
    assert.same(
      { "bad_request", "no_voters" },
      rejected(c.a, { voters = {}, learners = { "a", "b", "c" } })
    )
    assert.same({ "bad_request", "no_voters" }, rejected(c.a, { voters = {} }))
    assert.same({ "bad_request", "no_change" }, rejected(c.a, { "a", "b", "c" }))
    assert.same(
      { "bad_request", "malformed" },
      rejected(c.a, { voters = { "a", "b", "c" }, leaving = { "d" } })
    )
    assert.same(
      { "bad_request", "malformed" },
      rejected(c.a, { voters = { "a", "b" }, incarnations = { b = 0 } })
    )
    assert.same(
      { "bad_request", "incarnation" },
      rejected(c.a, { voters = { "a", "b", "c" }, incarnations = { b = 5 } })
    )
  end)

  it("can change only the addresses of servers", function()
    local c = led { "a", "b", "c" }
    assert.equal("ok", (c.a:configure { voters = { "a", "b", "c" }, ports = { b = 7777 } }))
    c:settle()
    assert.equal("127.0.0.1:7777", c.c:status().configuration.addresses.b)
    assert.same({ "leader", 3 }, { c.a:role(), #c.a:status().configuration.voters })
  end)

  it(
    "can grow a cluster from one server to five, and shrink it to another single server",
    function()
      local c = led { "a" }
      local members = { "a" }
      for _, id in ipairs { "b", "c", "d", "e" } do
        assert.equal("ok", (c:leader():configure { voters = members, learners = { id } }))
        c:advance(3 * HEARTBEAT)
        table.insert(members, id)
        assert.equal("ok", (c:leader():configure(members)))
        c:advance(3 * HEARTBEAT)
        c:leader():propose("with " .. id)
      end
      for _ = 1, 4 do
        c:advance(3 * HEARTBEAT)
        table.remove(members, 1)
        assert.equal("ok", (c:leader():configure(members)))
        c:advance(6 * T)
      end
      assert.same({ "e", { "e" } }, { c:leader().id, c.e:status().configuration.voters })
      assert.equal(c.e:status().commit_index, c.e.applied)
      for _, id in ipairs { "a", "b", "c", "d" } do
        assert.not_equal("leader", c[id]:role())
      end
    end
  )
end)

describe("a removed server (§4.2.3)", function()
  it("learns of its removal, and never campaigns", function()
    local c = led { "a", "b", "c" }
    assert.equal("ok", (c.a:configure { "a", "b" }))
    c:settle()
    assert.equal("departed", c.a:status().peers.c.membership)
    c:advance(2 * HEARTBEAT)
    assert.same(
      { { "a", "b" }, 2 },
      { c.c:status().configuration.voters, c.c:status().commit_index }
    )
    assert.is_nil(c.c.deadline_us and c.c:timer() and c.c.deadline_us)
    c:advance(8 * T)
    assert.same({ "follower", 1 }, { c.c:role(), c.c:status().term })
    assert.is_nil(c.a:status().peers.c) -- and not spoken to for ever
  end)

  it("that missed its removal gets no pre-votes, and does not depose the leader", function()
    local c = led { "a", "b", "c", "d" }
    c:isolate "d"
    assert.equal("ok", (c.a:configure { "a", "b", "c" }))
    c:settle()
    c:advance(6 * T) -- longer than it would have been told
    c:heal()
    c:advance(10 * T)
    assert.same({ "leader", 1 }, { c.a:role(), c.a:status().term })
    assert.same({ "pre-candidate", 1 }, { c.d:role(), c.d:status().term })
  end)

  it("that alone has the entry of its removal leads once more to commit it", function()
    local c = led { "a", "b" }
    assert.equal("ok", (c.a:configure { "b" }))
    c.a:persist()
    c:drop()
    c.a:restart()
    c:advance(8 * T)
    assert.same({ "leader", { "b" } }, { c.b:role(), c.b:status().configuration.voters })
    assert.equal("a", c.leaders[2])
    assert.not_equal("leader", c.a:role())
  end)
end)

describe("a learner (§4.2.1)", function()
  it("cannot be promoted without force until it has caught up", function()
    local c = led { "a", "b", "c" }
    for i = 1, 20 do
      c.a:propose("entry " .. i)
    end
    c:settle()
    -- not even a learner
    assert.same({ "unavailable", "not_caught_up" }, rejected(c.a, { "a", "b", "c", "d" }))
    c:cut("d", "a")
    assert.equal("ok", (c.a:configure { voters = { "a", "b", "c" }, learners = { "d" } }))
    c:settle()
    assert.same({ "unavailable", "not_caught_up" }, rejected(c.a, { "a", "b", "c", "d" }))
    c:heal()
    c:advance(2 * HEARTBEAT)
    local d = c.a:status().peers.d
    assert.same({ "learner", true, false, 22 }, { d.membership, d.caught_up, d.stuck, d.match })
    assert.is_true(d.rounds >= 1 and d.round_us < T)
    assert.equal("ok", (c.a:configure { "a", "b", "c", "d" }))
    c:settle()
    assert.equal("voter", c.a:status().peers.d.membership)
  end)

  it("catches up in rounds, and is caught up only after a short round", function()
    local c = Cluster.new {
      ids = { "a", "b" },
      run = { "a" },
      members = { voters = { "a" }, learners = { "b" } },
    }
    c:crown "a"
    c.a:persist()
    c.a:propose("x", "y")
    c.a:persist()
    local function b() return c.a:status().peers.b end
    local function later(us, match)
      c.now_us = c.now_us + us
      c:ack("b", "a", match)
    end
    later(2 * T, 1) -- the first round was for the one entry there was
    assert.same({ 1, 2 * T, false }, { b().rounds, b().round_us, b().caught_up })
    c.a:propose "z"
    later(HEARTBEAT, 2)
    assert.equal(1, b().rounds)
    later(HEARTBEAT, 3) -- what was there when the second began
    assert.same({ 2, 2 * HEARTBEAT, true }, { b().rounds, b().round_us, b().caught_up })
    later(HEARTBEAT, 4)
    assert.same({ 3, true }, { b().rounds, b().caught_up })
    c.a:timer_after(T)
    assert.is_false(b().caught_up) -- silent for an election timeout
  end)

  it("that accepts no entries is reported as stuck, and delays no commit", function()
    local c = led({ voters = { "a", "b", "c" }, learners = { "d" } })
    c.d.stuck = true
    c.a:propose "x"
    c:advance(2 * T)
    assert.same(
      { false, false },
      { c.a:status().peers.d.stuck, c.a:status().peers.d.caught_up }
    )
    c:advance(3 * T)
    assert.same({ true, 2 }, { c.a:status().peers.d.stuck, c.a:status().commit_index })
    assert.same({ "unavailable", "not_caught_up" }, rejected(c.a, { "a", "b", "c", "d" }))
    assert.equal("ok", (c.a:configure { "a", "b", "c" })) -- it may go
    c:settle()
    assert.is_false(c.a:status().configuration_pending)
  end)

  it("receives entries, but neither campaigns nor counts in a quorum", function()
    local c = led { voters = { "a", "b" }, learners = { "c" } }
    c:isolate "b"
    c.a:propose "x"
    c:settle()
    assert.same({ 1, 2 }, { c.a:status().commit_index, c.c:status().last_index })
    c:advance(3 * T)
    assert.not_equal("leader", c.a:role())
    assert.same({ "follower", 1 }, { c.c:role(), c.c:status().term })
  end)

  it("that was the leader steps down once its demotion is committed", function()
    local c = led { "a", "b", "c" }
    assert.equal("ok", (c.a:configure { voters = { "b", "c" }, learners = { "a" } }))
    c:settle()
    assert.equal("follower", c.a:role())
    local leader = c:leader()
    leader:propose "x"
    c:advance(2 * HEARTBEAT)
    assert.same({ leader.id, leader.applied }, { c.a:status().leader, c.a.applied })
    assert.equal("learner", leader:status().peers.a.membership)
  end)
end)

describe("a change of several voters at once (§4.3)", function()
  it("goes through a joint configuration, which the leader ends automatically", function()
    local c = led { "a", "b", "c" }
    assert.equal("ok", (c.a:configure({ "a", "d", "e" }, { forced = true })))
    local joint = c.a:status().configuration
    assert.same(
      { { "a", "d", "e" }, { "a", "b", "c" }, { "b", "c" } },
      { joint.voters, joint.outgoing, joint.leaving }
    )
    assert.equal("127.0.0.1:" .. 5000 + ("b"):byte(), joint.addresses.b)
    assert.same({ "unavailable", "pending" }, rejected(c.a, { "a", "d" }))
    c:settle()
    local status = c.a:status()
    assert.same({ { "a", "d", "e" }, {}, {}, 3 }, {
      status.configuration.voters,
      status.configuration.outgoing,
      status.configuration.leaving,
      status.configuration_index,
    })
    assert.is_false(status.configuration_pending)
    c:advance(2 * HEARTBEAT)
    for _, id in ipairs { "b", "c" } do -- they know that they are gone
      assert.same(
        { { "a", "d", "e" }, 3 },
        { c[id]:status().configuration.voters, c[id]:status().commit_index }
      )
    end
  end)

  it(
    "needs both majorities to commit or read, and the old majority to elect a leader",
    function()
      for _, lost in ipairs { { "b", "c" }, { "d", "e" } } do
        local c = led { "a", "b", "c" }
        for _, id in ipairs(lost) do
          c:isolate(id)
        end
        assert.equal("ok", (c.a:configure({ "a", "d", "e" }, { forced = true })))
        c:settle()
        c.a:read(1)
        c:settle()
        assert.same({ 1, 2 }, { c.a:status().commit_index, c.a:status().last_index })
        assert.is_nil(c.a.reads[1])
        c:advance(6 * T)
        local goes_on = lost[1] == "d" -- b and c do not have it yet: they go on as they were
        assert.same(goes_on, c:leader() ~= nil)
        assert.equal("failed", c.a.reads[1])
        c:heal()
        c:advance(6 * T)
        local voters = goes_on and { "a", "b", "c" } or { "a", "d", "e" } -- the leader ends it
        assert.same(voters, c:leader():status().configuration.voters)
        assert.same({}, c:leader():status().configuration.outgoing)
      end
    end
  )

  it("is completed by the next leader if the first one crashes", function()
    local c = led { "a", "b", "c" }
    assert.equal("ok", (c.a:configure({ "b", "c", "d", "e" }, { forced = true })))
    for _ = 1, 2 do
      c:deliver(function(message) return message.type == "append" end)
      for _, id in ipairs { "a", "b", "c", "d", "e" } do
        if #c[id].writes > 0 then c[id]:persist() end
      end
    end
    c.a:crash()
    c:drop()
    c:advance(6 * T)
    local configuration = c:leader():status().configuration
    assert.same(
      { { "b", "c", "d", "e" }, {} },
      { configuration.voters, configuration.outgoing }
    )
    assert.not_equal("a", c:leader().id)
  end)

  it("is rolled back entirely if its joint entry is overwritten", function()
    local c = led { "a", "b", "c" }
    c:isolate "a"
    assert.equal("ok", (c.a:configure({ "a", "d", "e" }, { forced = true })))
    c:elect "b"
    c:heal()
    c:advance(2 * HEARTBEAT)
    assert.same({ { "a", "b", "c" }, {}, {} }, {
      c.a:status().configuration.voters,
      c.a:status().configuration.outgoing,
      c.a:status().configuration.leaving,
    })
  end)

  it("can replace every server, including the leader", function()
    local c = led({ "a", "b" }, { ids = { "a", "b", "c", "d" } })
    assert.equal("ok", (c.a:configure({ "c", "d" }, { forced = true })))
    c:settle()
    assert.truthy(
      c:leader() and c:leader().id:match "[cd]",
      "it transfers leadership to one of them at once"
    )
    local leader, term = c:leader(), c:leader():status().term
    leader:propose "x"
    c:advance(8 * T)
    assert.same({ leader.id, term }, { c:leader().id, c:leader():status().term }) -- undisturbed
    assert.same(
      { "follower", term },
      { c.a:role(), c[leader.id == "c" and "d" or "c"]:status().term }
    )
  end)
end)

local function peer(c, id) return c.a:status().peers[id] end

-- Makes a the leader of scripted peers, which have acknowledged its NOOP.
local function leader(members, ids)
  local c = Cluster.new { ids = ids or FIVE, run = { "a" }, members = members }
  c:crown "a"
  c.a:persist()
  for _, id in ipairs(ids or FIVE) do
    if peer(c, id) then c:ack(id, "a", 1) end
    c:take(id)
  end
  return c
end

-- a, the only voter, has just become the leader, and c is a learner.
local function teacher()
  local c = Cluster.new {
    ids = { "a", "c" },
    run = { "a" },
    members = { voters = { "a" }, learners = { "c" } },
  }
  c:crown "a"
  c.a:persist()
  c.since_us = c.now_us
  return c
end

local function change(c, members, by, options)
  local code, rejection = c.a:configure(members, options)
  assert.equal("ok", code, rejection)
  c.a:persist()
  for _, id in ipairs(by) do
    c:ack(id, "a", c.a:status().last_index)
  end
  assert.equal(c.a:status().last_index, c.a:status().commit_index)
end

describe("a learner", function()
  it("has not caught up before it completes its first round", function()
    local c = leader({ "a", "b", "c" })
    for i = 1, 5 do
      c.a:propose("x" .. i)
    end
    change(c, { voters = { "a", "b", "c" }, learners = { "d" } }, { "b", "c" })
    c.a:receive {
      type = "append_result",
      from = "d",
      term = 1,
      success = false,
      prev_index = peer(c, "d").next - 1,
      last_index = 0,
      conflict_index = 1,
    }
    assert.same({ 0, false }, { peer(c, "d").rounds, peer(c, "d").caught_up })
    local code, rejection = c.a:configure { "a", "b", "c", "d" }
    assert.same({ "unavailable", "not_caught_up" }, { code, rejection })
    c:ack("d", "a", 7)
    assert.same({ 1, true }, { peer(c, "d").rounds, peer(c, "d").caught_up })
    assert.equal("ok", (c.a:configure { "a", "b", "c", "d" }))
  end)

  it("has caught up if its last round took less than an election timeout", function()
    for _, took_us in ipairs { T - 1, T } do
      local c = teacher()
      c.now_us = c.since_us + took_us
      c:ack("c", "a", 1)
      assert.equal(took_us, peer(c, "c").round_us)
      c.a:propose "more"
      assert.equal(took_us < T, peer(c, "c").caught_up)
      c:close()
    end
  end)

  it("is no longer caught up once a round has lasted an election timeout", function()
    local c = teacher()
    c:ack("c", "a", 1)
    c.a:propose "more"
    local began_us = c.now_us
    for _, passed_us in ipairs { T - 1, T } do
      c.now_us = began_us + passed_us
      c:ack("c", "a", 1)
      assert.equal(passed_us < T, peer(c, "c").caught_up)
    end
  end)

  it("is stuck after four election timeouts without accepting a missing entry", function()
    local c = teacher()
    c:ack("c", "a", 1)
    c.a:timer_after(9 * T)
    assert.is_false(peer(c, "c").stuck) -- it lacks nothing
    c.a:propose "more"
    local began_us = c.now_us
    for _, passed_us in ipairs { 4 * T - 1, 4 * T } do
      c.now_us = began_us + passed_us
      c:ack("c", "a", 1)
      assert.equal(passed_us == 4 * T, peer(c, "c").stuck)
    end
    c:ack("c", "a", 2)
    assert.is_false(peer(c, "c").stuck)
  end)

  it("whose response has a higher term does not make a follower campaign", function()
    local c = Cluster.new {
      ids = { "a", "b", "c" },
      run = { "a" },
      members = { voters = { "a", "b" }, learners = { "c" } },
    }
    c:append("b", "a", 1, {}, 0, 0)
    c.a:receive {
      type = "append_result",
      from = "c",
      term = 7,
      success = false,
      prev_index = 0,
      last_index = 0,
    }
    c.a:persist()
    assert.same(
      { "follower", 7, 0 },
      { c.a:role(), c.a:status().term, #c:take("b", "request_vote") }
    )
  end)
end)

describe("a server without an address", function()
  it("cannot be added to the configuration", function()
    local c = leader({ "a", "b", "c" })
    local with_d = { voters = { "a", "b", "c" }, learners = { "d" } }
    local wanted = formats.configuration_decode(Cluster.configuration(with_d))
    wanted.servers[4].addresses = {}
    local event =
      { type = "configure", wanted = formats.configuration_encode(wanted), expected = 0 }
    assert.same({ "bad_request", "malformed" }, { c.a:event(event), event.rejection })
    assert.equal(1, c.a:status().last_index)
    assert.equal("ok", (c.a:configure(with_d)))
  end)
end)

describe("servers that are removed one after another", function()
  it("are each sent messages for exactly four more election timeouts", function()
    local c = leader()
    change(c, { "a", "b", "c", "d" }, { "b", "c" })
    local first_us = c.now_us
    local function live(until_us)
      while c.now_us < until_us do
        c.now_us = math.min(until_us, c.now_us + HEARTBEAT)
        for _, id in ipairs { "b", "c" } do
          c:ack(id, "a", c.a:status().last_index)
        end
        c.a:timer()
      end
    end
    live(first_us + T)
    change(c, { "a", "b", "c" }, { "b", "c" })
    local second_us = c.now_us
    assert.same(
      { "departed", "departed" },
      { peer(c, "d").membership, peer(c, "e").membership }
    )
    live(first_us + 4 * T - 1)
    assert.same(
      { "departed", "departed" },
      { peer(c, "d").membership, peer(c, "e").membership }
    )
    live(first_us + 4 * T)
    assert.equal("departed", peer(c, "d").membership)
    assert.is_nil(peer(c, "e"))
    c:take "d"
    c:take "e"
    live(second_us + 4 * T - 1)
    assert.is_true(#c:take "d" > 0)
    live(second_us + 4 * T)
    assert.is_nil(peer(c, "d"))
    c:take "d"
    live(second_us + 5 * T)
    assert.same({ 0, 0 }, { #c:take "d", #c:take "e" })
  end)

  it("must be added as learners before they vote again, even if they lack nothing", function()
    local c = leader()
    change(c, { "a", "b", "c", "d" }, { "b", "c", "e" })
    assert.same({ "departed", true }, { peer(c, "e").membership, peer(c, "e").caught_up })
    local code, rejection = c.a:configure(FIVE)
    assert.same({ "unavailable", "not_caught_up" }, { code, rejection })
  end)
end)

describe("removing one voter", function()
  it("needs no joint configuration, whatever the number of learners", function()
    local c = leader { voters = { "a", "b", "c" }, learners = { "d", "e" } }
    assert.equal("ok", (c.a:configure { voters = { "a", "b" }, learners = { "d", "e" } }))
    assert.same(
      { {}, { "a", "b" } },
      { c.a:status().configuration.outgoing, c.a:status().configuration.voters }
    )
  end)
end)

describe("a joint configuration", function()
  it("shows a removed voter as leaving until the final configuration", function()
    local c = leader({ voters = { "a", "b", "c" }, learners = { "d" } })
    assert.equal("ok", (c.a:configure({ voters = { "a", "b", "d" }, learners = { "e" } })))
    local memberships = {}
    for id, status in pairs(c.a:status().peers) do
      memberships[id] = status.membership
    end
    assert.same({ b = "voter", c = "leaving", d = "voter", e = "learner" }, memberships)
    c.a:persist()
    for _, id in ipairs { "b", "c", "d" } do
      c:ack(id, "a", 2)
    end
    assert.equal("departed", peer(c, "c").membership)
  end)

  it("is pending at a follower until the final configuration is committed", function()
    local log = Cluster.log({ 1, 1, 1 }, {
      [2] = Cluster.configuration_entry(
        1,
        { voters = { "a", "d" }, leaving = { "b", "c" }, outgoing = { "a", "b", "c" } }
      ),
      [3] = Cluster.configuration_entry(1, { "a", "d" }),
    })
    local c =
      Cluster.new { ids = { "a", "b", "c", "d" }, members = { "a", "b", "c" }, run = { "a" } }
    c:append("b", "a", 1, log, 0, 2)
    c.a:persist()
    assert.is_true(c.a:status().configuration_pending)
    c:append("b", "a", 1, log, 2, 0, { commit = 2 })
    assert.same({ 2, true }, { c.a:status().commit_index, c.a:status().configuration_pending })
    c:append("b", "a", 1, log, 2, 1, { commit = 2 })
    c.a:persist()
    assert.is_true(c.a:status().configuration_pending)
    c:append("b", "a", 1, log, 3, 0, { commit = 3 })
    assert.is_false(c.a:status().configuration_pending)
  end)

  it("lets an outgoing voter that is listed only by id vote and campaign", function()
    local members = { voters = { "b", "c" }, outgoing = { "a", "b", "d" } }
    local c = Cluster.new {
      ids = { "a", "b", "c", "d" },
      run = { "a" },
      members = members,
      disks = { a = { incarnation = 5 } },
    }
    c:timeout "a"
    assert.equal("pre-candidate", c.a:role())
    assert.equal(1, #c:take("d", "request_vote"))
    c.a:receive { type = "vote", from = "d", term = 6, granted = false }
    assert.same({ "follower", 6 }, { c.a:role(), c.a:status().term })
  end)
end)

describe("a leader", function()
  it("has no lease while the target of a transfer catches up", function()
    local c = Cluster.new { ids = scene.MEMBERS, settings = { leases = true } }
    c:elect "a"
    c:advance(2 * Cluster.HEARTBEAT)
    c.a:propose "x"
    assert.is_true(c.a:status().lease_until_us > c.now_us)
    c.a:transfer "b"
    assert.equal(0, c.a:status().lease_until_us)
  end)

  it(
    "keeps a removed server as a peer until the removal is committed, however long that takes",
    function()
      local c = scenes.leader()
      assert.equal("ok", (c.a:configure { "a", "b" }))
      c.a:persist()
      c.now_us = c.now_us + 100 * T
      c:ack("b", "a", 1)
      c:ack("b", "a", 2)
      assert.is_true(#c:take("c", "append") > 0)
    end
  )

  it("sends a first heartbeat to a voter whose demotion it is withholding", function()
    local demotion =
      Cluster.configuration_entry(1, { voters = { "a", "b" }, learners = { "c" } })
    local c = played { disks = { a = { log = Cluster.log({ 1 }, { demotion }) } } }
    c:crown "a"
    assert.same({}, c:take("c", "append")[1].entries)
  end)

  it("accepts a SKIP entry while it is overloaded", function()
    local SKIP = 7
    local c = scenes.leader { settings = { uncommitted_bytes_max = 1 } }
    c.a:propose "x"
    assert.equal("overloaded", (c.a:propose "y"))
    assert.equal(
      "ok",
      (c.a:event { type = "propose", entries = { { type = SKIP, payload = "" } } })
    )
  end)
end)
