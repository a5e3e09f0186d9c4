-- Constant membership changes: servers are added, promoted, demoted and removed, also several at
-- once, and leadership is transferred, while the network loses and reorders messages, servers
-- crash, and clocks run at different rates. These invariants must hold throughout: a term has at
-- most one leader, a leader has every committed entry, committed entries never change, at most one
-- configuration is uncommitted, and every kind of read sees every write acknowledged before it. In
-- the end all members must agree.
local Cluster = require "support.units.raft.cluster"
local depth = require "support.depth"
local random = require "support.units.raft.random"
local T = Cluster.T
local chance = random.chance

local IDS = { "n1", "n2", "n3", "n4", "n5", "n6" }

local function any(list) return list[math.random(#list)] end

-- Returns a random next configuration, which differs in one server or in several.
local function another(members)
  local role, ports = {}, {}
  for _, id in ipairs(members.voters) do
    role[id] = "voters"
  end
  for _, id in ipairs(members.learners) do
    role[id] = "learners"
  end
  local changes = chance(50) and 1 or math.random(2, 4)
  for _ = 1, changes do
    local id = any(IDS)
    if not role[id] then
      role[id] = chance(80) and "learners" or "voters"
    elseif role[id] == "learners" then
      role[id] = chance(80) and "voters" or nil
    else
      role[id] = chance(40) and "learners" or nil
    end
  end
  local next_one = { voters = {}, learners = {}, ports = ports }
  for id, kind in pairs(role) do
    table.insert(next_one[kind], id)
    if chance(20) then ports[id] = math.random(7000, 7002) end
  end
  return next_one
end

local function operate(c, server)
  local counts = c.counts
  if chance(12) then
    local status = server:status()
    local code, rejection = server:configure(another(status.configuration), {
      forced = chance(25),
      expected = chance(95) and status.configuration_index or status.last_index,
    })
    counts[code == "ok" and "changes" or rejection] = (
      counts[code == "ok" and "changes" or rejection] or 0
    ) + 1
    if code == "ok" and server:status().configuration.outgoing[1] then
      counts.joint = (counts.joint or 0) + 1
    end
  end
  if chance(2) and server:transfer(chance(50) and any(IDS) or "") == "ok" then
    counts.transfers = (counts.transfers or 0) + 1
  end
  if chance(30) then
    c.proposed = c.proposed + 1
    server:propose("command " .. c.proposed)
  end
end

local function read_somewhere(c, server)
  c.asked = c.asked + 1
  server:read(c.asked, chance(60) and "lease" or "round", true)
end

local function work_at(c, server)
  random.disk_work(server, 1)
  if server.deadline_us and server.deadline_us <= c.now_us then server:timer() end
  if server:role() == "leader" then operate(c, server) end
  if chance(8) then read_somewhere(c, server) end
end

-- Checks that each server's configuration is the last one in its log.
local function check_recomputed(c)
  for _, server in ipairs(c.servers) do
    if server.core then
      local status, found = server:status(), 0
      for index = status.last_index, 1, -1 do
        local entry = server.core:entry(index) or server.disk.log[index]
        if entry.type == Cluster.TYPE.configuration then
          found = index
          break
        end
      end
      assert(
        found == status.configuration_index,
        server.id .. " has another configuration than its log"
      )
    end
  end
end

local function count_reads(c, server)
  for _, index in pairs(server.reads) do
    local name = index == "failed" and "reads_failed" or "reads_answered"
    c.counts[name] = (c.counts[name] or 0) + 1
  end
end

local function crash(c, server)
  count_reads(c, server)
  server:crash()
end

local function begin(seed)
  math.randomseed(seed)
  local rates = {}
  -- within 40,000 ppm of true
  for _, id in ipairs(IDS) do
    rates[id] = 1 + (math.random() - 0.5) * 0.08
  end
  local c = Cluster.new {
    ids = IDS,
    seed = seed * 1000,
    rates = seed % 2 == 0 and rates or nil,
    members = { "n1", "n2", "n3" },
    uninitialized = { n4 = true, n5 = true, n6 = true },
    settings = {
      append_window = 1 + seed % 4,
      append_bytes_max = 400,
      log_cache_bytes_max = 1 << 20,
      leases = seed % 3 ~= 0,
      clock_drift_ppm = 40000,
    },
  }
  c.watch_configurations, c.proposed, c.asked, c.counts = true, 0, 0, {}
  return c
end

local function end_well(c)
  local leader = random.recover(c, 20 * T)
  local code = leader:propose "last"
  for _ = 1, 20 do
    -- it may be transferring leadership, or leading only until its removal is committed
    if code == "ok" then break end
    c:advance(2 * T)
    leader = assert(c:leader(), "no leader in the end")
    code = leader:propose "last"
  end
  assert.equal("ok", code)
  c:settle()
  c:advance(4 * T)
  check_recomputed(c)
  leader = c:leader()
  local configuration = leader:status().configuration
  assert.same({}, configuration.outgoing)
  for _, kind in ipairs { "voters", "learners" } do
    for _, id in ipairs(configuration[kind]) do
      assert(c[id].applied == leader.applied, id .. " lags behind in the end")
      assert.equal(leader.disk.log[leader.applied].chain, c[id].disk.log[c[id].applied].chain)
    end
  end
end

local function run(seed)
  local c = begin(seed)
  for step = 1, 800 do
    c.now_us = c.now_us + math.random(20000)
    for _, server in ipairs(c.servers) do
      if not server.core then
        if chance(8) then server:start() end
      elseif chance(0.2) then
        crash(c, server)
      else
        work_at(c, server)
      end
    end
    if chance(0.3) then c:isolate(any(IDS)) end
    if chance(3) then c:heal() end
    random.shuffle_network(c, 25, 7, 4)
    if step % 20 == 0 then check_recomputed(c) end
  end
  end_well(c)
  for _, server in ipairs(c.servers) do
    if server.core then count_reads(c, server) end
  end
  c.counts.terms = 0
  for _ in pairs(c.leaders) do
    c.counts.terms = c.counts.terms + 1
  end
  c:close()
  return c.counts
end

describe("with constant membership changes, crashes and an unreliable network,", function()
  it("no step violates an invariant, and the members agree in the end", function()
    local totals = {}
    local seeds = depth(6, 40)
    depth.each_seed(seeds, function(seed)
      for name, count in pairs(run(seed)) do
        totals[name] = (totals[name] or 0) + count
      end
    end)
    if depth.is_replay then return end
    -- The invariants did not hold merely because nothing happened.
    for name, min in pairs {
      changes = 5,
      joint = 0.5,
      transfers = 1,
      reads_answered = 40,
      terms = 3,
    } do
      assert((totals[name] or 0) >= min * seeds, name .. ": " .. (totals[name] or 0))
    end
  end)
end)
