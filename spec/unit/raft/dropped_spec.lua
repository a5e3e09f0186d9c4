-- Servers whose disks have dropped the end of the log after a power loss (raft_durable.dropped).
local Cluster = require "support.units.raft.cluster"
local scenes = require "support.units.raft.scenes"
local T = Cluster.T
local UNKNOWN = -1 -- RAFT_INDEX_UNKNOWN

-- The server is down, and its disk drops the entries from `from` on.
local function drop(server, from)
  local log = server.disk.log
  server.disk.dropped = { term = log[#log].term, index = #log }
  for index = #log, from, -1 do
    log[index] = nil
  end
end

-- a and b have committed entries 2 and 3 without c. All lose power, and b drops these entries.
local function blackout()
  local c = scenes.led()
  c.c:crash()
  c.a:propose("x", "y")
  c:settle()
  assert.equal(3, c.a.applied)
  c.a:crash()
  c.b:crash()
  drop(c.b, 2)
  return c
end

-- Servers with logs of these lengths. Those in `torn` have dropped one more entry, which nobody has
-- acknowledged.
local function torn_cluster(lengths, torn)
  local ids, disks = {}, {}
  for id, length in pairs(lengths) do
    ids[#ids + 1] = id
    disks[id] = { log = Cluster.log { table.unpack({ 1, 1, 1, 1 }, 1, length) } }
  end
  table.sort(ids)
  local c = Cluster.new { ids = ids, disks = disks }
  c:drop()
  for _, id in ipairs(torn) do
    c[id].disk.dropped = { term = 1, index = lengths[id] + 1 }
    c[id]:restart()
  end
  return c
end

describe("a server that has dropped committed entries", function()
  it("neither votes in nor becomes a leader that lacks those entries", function()
    local c = blackout()
    c.b:start()
    c.c:start()
    for _, id in ipairs { "b", "c" } do
      c:timeout(id)
      c:settle()
    end
    c:advance(20 * T)
    assert.is_nil(c:leader())
    assert.same({ 1, 1 }, { c.b.disk.term, c.c.disk.term })
    c.a:start()
    c:advance(10 * T)
    assert.equal("a", c:leader().id)
    assert.equal("y", c.b.disk.log[3].payload)
  end)

  it("helps to elect a server that has them, without waiting for the third", function()
    local c = blackout()
    c.a:start()
    c.b:start()
    c:elect "a"
  end)

  it("is an ordinary voter again once it has received those entries", function()
    local c = blackout()
    c.a:start()
    c.b:start()
    c:elect "a"
    c.a:crash()
    c.c:start()
    c:elect "b"
  end)
end)

describe("the vote of a server that has dropped entries up to index 4 of term 2", function()
  local LOG = Cluster.log { 1, 2, 2, 2 }

  local function voter(dropped)
    local c = scenes.played { disks = { a = { term = 2, log = { LOG[1] } } } }
    c.a.disk.dropped = dropped or { term = 2, index = 4 }
    c.a:restart()
    return c
  end

  local function ask(c, last_term, last_index, pre)
    c.now_us = c.now_us + T
    c.a:receive {
      type = "request_vote",
      from = "c",
      term = 9,
      pre = pre,
      last_term = last_term,
      last_index = last_index,
    }
    c:settle()
    local vote = c:take("c", "vote")[1]
    return not vote.granted and (vote.unsure and "both" or "rejected")
      or vote.unsure and "unsure"
      or "sure"
  end

  it("is sure only for a log that reaches that position", function()
    for _, row in ipairs {
      { 0, 0, "rejected" },
      { 1, 1, "unsure" },
      { 1, 9, "unsure" },
      { 2, 3, "unsure" },
      { 2, 4, "sure" },
      { 3, 2, "sure" },
    } do
      assert.equal(row[3], ask(voter(), row[1], row[2], true))
      assert.equal(row[3], ask(voter(), row[1], row[2], false))
    end
  end)

  it("stays unsure if a leader fails before it has resent all of those entries", function()
    for count = 0, 2 do
      local c = voter()
      c:append("b", "a", 2, LOG, 1, count)
      assert.equal("unsure", ask(c, 2, 3))
    end
  end)

  it("stays unsure until an entry of a later term if the position is unknown", function()
    assert.equal("unsure", ask(voter { term = 2, index = UNKNOWN }, 8, 100))
    local c = voter { term = 2, index = UNKNOWN }
    c:append("b", "a", 3, Cluster.log { 1, 3 }, 1, 1)
    assert.equal("sure", ask(c, 3, 2))
  end)
end)

describe("after a power loss with torn writes,", function()
  it("the only server of a cluster becomes the leader", function()
    local c = torn_cluster({ a = 2 }, { "a" })
    c:settle()
    assert.equal("leader", c.a:role())
  end)

  it("all voters together elect the best log if every server was affected", function()
    for _, lengths in ipairs {
      { a = 2, b = 3 },
      { a = 2, b = 3, c = 1 },
      { a = 2, b = 3, c = 1, d = 2, e = 2 },
    } do
      local all = {}
      for id in pairs(lengths) do
        all[#all + 1] = id
      end
      table.sort(all)
      local c = torn_cluster(lengths, all)
      c:advance(10 * T)
      assert.equal("b", c:leader().id)
    end
  end)

  it("a majority of unaffected servers can elect the affected server", function()
    local c = torn_cluster({ a = 2, b = 2, c = 2, d = 2, e = 2 }, { "a" })
    c.e:crash()
    c:elect "a"
  end)

  it("a unanimous election waits for an outgoing voter, but not for a learner", function()
    for _, row in ipairs {
      { members = { voters = { "a", "b" }, learners = { "c" } }, leads = true },
      {
        members = { voters = { "a", "b" }, leaving = { "c" }, outgoing = { "a", "b", "c" } },
        leads = false,
      },
    } do
      local c =
        Cluster.new { ids = { "a", "b" }, members = row.members, disks = { b = { term = 1 } } }
      c.b.disk.dropped = { term = 1, index = 1 }
      c.b:restart()
      c:advance(10 * T)
      assert.equal(row.leads, c:leader() ~= nil)
    end
  end)
end)

describe("a server that does not know which entries it has dropped", function()
  it("causes one election under a stable leader, and then votes as usual", function()
    local c = scenes.led()
    c.b.disk.dropped = { term = 1, index = UNKNOWN }
    c.b:restart()
    c.b:persist()
    c.b:restart()
    assert.same({ 2, "b" }, { c.b:status().term, c.b.disk.vote })
    c:advance(10 * T)
    local leader = c:leader()
    assert.equal(3, leader:status().term)
    c[leader.id == "b" and "a" or leader.id]:crash()
    c:advance(10 * T)
    assert.is_not_nil(c:leader())
  end)
end)
