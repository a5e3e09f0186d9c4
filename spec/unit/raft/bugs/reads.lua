-- Bugs of reads and leases (see all.lua).
local assert = require "luassert"
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local played, leader = scenes.played, scenes.leader

local function crowned(log)
  local c = Cluster.new {
    ids = { "a", "b", "c" },
    run = { "a" },
    disks = log and { a = { log = log } },
  }
  c:crown "a"
  return c
end

local function led(settings) return scenes.led { settings = settings } end

return function(bug)
  bug(
    2,
    "a new leader answers no read before it has committed an entry",
    { "read_before_commit" },
    function()
      local c = played { disks = { a = { log = Cluster.log { 1, 1 } } } }
      c:crown "a"
      c.a:read(1)
      for round = 0, 1 do
        c:ack("b", "a", 2, { round = round })
      end
      assert.is_nil(c.a.reads[1])
      c.a:persist()
      c:ack("b", "a", 3)
      c:ack("b", "a", 3, { round = 1 })
      assert.equal(3, c.a.reads[1])
    end
  )

  bug(
    2,
    "a leader whose NOOP is durable but uncommitted answers no read",
    { "read_before_commit" },
    function()
      local c = crowned(Cluster.log { 1, 1 })
      c.a:persist()
      c.a:read(1)
      c:ack("b", "a", 2, { round = 1 })
      assert.is_nil(c.a.reads[1])
      c:ack("b", "a", 3)
      c:ack("b", "a", 3, { round = 1 })
      assert.equal(3, c.a.reads[1])
    end
  )

  bug(
    3,
    "a single server never reads at an index that a crash can lose",
    { "unwritten_counted" },
    function()
      local c = Cluster.new { ids = { "a" } }
      c:settle()
      c.a:propose "x"
      c.a:propose "y"
      c.a:persist(1)
      c.a:read(1)
      assert.same({ 2, 2 }, { c.a:status().commit_index, c.a.reads[1] }) -- y is not on the disk yet
      c.a:restart()
      assert.equal(2, c.a:status().last_index) -- and nothing that was shown is gone
    end
  )

  bug(
    3,
    "a single server's read does not see an entry that is still being written",
    { "unwritten_counted" },
    function()
      local c = Cluster.new { ids = { "a" } }
      c.a:persist()
      c.a:persist()
      assert.equal(1, c.a:status().commit_index)
      c.a:propose "x"
      c.a:propose "y"
      c.a:persist(1)
      c.a:read(1)
      assert.equal(2, c.a.reads[1])
      c.a:restart()
      assert.equal(2, c.a:status().last_index)
    end
  )

  bug(
    4,
    "a read that arrives during a round is not confirmed by that round",
    { "read_joins_round", "stale_read" },
    function()
      local c = leader()
      c.a:read(1)
      c.a:read(2) -- while round 1 is under way: b's word about that is older than this
      c:ack("b", "a", 1, { round = 1 })
      assert.same({ 1, nil }, { c.a.reads[1], c.a.reads[2] })
      c:ack("b", "a", 1, { round = 1 })
      assert.is_nil(c.a.reads[2])
      c:ack("c", "a", 1, { round = 2 })
      assert.equal(1, c.a.reads[2])
    end
  )

  bug(
    4,
    "a response to an older round does not confirm a newer read",
    { "stale_read" },
    function()
      local c = crowned()
      c.a:persist()
      c:ack("b", "a", 1)
      c.a:read(1)
      assert.is_nil(c.a.reads[1])
      c:ack("b", "a", 1, { round = 0 })
      assert.is_nil(c.a.reads[1])
      c:ack("b", "a", 1, { round = 1 })
      assert.equal(1, c.a.reads[1])
    end
  )

  bug(
    4,
    "a follower's read is not served by a late response to an earlier request",
    { "old_read_index" },
    function()
      local c = led()
      c.b:read(1, "round", true)
      c:settle_among { "a", "c" } -- nothing: b's question is on its way
      c:deliver(function(message) return message.from == "b" end)
      c:settle_among { "a", "c" }
      local late -- the answer stays in the network
      for i, message in ipairs(c.messages) do
        if message.type == "read_index_result" then late = table.remove(c.messages, i) end
      end
      assert.equal(1, assert(late).index)
      c:advance(2 * HEARTBEAT) -- b repeats its request, and gets that answer
      c.a:propose "newer"
      c:settle()
      assert.equal(2, c.acknowledged)
      c.b:read(2, "round", true)
      c:drop() -- The new request is lost.
      c.b:receive(late)
      assert.same({ 1 }, c.b.reads)
      c:advance(2 * HEARTBEAT)
      assert.same({ 1, 2 }, c.b.reads)
    end
  )

  bug(
    4,
    "late responses for a follower's request confirm neither its copy nor other reads #extra",
    { "stale_read" },
    function()
      local c = scenes.led { ids = { "a", "b", "c", "d", "e" } } -- Three voters need no round.
      c.b:read(1, "round", true)
      local copy = c.messages[1]
      assert.equal("read_index", copy.type)
      c:deliver(function(message) return message.type == "read_index" end)
      c:deliver(function(message) return message.type == "append" end)
      local late = { table.unpack(c.messages) }
      c:settle()
      c:isolate "a"
      c:timeout "c"
      c:settle()
      c.c:propose "newer"
      c:settle()
      assert.same({ "leader", "leader" }, { c.a:role(), c.c:role() })
      c.a:read(2)
      c.a:receive(copy)
      assert.equal("append_result", late[#late].type)
      for _, message in ipairs(late) do
        if message.to == "a" then c.a:receive(message) end
      end
      assert.is_nil(c.a.reads[2])
    end
  )

  bug(
    4,
    "a rejection echoes no round of an earlier term, which a restarted leader may reuse",
    { "old_round_echoed" },
    function()
      local c = led()
      c.a:read(1)
      c:settle()
      c.a:read(2)
      local late -- an append of round 2 stays in the network
      for i, message in ipairs(c.messages) do
        if message.to == "b" and message.round == 2 then late = table.remove(c.messages, i) end
      end
      assert(late)
      c.a:restart()
      c:elect "a"
      c:advance(2 * HEARTBEAT)
      c.b:receive(late)
      local rejected = table.remove(c.messages)
      assert.same(
        { "append_result", "a", 2, false },
        { rejected.type, rejected.to, rejected.term, rejected.success }
      )
      c.a:read(3)
      c:settle()
      assert.equal(2, c.a.reads[3]) -- round 1 of this boot
      c:isolate "a"
      c:timeout "c"
      c:settle()
      c.c:propose "newer"
      c:settle()
      assert.same({ "leader", "leader" }, { c.a:role(), c.c:role() }) -- a does not know yet
      c.a:read(4)
      c.a:receive(rejected)
      assert.is_nil(c.a.reads[4])
    end
  )

  bug(
    nil,
    "a restarted voter keeps the promise on which a lease relies",
    { "word_forgotten" },
    function()
      local c = led { leases = true }
      c:cut("a", "c")
      c:cut("c", "a")
      c:advance(3 * T)
      assert.same({ "leader", "pre-candidate" }, { c.a:role(), c.c:role() })
      c.b:restart()
      c:cut("a", "b")
      c:cut("b", "a")
      c:drop()
      c.c:timer_after(HEARTBEAT) -- asks b
      c:settle()
      if c.c:role() == "leader" then
        c.c:propose "newer"
        c:settle()
      end
      c.a:read(1, "lease")
      assert.is_true((c.a.reads[1] or 0) >= c.acknowledged)
      assert.not_equal("leader", c.c:role())
      c:advance(4 * T) -- but not for ever
      assert.equal("leader", (c.b:role() == "leader" and c.b or c.c):role())
    end
  )

  bug(
    nil,
    "a follower whose leader seems gone neither campaigns nor votes during the lease",
    { "early_election_breaks_lease", "gone_ends_promise" },
    function()
      local c = led { leases = true }
      c:cut("a", "c")
      c:cut("c", "a")
      c:advance(3 * T) -- c is free of its promise, and asks for votes
      c:isolate "a"
      c.b:gone "a"
      c:advance(T - 2 * HEARTBEAT)
      assert.is_true(c.a:status().lease_until_us > c.now_us)
      assert.same({ 1, 1 }, { c.b:status().term, c.c:status().term })
      c:advance(2 * HEARTBEAT)
      assert.equal("leader", c.b:role())
    end
  )

  bug(
    nil,
    "the only remaining voter also keeps its promise across a restart",
    { "word_forgotten" },
    function()
      local c = Cluster.new { ids = { "a", "b" }, settings = { leases = true } }
      c:elect "b"
      c:advance(2 * HEARTBEAT)
      assert.equal("ok", (c.b:configure { "a" }))
      c:settle_among { "b" }
      c:deliver(function(message) return message.to == "a" end)
      c.a:persist() -- it alone votes from now on; that this is committed nobody says
      c:drop()
      c.a:restart()
      if c.a:role() ~= "leader" then c.a:persist() end
      if c.a:role() == "leader" then
        c.a:propose "newer"
        c.a:persist()
      end
      c.b:read(1, "lease")
      assert.same({ "leader", 1 }, { c.b:role(), c.b.reads[1] })
      assert.equal("follower", c.a:role())
      c:isolate "b"
      c:advance(T) -- and no longer than it has to
      assert.equal("leader", c.a:role())
    end
  )

  -- In a rolling restart each node has the new settings before the next one has.
  bug(
    nil,
    "a lease lasts as long as the voters promise, whatever the leader's own settings",
    { "own_promise_counted" },
    function()
      for _, others in ipairs {
        { leases = true, election_timeout_us = T // 4 },
        { leases = false },
      } do
        local c = scenes.elected {
          settings = { leases = true },
          settings_of = { b = others, c = others },
        }
        c:advance(3 * HEARTBEAT)
        c:isolate "a"
        c:advance(T // 4 + 1, false)
        c.b:receive { type = "request_vote", from = "c", term = 2, last_index = 9, last_term = 1 }
        c.b:persist()
        if others.leases then assert.equal("c", c.b:status().vote) end
        c.a:read(1, "lease") -- c may lead by now
        assert.same({ "leader" }, { c.a:role(), c.a.reads[1] })
      end
    end
  )

  bug(
    nil,
    "a restarted voter keeps a promise that it made under other settings",
    { "word_forgotten" },
    function()
      for _, now in ipairs {
        { leases = true, election_timeout_us = T // 4 },
        { leases = false },
      } do
        local c = led { leases = true }
        for name, value in pairs(now) do
          c.b.settings[name] = value
        end
        c:isolate "a"
        c.b:restart()
        c.now_us = c.now_us + T // 2
        local function ask()
          c.b:receive {
            type = "request_vote",
            from = "c",
            term = 2,
            last_index = 9,
            last_term = 1,
          }
          c.b:timer()
          c.b:persist()
          return c.b:status().vote, c.b:role()
        end
        assert.same({ "a", "follower" }, { ask() })
        c.now_us = c.now_us + T // 2
        assert.same({ "c", "follower" }, { ask() })
      end
    end
  )

  bug(
    nil,
    "a voter keeps its promise to the leader after it learns of a higher term",
    { "word_dies_with_term" },
    function()
      local c = led { leases = true }
      -- late, to a question of old
      c.b:receive { type = "vote", from = "c", term = 5, pre = true, granted = false }
      assert.same({ 5, "" }, { c.b:status().term, c.b:status().leader })
      c.b:receive { type = "request_vote", from = "c", term = 6, last_index = 9, last_term = 5 }
      c.b:persist()
      assert.same({ 5, "" }, { c.b:status().term, c.b:status().vote })
      c.now_us = c.now_us + T
      c.b:receive { type = "request_vote", from = "c", term = 6, last_index = 9, last_term = 5 }
      assert.equal("c", c.b:status().vote)
    end
  )
end
