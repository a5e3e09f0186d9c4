-- All reads and writes of one node's tables.db and its WAL block, while commands read rows. Four
-- clusters run side by side: the node leads or follows, and its rows are cached or not.
--
-- The gap between heartbeats is the longest time for which the leader has had no response from a
-- follower, according to its status. A late status counts too, because it could hide a gap.
local cluster = require "support.cluster"
local json = require "moonclave_client.json"
local shim = require "support.faults.shim"
local tables = require "support.faults.stalled_tables"
local uv = require "luv"

local SECONDS, HEARTBEAT_MS, TIMEOUT_MS, SAMPLE_MS = tonumber(arg[1]), 100, 1000, 25
local FLAGS = { "--heartbeat-ms=" .. HEARTBEAT_MS, "--election-timeout-ms=" .. TIMEOUT_MS }

local function status_of(c, name) return json.decode(assert(c:status(name))) end

local function longest_gap_ms(c)
  local leader, longest, ends = c:leader(), 0, uv.now() + SECONDS * 1000
  while uv.now() < ends do
    local asked = uv.now()
    local status = status_of(c, leader)
    if not status.leads then leader = c:leader() end
    longest = math.max(longest, uv.now() - asked)
    for _, peer in ipairs(status.leads and status.peers or {}) do
      longest = math.max(longest, (tonumber(peer.silent_us) or 0) / 1000)
    end
    cluster.sleep(SAMPLE_MS)
  end
  return longest
end

-- Prints the figures of one cluster, and returns true if it has kept the promise.
local function measure(role, cached)
  local c <close> = cluster.new { wrap = shim.wrap, flags = FLAGS }
  tables.start(c)
  local follower, sound = table.unpack(c:others(c:leader()))
  local stalled = role == "leader" and c:leader() or follower
  tables.stall(c, stalled, cached)
  local before, after, gap_ms, health = status_of(c, stalled), nil, nil, nil
  cluster.with_clients(1, function(_, going)
    while going() do
      tables.call(c, sound, "read", math.random(tables.ROWS))
      cluster.sleep(100)
    end
  end, function()
    gap_ms = longest_gap_ms(c)
    after = status_of(c, stalled)
    health = json.decode(c:http(stalled, "GET", "/v1/health").body).state
    shim.set(c, stalled, {})
  end)
  tables.await_rows(c, stalled)
  local terms, applied = after.term - before.term, after.applied_index - before.applied_index
  local figures =
    "%s, %s rows: longest heartbeat gap %.0f ms, %d new terms, %d entries applied, %s"
  print(figures:format(role, cached and "cached" or "uncached", gap_ms, terms, applied, health))
  -- A leader that cannot read transfers its leadership.
  return gap_ms < TIMEOUT_MS
    and terms <= (role == "leader" and not cached and 1 or 0)
    and health ~= "healthy"
    and after.tables_wait == (not cached and "disk" or nil)
end

cluster.run(function()
  local runs, kept = {}, true
  for _, role in ipairs { "leader", "follower" } do
    for _, cached in ipairs { true, false } do
      runs[#runs + 1] = function() kept = measure(role, cached) and kept end
    end
  end
  cluster.all(runs)
  assert(kept, "the promise is broken")
end)
