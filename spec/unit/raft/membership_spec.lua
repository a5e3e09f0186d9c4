-- Configurations in the log: they take effect when appended, are rolled back when truncated, and
-- are restored after a restart.
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local HEARTBEAT = Cluster.HEARTBEAT

local function log_with(terms, index, members)
  return Cluster.log(terms, { [index] = Cluster.configuration_entry(terms[index], members) })
end

local function played(disk, members)
  return Cluster.new {
    ids = { "a", "b", "c" },
    run = { "a" },
    members = members,
    disks = { a = disk },
  }
end

describe("a configuration entry", function()
  it("takes effect and is reported when it is appended, before it is durable", function()
    local c = played()
    local log = log_with(
      { 1, 1, 1 },
      2,
      { voters = { "a", "b", "c", "d" }, learners = { "e" } }
    )
    c:append("b", "a", 1, log, 0, 3)
    local status = c.a:status()
    assert.same(
      { 2, 3, 0 },
      { status.configuration_index, status.last_index, status.commit_index }
    )
    assert.same(
      { { "a", "b", "c", "d" }, { "e" } },
      { status.configuration.voters, status.configuration.learners }
    )
    assert.same(
      { 2, { "e" } },
      { c.a.last_configuration.index, c.a.last_configuration.configuration.learners }
    )
  end)

  it("is rolled back to the previous configuration when it is truncated", function()
    local c = played()
    c:append("b", "a", 1, log_with({ 1, 1, 1 }, 2, { "a" }), 0, 3)
    assert.same({ "a" }, c.a:status().configuration.voters)
    c:append("b", "a", 2, Cluster.log { 1, 2 }, 1, 1)
    assert.same(
      { { "a", "b", "c" }, 0 },
      { c.a:status().configuration.voters, c.a:status().configuration_index }
    )
    assert.equal(0, c.a.last_configuration.index)
  end)

  it("survives a restart, whether or not it is committed (bug 13)", function()
    local c = played { log = log_with({ 1, 1, 1 }, 2, { "a", "b" }) }
    assert.same(
      { { "a", "b" }, 2 },
      { c.a:status().configuration.voters, c.a:status().configuration_index }
    )
    assert.equal(2, c.a.last_configuration.index)
    c:append("b", "a", 2, Cluster.log { 1, 2 }, 1, 1) -- nor is the one before it
    assert.same({ "a", "b", "c" }, c.a:status().configuration.voters)
  end)

  it("counts in an election before it is committed or applied (bugs 14, 16)", function()
    local log = log_with({ 1, 1 }, 2, { "a", "b", "c", "d", "e" })
    local c = Cluster.new {
      ids = { "a", "b", "c", "d", "e" },
      run = { "a" },
      members = { "a", "b", "c" },
      disks = { a = { log = log } },
    }
    c:timeout "a"
    assert.equal(1, #c:take("d", "request_vote"))
    c.a:receive { type = "vote", from = "b", term = 2, pre = true, granted = true }
    assert.equal("pre-candidate", c.a:role())
    c.a:receive { type = "vote", from = "d", term = 2, pre = true, granted = true }
    c.a:persist()
    c.a:receive { type = "vote", from = "b", term = 2, granted = true }
    c.a:receive { type = "vote", from = "e", term = 2, granted = true }
    assert.equal("leader", c.a:role())
    c.a:persist()
    c:ack("b", "a", 3)
    assert.equal(0, c.a:status().commit_index)
    c:ack("e", "a", 3)
    assert.equal(3, c.a:status().commit_index)
  end)

  it("that removes a server's vote stops its campaigns only once it is committed", function()
    for _, members in ipairs { { "b", "c" }, { voters = { "b", "c" }, learners = { "a" } } } do
      local c = played()
      local log = log_with({ 1 }, 1, members)
      c:append("b", "a", 1, log, 0, 1)
      c.a:persist()
      -- it may be the only one that has the entry: nobody else could be elected against its log
      c:timeout "a"
      assert.equal("pre-candidate", c.a:role())
      c.a:receive { type = "vote", from = "b", term = 2, pre = true, granted = true }
      assert.equal("pre-candidate", c.a:role()) -- but its own vote does not count
      c:append("b", "a", 1, log, 1, 0, { commit = 1 })
      c:timeout "a"
      assert.equal("follower", c.a:role())
    end
  end)

  it(
    "that lists an earlier incarnation of a server does not let that server campaign",
    function()
      for incarnation, role in pairs { [1] = "leader", [2] = "follower" } do
        -- it names a as 1
        local c = played { log = log_with({ 1, 1 }, 2, { "a" }), incarnation = incarnation }
        if incarnation == 2 then c:timeout "a" end
        c.a:persist()
        assert.equal(role, c.a:role())
      end
    end
  )

  it(
    "may promote a learner that has the whole log, however long its last round took",
    function()
      local c = Cluster.new {
        ids = { "a", "b", "c" },
        run = { "a" },
        members = { voters = { "a" }, learners = { "c" } },
      }
      local function caught_up() return c.a:status().peers.c.caught_up end
      c:elect "a"
      assert.is_false(caught_up())
      c:advance(3 * Cluster.T, false)
      c:ack("c", "a", 1)
      assert.is_true(c.a:status().peers.c.round_us > Cluster.T)
      assert.is_true(caught_up())
      c.a:propose "x" -- from here on it is to be seen
      assert.is_false(caught_up())
    end
  )

  it("makes an uninitialized server a member, and starts its election timeout", function()
    local c = played(nil, false)
    assert.is_nil(c.a.deadline_us)
    c:append("b", "a", 1, log_with({ 1 }, 1, { "a", "b", "c" }), 0, 1)
    c.a:persist()
    assert(c.a.deadline_us)
    c:timeout "a"
    assert.equal("pre-candidate", c.a:role())
  end)

  it("that cannot be decoded stops the server", function()
    local c = played()
    local log = Cluster.log(
      { 1 },
      { { type = Cluster.TYPE.configuration, payload = "no configuration" } }
    )
    local code, text = c:append("b", "a", 1, log, 0, 1)
    assert.equal("corrupt", code)
    assert(text:find("configuration entry 1", 1, true), text)
  end)
end)

describe("learners", function()
  it("receive entries, but do not count towards a commit", function()
    local c = Cluster.new {
      ids = { "a", "b", "c", "d" },
      run = { "a" },
      members = { voters = { "a", "b" }, learners = { "c", "d" } },
    }
    c:crown "a"
    c.a:persist()
    assert.equal(1, #c:take("c", "append"))
    c:ack("c", "a", 1)
    c:ack("d", "a", 1)
    assert.equal(0, c.a:status().commit_index)
    c:ack("b", "a", 1)
    assert.equal(1, c.a:status().commit_index)
  end)
end)

describe("in a joint configuration,", function()
  local members = { voters = { "a", "d", "e" }, outgoing = { "a", "b", "c" } }

  it("a candidate asks both sets of voters, and needs both majorities", function()
    local c =
      Cluster.new { ids = { "a", "b", "c", "d", "e" }, run = { "a" }, members = members }
    c:timeout "a"
    for _, id in ipairs { "b", "c", "d", "e" } do
      assert.equal(1, #c:take(id, "request_vote"), id)
    end
    local function grant(from, pre)
      c.a:receive { type = "vote", from = from, term = 1, pre = pre, granted = true }
    end
    grant("d", true)
    grant("e", true)
    assert.equal("pre-candidate", c.a:role())
    grant("b", true)
    assert.equal("candidate", c.a:role())
    c.a:persist()
    grant("b")
    grant("c")
    assert.equal("candidate", c.a:role())
    grant("e")
    assert.equal("leader", c.a:role())
    c.a:persist()
    c:ack("d", "a", 1)
    c:ack("e", "a", 1)
    assert.equal(0, c.a:status().commit_index)
    c:ack("c", "a", 1)
    assert.equal(1, c.a:status().commit_index)
    -- needed no more
    assert.same({ 2, {} }, { c.a:status().last_index, c.a:status().configuration.outgoing })
  end)

  it("a leader that hears only one of the two majorities steps down", function()
    local c =
      Cluster.new { ids = { "a", "b", "c", "d", "e" }, run = { "a" }, members = members }
    c:crown "a"
    c.a:persist()
    for _ = 1, 25 do -- the outgoing b and c are silent
      c.a:timer_after(HEARTBEAT)
      if c.a:role() == "leader" then
        c:ack("d", "a", 1)
        c:ack("e", "a", 1)
      end
    end
    assert.not_equal("leader", c.a:role())
    assert.equal(0, c.a:status().commit_index)
  end)

  it("an outgoing voter can be elected, and leads until the change is complete", function()
    local c = Cluster.new { ids = { "a", "b", "c", "d", "e" }, members = members }
    c:timeout "b"
    c:settle()
    assert.equal("b", c.leaders[1])
    assert.same({ "a", "d", "e" }, c.d:status().configuration.voters)
    assert.same({}, c.d:status().configuration.outgoing)
    assert.not_equal("leader", c.b:role())
    c:advance(6 * Cluster.T)
    assert.truthy(c:leader().id:match "[ade]")
  end)
end)

local function configuration_log(terms, entries)
  local special = {}
  for index, members in pairs(entries) do
    special[index] = Cluster.configuration_entry(terms[index], members)
  end
  return Cluster.log(terms, special)
end

describe("a truncation", function()
  it("keeps the earlier entries in memory, and the earlier configurations", function()
    local c = scenes.played()
    local log = configuration_log({ 1, 1, 1, 1, 1 }, { [2] = { "a", "b" }, [4] = { "a" } })
    c:append("b", "a", 1, log, 0, 5)
    assert.same({ "a" }, c.a:status().configuration.voters)
    c:append("b", "a", 2, configuration_log({ 1, 1, 1, 2 }, { [2] = { "a", "b" } }), 3, 1)
    assert.same(
      { { "a", "b" }, 2 },
      { c.a:status().configuration.voters, c.a:status().configuration_index }
    )
    for index = 1, 4 do
      assert.equal(index, c.a.core:entry(index).index)
    end
    assert.is_nil(c.a.core:entry(5))
    c.a:persist()
    assert.same({ 1, 1, 1, 2 }, Cluster.terms(c.a.disk.log))
  end)
end)

describe("a server in both sets of a joint configuration", function()
  it("is sent each message only once", function()
    local c =
      scenes.played { members = { voters = { "a", "b", "c" }, outgoing = { "a", "b" } } }
    c:timeout "a"
    assert.equal(1, #c:take("b", "request_vote"))
    assert.equal(1, #c:take("c", "request_vote"))
    c:crown "a"
    assert.same({ 1, 1 }, { #c:take("b", "append"), #c:take("c", "append") })
  end)
end)
