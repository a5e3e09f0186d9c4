-- Bugs of leadership transfer, and of leases in it (see all.lua).
local assert = require "luassert"
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local leader = scenes.leader

local function led(settings) return scenes.led { settings = settings } end

local function is_timeout_now(message) return message.type == "timeout_now" end

-- b takes over in a term that a does not hear of, and acknowledges a write.
local function overtake(c)
  c:cut("b", "a")
  c:cut("c", "a")
  c:settle_among { "b", "c" }
  assert.equal("leader", c.b:role())
  c.b:propose "newer"
  c:settle_among { "b", "c" }
  assert(c.acknowledged > c.a:status().commit_index)
  assert.equal("leader", c.a:role())
end

return function(bug)
  bug(
    5,
    "no lease holds after an abandoned transfer, since TimeoutNow may still arrive",
    { "lease_after_transfer" },
    function()
      local c = led { leases = true }
      c.a:read(1, "lease")
      assert.equal(1, c.a.reads[1])
      assert.equal("ok", (c.a:transfer "b"))
      local late = {}
      for _ = 1, 12 do -- the network keeps the order, and lets everything else pass
        for i = #c.messages, 1, -1 do
          if is_timeout_now(c.messages[i]) then
            late[#late + 1] = table.remove(c.messages, i)
          end
        end
        c.a:timer_after(HEARTBEAT)
        for i = #c.messages, 1, -1 do
          if is_timeout_now(c.messages[i]) then
            late[#late + 1] = table.remove(c.messages, i)
          end
        end
        c:settle()
      end
      assert.same({ "b", "" }, { c.a.transfer_failed, c.a:status().transfer_target })
      c.b:receive(late[1])
      overtake(c)
      c.a:read(2, "lease")
      assert.is_nil(c.a.reads[2])
      assert.equal(0, c.a:status().lease_until_us)
    end
  )

  bug(
    5,
    "a TimeoutNow of an older term, or from a non-leader, is ignored",
    { "old_timeout_now" },
    function()
      local c = led()
      c.b:receive { type = "timeout_now", from = "a", term = 0 }
      assert.same({ "follower", 1 }, { c.b:role(), c.b:status().term })
      -- nor one by somebody who does not lead
      c.b:receive { type = "timeout_now", from = "c", term = 1 }
      assert.same({ "follower", 1 }, { c.b:role(), c.b:status().term })
    end
  )

  bug(
    6,
    "no read is answered by the lease during a leadership transfer",
    { "lease_in_transfer" },
    function()
      local c = led { leases = true }
      assert.equal("ok", (c.a:transfer "b"))
      c:deliver(is_timeout_now)
      overtake(c)
      c.a:read(1, "lease")
      assert.is_nil(c.a.reads[1])
    end
  )

  bug(
    7,
    "a proposal is appended only in a term in which the server is the leader",
    { "proposed_too_late" },
    function()
      local c = leader()
      c:append("b", "a", 2, c.a.disk.log, 1, 0) -- the term is b's now
      local code = c.a:propose "x"
      assert.same({ "not_leader", 1 }, { code, c.a:status().last_index })
      c:crown "a"
      local entries
      code, entries = c.a:propose "y"
      assert.same({ "ok", 3, 3 }, { code, entries[1].index, entries[1].term })
      assert.same(
        { 1, 3, 3 },
        { c.a.core:entry(1).term, c.a.core:entry(2).term, c.a.core:entry(3).term }
      )
    end
  )

  bug(7, "a deposed leader rejects a proposal", { "proposed_too_late" }, function()
    local c = led()
    c.a:receive {
      type = "append_result",
      from = "b",
      term = 5,
      success = false,
      prev_index = 1,
    }
    local code = c.a:propose "in which term would this be?"
    assert.same({ "not_leader", 1, 5 }, { code, c.a:status().last_index, c.a:status().term })
  end)

  bug(
    8,
    "a transfer ends when its leader steps down, and does not block its next term",
    { "transfer_outlives" },
    function()
      local c = Cluster.new { ids = { "a", "b", "c" }, run = { "a" } }
      c:crown "a"
      assert.equal("ok", (c.a:transfer "b"))
      assert.equal("b", c.a:status().transfer_target)
      c.a:receive {
        type = "append_result",
        from = "c",
        term = 5,
        success = false,
        prev_index = 0,
      }
      assert.equal("", c.a:status().transfer_target)
      c:crown "a"
      assert.equal("ok", (c.a:propose "x"))
      assert.is_nil(c.a.transfer_failed) -- somebody else led meanwhile: it is ROLE that tells
    end
  )

  bug(
    32,
    "a leadership transfer completes under load, because proposals are rejected",
    { "transfer_under_load" },
    function()
      local c = led()
      local codes = {}
      c.a:propose "x"
      assert.equal("ok", (c.a:transfer "b"))
      for _ = 1, 10 do
        local code = c.a:propose "and another"
        codes[code] = (codes[code] or 0) + 1
        c:deliver()
        for _, id in ipairs { "a", "b", "c" } do
          c[id]:persist()
        end
      end
      assert.equal("leader", c.b:role())
      assert(codes.unavailable and codes.unavailable > 0)
      assert.is_nil(codes.ok)
    end
  )

  bug(
    nil,
    "leadership is never transferred to a learner, a non-member or the leader itself",
    { "transfer_to_learner" },
    function()
      local c = scenes.elected { members = { voters = { "a", "b" }, learners = { "c" } } }
      for _, target in ipairs { "c", "z", "a" } do
        assert.equal("not_found", (c.a:transfer(target)))
      end
      assert.equal("ok", (c.a:transfer "b"))
      c:settle()
      assert.equal("leader", c.b:role())
      assert.equal(2, c.b:status().term)
      c:advance(T)
      assert.equal("leader", c.b:role())
    end
  )
end
