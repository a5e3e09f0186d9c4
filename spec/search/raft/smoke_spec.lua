-- Runs servers with a network that loses, duplicates and reorders messages, with slow or full
-- disks, and with crashes. Every step is checked (support/cluster.lua), and all servers must agree
-- in the end. The simulator (spec/search/sim) does this at length; this spec tests the core alone.
local Cluster = require "support.units.raft.cluster"
local depth = require "support.depth"
local random = require "support.units.raft.random"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local chance = random.chance

local function run(seed)
  math.randomseed(seed)
  local sizes = { 1, 3, 3, 5, 5, 4 }
  local ids, size = {}, sizes[seed % #sizes + 1]
  for i = 1, size do
    ids[i] = "n" .. i
  end
  local c = Cluster.new {
    ids = ids,
    seed = seed * 1000,
    settings = {
      append_window = 1 + seed % 4,
      append_bytes_max = 100 + 100 * (seed % 3),
      log_cache_bytes_max = 300,
    },
  }
  c.proposed = 0
  for step = 1, 400 do
    c.now_us = c.now_us + math.random(20000)
    for _, server in ipairs(c.servers) do
      if not server.core then
        if chance(10) then server:start() end
      elseif chance(1) and chance(50) then
        server:crash()
      else
        random.disk_work(server, 3)
        random.core_work(c, server)
      end
    end
    if chance(1) and chance(30) then c:isolate(ids[math.random(size)]) end
    if chance(3) then c:heal() end
    random.shuffle_network(c, 30, 10, 5)
    if step % 40 == 0 then random.logs_match(c) end
  end
  local leader = random.recover(c, 12 * T)
  leader:propose "last"
  c:settle()
  c:advance(2 * HEARTBEAT)
  random.logs_match(c)
  for _, server in ipairs(c.servers) do
    assert.equal("last", server.disk.log[server.applied].payload)
    assert.equal(leader.disk.log[leader.applied].chain, server.disk.log[server.applied].chain)
  end
  local applied = leader.applied
  c:close()
  return applied
end

describe("with an unreliable network, crashes and full disks,", function()
  it("no step violates an invariant, and all servers agree in the end", function()
    local entries = 0
    depth.each_seed(depth(12, 120), function(seed) entries = entries + run(seed) end)
    if depth.is_replay then return end
    -- The invariants did not hold merely because nothing happened.
    assert(entries > depth(500, 5000), entries)
  end)
end)
