-- Runs servers that take a snapshot at every third entry and send it in tiny chunks. The network
-- loses, duplicates and reorders messages, disks are slow, fail and lose unsynced data, and servers
-- crash between any two effects. A snapshot must contain exactly the committed entries, no
-- acknowledged entry may be lost, and all servers must agree in the end (cluster.lua checks each
-- step).
local Cluster = require "support.units.raft.cluster"
local depth = require "support.depth"
local random = require "support.units.raft.random"
local T, HEARTBEAT = Cluster.T, Cluster.HEARTBEAT
local chance = random.chance

-- Carries out, delays or fails each pending snapshot effect at random.
local function snapshot_work(c, server)
  if #server.chunk_reads > 0 and chance(70) then
    server:answer_chunk_read(chance(2) and "" or nil)
  end
  while #server.chunk_writes > 0 and chance(70) do
    if chance(2) then
      server:fail_chunk()
    else
      server:write_chunk()
    end
  end
  if #server.installs > 0 and chance(40) then
    if chance(10) then
      server:fail_install()
    else
      server:install()
      c.installs = c.installs + 1
    end
  end
  if #server.compactions > 0 and chance(40) then server:compact() end
  local taken = server.disk.snapshot and server.disk.snapshot.meta.index or 0
  if server.applied >= taken + 3 and not server.apply_due and chance(50) then
    server:take_snapshot()
  end
end

local function run(seed)
  math.randomseed(seed)
  local sizes = { 3, 3, 5, 4 }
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
      log_cache_bytes_max = 300 * (seed % 2),
      snapshot_chunk_bytes = 1 + 7 * (seed % 5),
      snapshot_window = 1 + seed % 3,
      trailing_entries = seed % 4,
    },
  }
  c.proposed, c.installs, c.loss, c.delay = 0, 0, seed % 2 == 0 and 10 or 2, 30
  for step = 1, 600 do
    c.now_us = c.now_us + math.random(20000)
    for _, server in ipairs(c.servers) do
      if not server.core then
        if chance(10) then server:start() end
      elseif chance(1) and chance(50) then
        server:crash()
      else
        random.disk_work(server, 3)
        snapshot_work(c, server)
        random.core_work(c, server)
      end
    end
    if chance(2) then c:isolate(ids[math.random(size)]) end
    if chance(2) then c:heal() end
    random.shuffle_network(c, c.delay, c.loss, 5)
    if step % 40 == 0 then random.logs_match(c) end
  end
  local leader = random.recover(c, 12 * T)
  leader:propose "last"
  c:settle()
  c:advance(12 * HEARTBEAT)
  random.logs_match(c)
  for _, server in ipairs(c.servers) do
    local behind = ("%s is at %d, the leader at %d"):format(
      server.id,
      server.applied,
      leader.applied
    )
    assert(server.applied == leader.applied, behind)
    assert(
      server.disk.log[server.applied].chain == leader.disk.log[leader.applied].chain,
      "not the same log"
    )
  end
  local compacted = leader:status().first_index - 1
  local applied = leader.applied
  c:close()
  return applied, c.installs, compacted
end

describe("with an unreliable network, crashes and failing disks,", function()
  it("snapshots hold the committed entries, logs stay short, and all servers agree", function()
    local entries, installs, gone = 0, 0, 0
    local seeds = depth(10, 80)
    depth.each_seed(seeds, function(seed)
      local applied, installed, compacted = run(seed)
      entries, installs, gone = entries + applied, installs + installed, gone + compacted
    end)
    if depth.is_replay then return end
    -- The invariants did not hold merely because nothing happened.
    assert(entries > 30 * (seeds - 1), entries)
    assert(gone > (depth.is_deep and entries // 2 or 0), gone)
    assert(installs > (seeds - 1) // 2, installs)
  end)
end)
