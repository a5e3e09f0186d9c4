-- Elections: which servers may campaign, which requests are ignored, whose votes count, and which
-- state must be durable before a message is sent.
local Cluster = require "support.units.raft.cluster"
local merged = require "support.merged"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local played = scenes.played

local function ask(c, from, term, fields)
  c.a:receive(
    merged(
      { type = "request_vote", from = from, term = term, last_index = 0, last_term = 0 },
      fields
    )
  )
end

local function terms_of(c)
  local terms = {}
  for i, server in ipairs(c.servers) do
    terms[i] = server:status().term
  end
  return terms
end

describe("an election", function()
  it("chooses a leader that all servers recognize, in clusters of 1 to 7", function()
    for size = 1, 7 do
      local ids = {}
      for i = 1, size do
        ids[i] = "n" .. i
      end
      local c = Cluster.new { ids = ids, seed = size }
      c:settle()
      c:advance(6 * T)
      local leader = c:leader()
      assert(leader, size .. " servers elect nobody")
      for _, server in ipairs(c.servers) do
        assert.equal(leader.id, server:status().leader)
        assert.equal(leader.id, server.last_role.leader)
        assert.equal(leader:status().last_index, server.applied)
      end
      c:close()
    end
  end)

  it("replaces a crashed leader, which rejoins as a follower", function()
    local c = scenes.elected()
    c.a:crash()
    c:advance(4 * T)
    local leader = c:leader()
    assert(leader and leader.id ~= "a")
    c.a:restart()
    c:advance(2 * HEARTBEAT)
    assert.same({ "follower", leader.id }, { c.a:role(), c.a:status().leader })
  end)

  it("timeout is random, between the configured value and twice that", function()
    local seen, distinct = {}, 0
    for seed = 1, 50 do
      local c = played { seed = seed }
      local timeout = c.a.deadline_us - c.now_us
      assert(timeout >= T and timeout < 2 * T, timeout)
      if not seen[timeout] then distinct = distinct + 1 end
      seen[timeout] = true
      c:close()
    end
    assert(distinct > 40, distinct)
  end)

  it("repeats its vote requests until they are answered", function()
    local c = Cluster.new { ids = { "a", "b", "c" } }
    c:timeout "a"
    assert.equal(2, c:drop())
    local function again() c.a:timer_after(HEARTBEAT) end
    again()
    assert.equal(2, #c.messages)
    c:deliver() -- pre-votes
    c:deliver()
    assert.equal("candidate", c.a:role())
    c.a:persist()
    assert.equal(2, c:drop())
    again()
    c:settle()
    assert.equal("leader", c.a:role())
    c.b:receive { type = "request_vote", from = "a", term = 1, last_index = 0, last_term = 0 }
    assert.equal("a", c.b:status().vote)
  end)

  it("between two simultaneous candidates ends with one recognized leader", function()
    local c = Cluster.new { ids = { "a", "b", "c" } }
    c:timeout "a"
    c:timeout "b"
    c:settle()
    local leader = c:leader()
    assert(leader)
    for _, server in ipairs(c.servers) do
      assert.equal(leader.id, server:status().leader)
    end
  end)

  it("is never started by a learner or by a server without a configuration", function()
    local c =
      Cluster.new { ids = { "a", "b" }, members = { voters = { "a" }, learners = { "b" } } }
    assert.is_nil(c.b.deadline_us)
    c:timeout "b"
    assert.equal("follower", c.b:role())
    local uninitialized = Cluster.new { ids = { "x" }, members = false }
    assert.is_nil(uninitialized.x.deadline_us)
    uninitialized:timeout "x"
    assert.same({ "follower", 0 }, { uninitialized.x:role(), uninitialized.x:status().term })
  end)

  it("does not count the votes of learners or non-members (bug 37)", function()
    local c = Cluster.new {
      ids = { "a", "b", "c", "d", "e" },
      run = { "a" },
      members = { voters = { "a", "b", "c" }, learners = { "d", "e" } },
    }
    c:timeout "a"
    assert.equal(0, #c:take "d")
    for _, id in ipairs { "d", "e", "z" } do
      c.a:receive { type = "vote", from = id, term = 1, pre = true, granted = true }
    end
    assert.equal("pre-candidate", c.a:role())
    c.a:receive { type = "vote", from = "b", term = 1, pre = true, granted = true }
    c.a:persist()
    for _, id in ipairs { "d", "e", "z" } do
      c.a:receive { type = "vote", from = id, term = 1, granted = true }
    end
    assert.equal("candidate", c.a:role())
  end)
end)

describe("a vote", function()
  it("is granted even by a learner, and to an unknown candidate (bug 17)", function()
    local c = Cluster.new {
      ids = { "a", "b" },
      run = { "a" },
      members = { voters = { "b" }, learners = { "a" } },
    }
    ask(c, "z", 1)
    c.a:persist()
    assert.is_true(c:take "z"[1].granted)
    local uninitialized = Cluster.new { ids = { "a" }, members = false }
    ask(uninitialized, "z", 1)
    uninitialized.a:persist()
    assert.is_true(uninitialized:take "z"[1].granted)
  end)

  it("is sent only after one write has made term and vote durable (bug 33)", function()
    local c = played { disks = { a = { term = 3 } } }
    ask(c, "b", 4)
    assert.equal(0, #c:take "b")
    assert.same({ 1, 4, "b" }, { #c.a.writes, c.a.writes[1].term, c.a.writes[1].vote })
    c.a:persist()
    assert.is_true(c:take "b"[1].granted)
  end)

  it("survives a restart, so a server never votes twice in a term (bug 35)", function()
    local c = played()
    ask(c, "b", 4)
    c.a:persist()
    c.a:restart()
    ask(c, "c", 4)
    assert.is_false(c:take "c"[1].granted)
    ask(c, "b", 4)
    assert.is_true(c:take "b"[2].granted)
  end)

  it("that a crash loses before it is durable is never sent", function()
    local c = played()
    ask(c, "b", 4)
    c.a:restart()
    ask(c, "c", 4)
    c.a:persist()
    assert.equal(0, #c:take "b")
    assert.is_true(c:take "c"[1].granted)
  end)

  it("is not cleared when the server learns of the term's leader (bug 21)", function()
    local c = played()
    ask(c, "b", 1)
    c:append("c", "a", 1, Cluster.log { 1 }, 0, 1)
    assert.equal("b", c.a:status().vote)
    c.now_us = c.now_us + 3 * T
    ask(c, "z", 1)
    c.a:persist()
    assert.is_false(c:take "z"[1].granted)
  end)

  it("is denied once the server knows the leader of that term", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    c.a:persist()
    c:take "b"
    c.now_us = c.now_us + 3 * T
    ask(c, "c", 1, { last_index = 5, last_term = 1 })
    assert.is_false(c:take "c"[1].granted)
    assert.equal("", c.a:status().vote)
  end)

  it("granted by a pre-candidate ends that server's own campaign", function()
    local c = played { disks = { a = { term = 3 } } }
    c:timeout "a"
    ask(c, "b", 3)
    assert.same({ "follower", "b" }, { c.a:role(), c.a:status().vote })
  end)

  it("is not sent if its term ends before it is durable", function()
    local c = played()
    ask(c, "b", 4)
    ask(c, "c", 5)
    c.a:persist()
    assert.same({ 0, 1 }, { #c:take "b", #c:take "c" })
  end)

  it("is not granted for a request addressed to another server or sent by itself", function()
    local c = played()
    ask(c, "b", 4, { to = "c" })
    ask(c, "a", 4)
    assert.same({ 0, "" }, { c.a:status().term, c.a:status().vote })
  end)

  it("compares logs including the entries that are not yet durable (bug 27)", function()
    local c = played { disks = { a = { log = Cluster.log { 1 } } } }
    c:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 1, 2)
    c.now_us = c.now_us + 3 * T
    ask(c, "c", 2, { last_index = 2, last_term = 1 })
    c.a:persist()
    assert.is_false(c:take("c", "vote")[1].granted)
  end)

  it("restarts the election timeout only if it is granted", function()
    local c = played { disks = { a = { term = 1, log = Cluster.log { 1 } } } }
    local deadline = c.a.deadline_us
    c.now_us = deadline - 1
    ask(c, "b", 2)
    c.a:persist()
    assert.is_false(c:take "b"[1].granted)
    c.now_us = deadline
    c.a:timer()
    assert.equal("pre-candidate", c.a:role())
    local d = played()
    d.now_us = d.a.deadline_us - 1
    ask(d, "b", 2)
    d.a:persist()
    d.now_us = d.now_us + 1
    d.a:timer()
    assert.equal("follower", d.a:role())
    assert(d.a.deadline_us >= d.now_us + T - 1)
  end)
end)

describe("a vote request", function()
  local function candidate(disk)
    local c = played { disks = { a = disk } }
    c:timeout "a"
    c.a:receive {
      type = "vote",
      from = "b",
      term = c.a:status().term + 1,
      pre = true,
      granted = true,
    }
    assert.equal("candidate", c.a:role())
    c:take "b"
    c:take "c"
    return c
  end

  it("is not sent until the candidate's term and vote are durable (bug 34)", function()
    local c = candidate { term = 3 }
    assert.same({ 0, 0 }, { #c:take "b", #c:take "c" })
    c.a:persist()
    assert.same({ 4, false }, { c:take "b"[1].term, c:take "c"[1].pre })
  end)

  it("is not sent until the log that it advertises is durable", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 0, 3)
    c:timeout "a"
    c.a:receive { type = "vote", from = "b", term = 2, pre = true, granted = true }
    assert.equal(2, #c.a.writes)
    c:take "c"
    c.a:persist(1) -- the entries and term 1; term 2 is not there yet
    assert.equal(0, #c:take("c", "request_vote"))
    c.a:persist(1)
    assert.equal(3, c:take("c", "request_vote")[1].last_index)
  end)

  it("is never sent if the campaign ends before the write completes", function()
    local c = candidate { term = 3 }
    c:append("b", "a", 9, Cluster.log { 9 }, 0, 1)
    c.a:persist()
    assert.equal(0, #c:take("c", "request_vote"))
    local d = candidate { term = 3 }
    d:append("b", "a", 4, Cluster.log { 4 }, 0, 1)
    d.a:persist()
    assert.equal(0, #d:take("c", "request_vote"))
  end)

  it("does not win the election until the candidate's own vote is durable", function()
    local c = Cluster.new { ids = { "a", "b", "c", "d" }, run = { "a" } }
    c:timeout "a"
    for _, id in ipairs { "b", "c" } do
      c.a:receive { type = "vote", from = id, term = 1, pre = true, granted = true }
    end
    for _, id in ipairs { "b", "c" } do
      -- grants from before a restart, which are why requests are gated
      c.a:receive { type = "vote", from = id, term = 1, granted = true }
    end
    assert.equal("candidate", c.a:role())
    c.a:persist()
    assert.equal("leader", c.a:role())
  end)
end)

describe("pre-vote", function()
  it("keeps a partitioned server from raising its term or deposing the leader", function()
    local c = scenes.elected()
    c:isolate "c"
    c:advance(20 * T)
    assert.same({ 1, 1, 1 }, terms_of(c))
    c:heal()
    c:advance(5 * HEARTBEAT)
    assert.same({ 1, 1, 1 }, terms_of(c))
    assert.same({ "leader", "follower" }, { c.a:role(), c.c:role() })
  end)

  it("does not change the granting server's term, vote or timeout (bug 19)", function()
    local c = played { disks = { a = { term = 3 } } }
    local deadline = c.a.deadline_us
    c.now_us = deadline - 1
    ask(c, "b", 4, { pre = true })
    local answer = c:take "b"[1]
    assert.same({ true, 4 }, { answer.granted, answer.term })
    assert.same({ 3, "", 0 }, { c.a:status().term, c.a:status().vote, #c.a.writes })
    c.now_us = deadline
    c.a:timer()
    assert.equal("pre-candidate", c.a:role())
  end)

  it("is granted to the server's own leader, but not to a rival (bug 19)", function()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    c.a:persist()
    c:take "b"
    ask(c, "c", 2, { pre = true, last_index = 1, last_term = 1 })
    assert.equal(0, #c:take "c")
    ask(c, "b", 2, { pre = true, last_index = 1, last_term = 1 })
    assert.is_true(c:take "b"[1].granted)
  end)

  it("does not deadlock if the server with the best log has an older term (bug 18)", function()
    for _, first in ipairs { "a", "b" } do
      local c = Cluster.new {
        ids = { "a", "b", "c" },
        run = { "a", "b", "c" },
        disks = {
          a = { term = 1, log = Cluster.log { 1, 1, 1 } },
          b = { term = 5, log = Cluster.log { 1 } },
        },
      }
      c.c:crash()
      c:timeout(first)
      c:settle()
      for _ = 1, 3 do
        if not c:leader() then
          c:timeout "a"
          c:settle()
        end
      end
      assert.equal("a", c:leader().id)
      c:advance(2 * HEARTBEAT)
      assert.same(Cluster.terms(c.a.disk.log), Cluster.terms(c.b.disk.log))
      c:close()
    end
  end)

  it("ignores a rejection of an older term, and adopts a higher term (bug 18)", function()
    local c = played { disks = { a = { term = 5 } } }
    c:timeout "a"
    c.a:receive { type = "vote", from = "b", term = 2, pre = true, granted = false }
    assert.equal("pre-candidate", c.a:role())
    c.a:receive { type = "vote", from = "c", term = 6, pre = true, granted = true }
    assert.same({ "candidate", 6 }, { c.a:role(), c.a:status().term })
    local d = played { disks = { a = { term = 5 } } }
    d:timeout "a"
    d.a:receive { type = "vote", from = "b", term = 9, pre = true, granted = false }
    assert.same({ "follower", 9 }, { d.a:role(), d.a:status().term })
  end)

  it("ignores a grant for any term other than the requested one", function()
    local c = played { disks = { a = { term = 5 } } }
    c:timeout "a"
    c.a:receive { type = "vote", from = "b", term = 5, pre = true, granted = true }
    c.a:receive { type = "vote", from = "b", term = 7, pre = true, granted = true }
    c.a:receive { type = "vote", from = "b", term = 5, granted = true }
    assert.same({ "pre-candidate", 5 }, { c.a:role(), c.a:status().term })
  end)
end)

describe("a server that has a leader", function()
  local function follower()
    local c = played()
    c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
    c.a:persist()
    c:take "b"
    return c
  end

  it("ignores vote requests and their terms for one election timeout", function()
    for _, pre in ipairs { true, false } do
      local c = follower()
      c.now_us = c.now_us + T - 1
      ask(c, "c", 9, { pre = pre, last_index = 5, last_term = 8 })
      assert.same({ 0, 1 }, { #c:take "c", c.a:status().term })
      c.now_us = c.now_us + 1
      ask(c, "c", 9, { pre = pre, last_index = 5, last_term = 8 })
      c.a:persist()
      assert.is_true(c:take "c"[1].granted)
      c:close()
    end
  end)

  it("grants its vote to the target of a leadership transfer", function()
    local c = follower()
    ask(c, "c", 9, { transfer = true, last_index = 5, last_term = 8 })
    c.a:persist()
    assert.is_true(c:take "c"[1].granted)
  end)

  it("ignores vote requests if it is itself the leader", function()
    local c = played()
    c:crown "a"
    ask(c, "c", 9, { last_index = 5, last_term = 8 })
    assert.same({ "leader", 1 }, { c.a:role(), c.a:status().term })
  end)

  it(
    "does not exclude a returning server with a higher term: all agree on a new leader",
    function()
      local c = Cluster.new { ids = { "a", "b", "c" }, disks = { c = { term = 7 } } }
      c:isolate "c"
      c:elect "a"
      c:heal()
      c:advance(6 * T)
      local leader = c:leader()
      for _, server in ipairs(c.servers) do
        assert.equal(leader.id, server:status().leader)
      end
      assert(leader:status().term > 7)
    end
  )
end)

describe("the quorum check", function()
  it("deposes an isolated leader after exactly one election timeout", function()
    local c = scenes.elected()
    c:advance(3 * HEARTBEAT)
    local heard = math.max(c.a:status().peers.b.contact_us, c.a:status().peers.c.contact_us)
    c:isolate "a"
    c:advance(heard + T - 1 - c.now_us)
    assert.equal("leader", c.a:role())
    c:advance(1)
    assert.same({ "follower", "" }, { c.a:role(), c.a:status().leader })
  end)

  it("makes a deposed leader wait a full election timeout before it campaigns", function()
    local c = scenes.elected()
    c:isolate "a"
    while c.a:role() == "leader" do
      c:advance(HEARTBEAT, false)
    end
    assert.equal("follower", c.a:role())
    assert(c.a.deadline_us > c.now_us + T - HEARTBEAT)
    local d = played()
    d:crown "a"
    d.now_us = d.now_us + 10 * T
    d.a:receive { type = "append_result", from = "b", term = 9, success = false, prev_index = 0 }
    d.a:timer()
    assert.equal("follower", d.a:role())
    assert(d.a.deadline_us >= d.now_us + T)
  end)

  it("passes when the leader hears one of two followers", function()
    local c = scenes.elected()
    c:isolate "c"
    c:advance(5 * T)
    assert.equal("leader", c.a:role())
  end)

  it("does not count learners, and always passes in a cluster of one", function()
    local c = scenes.elected { members = { voters = { "a", "b" }, learners = { "c" } } }
    c:cut("b", "a")
    c:advance(2 * T)
    assert.not_equal("leader", c.a:role())
    local one = Cluster.new { ids = { "a" } }
    one:settle()
    one:advance(10 * T)
    assert.equal("leader", one.a:role())
  end)
end)

describe("the core's timer", function()
  it("wakes an idle follower about once per election timeout", function()
    local c = scenes.elected()
    c:advance(T)
    local timers, timer = 0, c.b.timer
    c.b.timer = function(server)
      timers = timers + 1
      return timer(server)
    end
    c:advance(20 * T)
    assert(timers <= 21, timers)
  end)

  it("is not set for an idle server that is the only member", function()
    local one = Cluster.new { ids = { "a" } }
    one:settle()
    one:advance(5 * T)
    assert.is_nil(one.a.deadline_us)
  end)

  it("keeps its deadline and changes nothing when it fires early", function()
    local c = played()
    local deadline = c.a.deadline_us
    c.a:timer()
    assert.equal(deadline, c.a.deadline_us)
    assert.equal("follower", c.a:role())
  end)
end)

describe("a pre-vote", function()
  it("for the current term is granted only to the candidate that has the vote", function()
    local c = played { disks = { a = { term = 4, vote = "b" } } }
    for from, granted in pairs { b = true, c = false } do
      c.a:receive {
        type = "request_vote",
        pre = true,
        from = from,
        term = 4,
        last_index = 0,
        last_term = 0,
      }
      assert.equal(granted, c:take(from, "vote")[1].granted)
    end
  end)

  it("or vote request in a candidate's own term does not end its campaign", function()
    local c = played { disks = { a = { term = 3 } } }
    c:timeout "a"
    c.a:receive { type = "vote", from = "b", term = 4, pre = true, granted = true }
    assert.equal("candidate", c.a:role())
    for _, pre in ipairs { true, false } do
      c.a:receive {
        type = "request_vote",
        pre = pre,
        from = "c",
        term = 4,
        last_index = 0,
        last_term = 0,
      }
      assert.same({ "candidate", "a" }, { c.a:role(), c.a:status().vote })
    end
  end)
end)

describe("a candidate", function()
  it("repeats its request only to the voters that have not granted it", function()
    local c = played { ids = { "a", "b", "c", "d", "e" } }
    c:timeout "a"
    c.a:receive { type = "vote", from = "b", term = 1, pre = true, granted = true }
    for _, id in ipairs { "b", "c", "d", "e" } do
      c:take(id)
    end
    c.a:timer_after(HEARTBEAT)
    assert.same({ 0, 1 }, { #c:take "b", #c:take "c" })
  end)

  it("does not repeat its request when the timer fires early", function()
    local c = played()
    c:timeout "a"
    c:take "b"
    c.a:timer_after(HEARTBEAT // 2)
    assert.equal(0, #c:take "b")
  end)

  it("does not count its own vote when only an earlier write has completed", function()
    local c = played { ids = { "a", "b", "c", "d", "e" } }
    c:append("b", "a", 1, Cluster.log { 1, 1 }, 0, 2)
    c:timeout "a"
    for _, id in ipairs { "b", "c" } do
      c.a:receive { type = "vote", from = id, term = 2, pre = true, granted = true }
    end
    for _, id in ipairs { "b", "c" } do -- from before a restart
      c.a:receive { type = "vote", from = id, term = 2, granted = true }
    end
    assert.same({ 2, "candidate" }, { #c.a.writes, c.a:role() })
    c.a:persist(1)
    assert.equal("candidate", c.a:role())
    c.a:persist(1)
    assert.equal("leader", c.a:role())
  end)
end)

describe("a pre-vote", function()
  it("is denied to a candidate whose log is not up to date", function()
    local c = played { disks = { a = { log = Cluster.log { 1, 2 } } } }
    c.a:receive {
      type = "request_vote",
      pre = true,
      from = "b",
      term = 3,
      last_index = 1,
      last_term = 2,
    }
    assert.is_false(c:take "b"[1].granted)
  end)
end)

describe("a timer that fires early", function()
  it("sends no message, at a leader or at a follower", function()
    local c = scenes.leader()
    c.a:timer_after(HEARTBEAT // 4)
    c:take "b"
    c.a:timer_after(HEARTBEAT // 4)
    assert.equal(0, #c:take "b")
    local d = played()
    d.now_us = d.now_us + T // 2
    d.a:timer()
    assert.same({ "follower", 0 }, { d.a:role(), #d:take "b" })
  end)
end)
