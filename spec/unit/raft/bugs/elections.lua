-- Bugs of votes and pre-votes (see all.lua).
local assert = require "luassert"
local Cluster = require "support.units.raft.cluster"
local merged = require "support.merged"
local scenes = require "support.units.raft.scenes"
local T = Cluster.T
local played = scenes.played

local function ask(c, from, term, fields)
  c.a:receive(
    merged(
      { type = "request_vote", from = from, term = term, last_index = 0, last_term = 0 },
      fields
    )
  )
end

return function(bug)
  bug(
    18,
    "a pre-candidate with an old term is told the current term",
    { "silent_rejection" },
    function()
      local c = played { disks = { a = { term = 7 } } }
      ask(c, "b", 3, { pre = true, last_index = 9, last_term = 2 })
      local answer = c:take "b"[1]
      assert.same({ false, 7 }, { answer.granted, answer.term })
      c:timeout "a"
      c.a:receive { type = "vote", from = "b", term = 9, pre = true, granted = false }
      -- and any node that is told learns it
      assert.same({ "follower", 9 }, { c.a:role(), c.a:status().term })
    end
  )

  bug(
    18,
    "an election succeeds when the server with the best log has an older term",
    { "silent_rejection" },
    function()
      for _, first in ipairs { "a", "b" } do
        local c = played {
          run = { "a", "b", "c" },
          disks = {
            a = { term = 1, log = Cluster.log { 1, 1, 1 } },
            b = { term = 5, log = Cluster.log { 1 } },
          },
        }
        c.c:crash()
        for _, id in ipairs { first, "a", "a", "a" } do
          if not c:leader() then
            c:timeout(id)
            c:settle()
          end
        end
        assert.equal("a", c:leader().id)
        c:close()
      end
    end
  )

  bug(
    19,
    "a follower grants the pre-vote of its own leader",
    { "own_leader_rejected" },
    function()
      local c = played()
      c:append("b", "a", 1, Cluster.log { 1 }, 0, 1)
      c.a:persist()
      c:take "b"
      ask(c, "b", 2, { pre = true, last_index = 1, last_term = 1 })
      assert.is_true(c:take "b"[1].granted)
    end
  )

  bug(
    19,
    "granting a pre-vote does not postpone the voter's own campaign",
    { "pre_vote_restarts" },
    function()
      local c = played()
      local deadline = c.a.deadline_us
      c.now_us = deadline - 1
      ask(c, "b", 1, { pre = true })
      assert.is_true(c:take "b"[1].granted)
      c.now_us = deadline
      c.a:timer()
      assert.equal("pre-candidate", c.a:role())
    end
  )

  bug(
    21,
    "a vote is not cleared when another server turns out to be the leader",
    { "vote_forgotten" },
    function()
      local c = played { ids = { "a", "b", "c", "d", "e" } }
      ask(c, "b", 1)
      c.a:persist()
      c:append("c", "a", 1, Cluster.log { 1 }, 0, 1)
      assert.equal("b", c.a:status().vote)
      c.a:persist()
      c.a:restart() -- knows no leader any more, and has still voted
      ask(c, "d", 1, { last_index = 1, last_term = 1 })
      c.a:persist()
      assert.is_false(c:take("d", "vote")[1].granted)
    end
  )

  bug(
    21,
    "a vote for the winner survives its first append, and a restart",
    { "vote_forgotten" },
    function()
      local c = Cluster.new { ids = { "a", "b", "c" }, run = { "a" } }
      ask(c, "b", 2, { last_index = 9, last_term = 1 })
      c.a:persist()
      assert.is_true(c:take("b", "vote")[1].granted)
      c:append("b", "a", 2, Cluster.log { 2 }, 0, 1)
      c.a:persist()
      assert.equal("b", c.a:status().vote)
      c.a:restart()
      ask(c, "c", 2, { last_index = 9, last_term = 1 })
      c.a:persist()
      assert.is_false(c:take("c", "vote")[1].granted)
    end
  )

  bug(
    27,
    "a candidate's log is compared with entries that are not yet durable, too",
    { "log_not_compared" },
    function()
      local c = played { disks = { a = { log = Cluster.log { 1 } } } }
      c:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 1, 2) -- not written yet
      c.now_us = c.now_us + 3 * T
      ask(c, "c", 2, { last_index = 2, last_term = 1 })
      c.a:persist()
      assert.is_false(c:take("c", "vote")[1].granted)
    end
  )

  bug(
    27,
    "a candidate's log is compared with uncommitted entries, too",
    { "log_not_compared" },
    function()
      local c = Cluster.new { ids = { "a", "b", "c" }, run = { "a" } }
      c:append("b", "a", 1, Cluster.log { 1, 1, 1 }, 0, 3, { commit = 1 })
      c.a:persist() -- a majority may have them by now: they may be committed
      c.now_us = c.now_us + 2 * T
      ask(c, "c", 2, { last_index = 2, last_term = 1 })
      c.a:persist()
      assert.is_false(c:take("c", "vote")[1].granted)
      ask(c, "c", 3, { last_index = 3, last_term = 1 })
      c.a:persist()
      assert.is_true(c:take("c", "vote")[1].granted)
    end
  )

  bug(33, "a vote is not sent before it is durable", { "ungated_vote" }, function()
    local c = played { disks = { a = { term = 3 } } }
    ask(c, "b", 4)
    assert.equal(0, #c:take "b")
    c.a:persist()
    assert.is_true(c:take "b"[1].granted)
  end)

  bug(
    34,
    "a candidate does not request votes before its term is durable",
    { "ungated_vote_request" },
    function()
      local c = played { disks = { a = { term = 3 } } }
      c:timeout "a"
      c:take "b"
      c.a:receive { type = "vote", from = "b", term = 4, pre = true, granted = true }
      assert.equal(0, #c:take("b", "request_vote"))
      c.a:persist()
      assert.equal(4, c:take("b", "request_vote")[1].term)
    end
  )

  bug(35, "a restarted server does not vote twice in a term", { "double_vote" }, function()
    local c = played()
    ask(c, "b", 4)
    c.a:persist()
    c.a:restart()
    ask(c, "c", 4)
    c.a:persist()
    assert.is_false(c:take "c"[1].granted)
  end)

  bug(
    nil,
    "a late vote from an earlier campaign does not elect a server that is behind",
    { "old_vote_counted" },
    function()
      local c = Cluster.new { ids = { "a", "b", "c" } }
      c:timeout "a"
      c:deliver()
      local pre_vote = c.messages[1]
      c:deliver()
      c.a:persist()
      c:deliver()
      c.b:persist()
      local vote = c.messages[1]
      assert.same(
        { "b", true, "b", true },
        { pre_vote.from, pre_vote.pre, vote.from, vote.granted }
      )
      c.c:persist()
      c:isolate "a" -- both are late, and come twice
      c:elect "b"
      c.b:propose "x"
      c:settle()
      assert.equal(2, c.acknowledged)
      c.a:restart() -- ends its campaign in term 1 for good
      for _ = 1, 2 do -- the second time it would be in a term that nobody leads
        c:timeout "a"
        c.a:receive(pre_vote)
        c.a:persist()
      end
      c.a:receive(vote)
      assert.same({ "pre-candidate", 1 }, { c.a:role(), c.a:status().term })
    end
  )
end
