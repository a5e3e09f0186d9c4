-- Runs three nodes and an archiver with default settings through bursts of large values, small
-- writes, silence and kills. At the end the archive must have no gap, and a replay of its whole log
-- must give the cluster's state.
--
-- The run consists of episodes, in an order that the seed decides. The first episode is always the
-- hardest one, so that a short run has it too. An hour writes about 4 GB to the archive, which is
-- in TMPDIR.
local cluster = require "support.cluster"
local expect = require "support.expect"
local harness = require "scripts.verify.cluster.harness"
local uv = require "luv"

local options = harness.options { minutes = 60 }

local BURST_VALUES, LARGE = 60, ("x"):rep(1000000)
local SMALL_PER_S = 8
local LONG_MS = 1800000 -- for reading the whole archive

local t, c, place
local puts, random = 0, math.random

local function restore(...)
  local words = { "restore", ... }
  return expect.exit(0, cluster.execute(cluster.program, words, { limit_ms = LONG_MS }))
end

-- ---- the load ----

local function put(key, value)
  puts = puts + 1
  local body, node = puts .. value, puts
  cluster.eventually("a put succeeds", function()
    node = node + 1
    local answer, why = c:http(c.names[node % #c.names + 1], "PUT", "/kv/" .. key, body)
    return answer and answer.status == 200, answer and answer.body or why
  end)
end

local function burst()
  t:count "bursts"
  for i = 1, BURST_VALUES do
    put("large" .. i % 4, LARGE)
  end
end

local function trickle(seconds)
  local deadline = t:elapsed_s() + seconds
  while t:elapsed_s() < deadline do
    put("small" .. puts % 1000, "")
    cluster.sleep(1000 // SMALL_PER_S)
  end
end

local function three_bursts()
  for _ = 1, 3 do
    burst()
    trickle(14)
  end
end

-- ---- the faults ----

local function start_archiver() t:start_archiver(cluster.program, place) end

-- Runs `fault` at a random moment of a burst.
local function during_burst(fault)
  local delay_ms = random(0, 1500)
  cluster.all {
    burst,
    function()
      cluster.sleep(delay_ms)
      fault()
    end,
  }
end

local function lose_node(name)
  during_burst(function() t:kill(name) end)
  trickle(random(5, 30))
  t:revive(name)
end

local function health() return select(2, t:operate "health") end

local function wait_for_archive()
  local index = t:status(c:leader()).commit_index
  cluster.eventually("the archive has entry " .. index, function()
    local text = c:http(c:leader(), "GET", "/metrics").body
    return tonumber(text:match "\nmoonclave_archive_index (%d+)") >= index
      and tonumber(text:match "\nmoonclave_archive_age_seconds (%S+)") < 10
  end, 300000)
end

-- stylua: ignore
local EPISODES = {
  { "the archiver is down for two minutes, and all nodes are killed meanwhile", function()
    t:kill_archiver()
    three_bursts()
    t:kill(table.unpack(c.names))
    t:revive(table.unpack(c.names))
    burst()
    t:sleep(65)
    if not health():find "the archive is at least" then
      t:fail "`health` has not reported a dead archiver"
    end
    start_archiver()
  end },
  { "three bursts among small writes", three_bursts },
  { "the leader is killed during a burst", function() lose_node(c:leader()) end },
  { "a follower is killed during a burst", function()
    lose_node(c:others(c:leader())[random(2)])
  end },
  { "the archiver is killed during a burst", function()
    during_burst(function() t:kill_archiver() end)
    trickle(random(0, 20))
    start_archiver()
  end },
  { "the leader and the archiver are killed during a burst", function()
    local leader = c:leader()
    during_burst(function()
      t:kill(leader)
      t:kill_archiver()
    end)
    start_archiver()
    trickle(10)
    t:revive(leader)
  end },
  { "the nodes are restarted one by one after a burst", function()
    burst()
    for _, name in ipairs(c.names) do
      t:restart(name, cluster.program)
    end
  end },
}

-- ---- the result ----

local function check()
  local said = cluster.read_file(t.archiver.log)
  assert(not said:find "gap", "the archiver has reported a gap")
  assert(not health():find "archive", health())
  cluster.signal(t.archiver, "sigterm")
  assert(cluster.wait(t.archiver) == 0, "the archiver has failed to stop")
  local listed = restore("--verify", place)
  io.write(listed)
  assert(select(2, listed:gsub("\n  restores ", "")) == 1, "the archive is not one range")

  -- Without the later snapshots, the restore must apply every entry of the run.
  local snapshots = {}
  for name in uv.fs_scandir_next, assert(uv.fs_scandir(place)) do
    snapshots[#snapshots + 1] = name:match "^%d.*%.backup$"
  end
  table.sort(snapshots)
  for i = 2, #snapshots do
    assert(os.remove(place .. "/" .. snapshots[i]))
  end
  local replayed = restore(place, "--to=latest", "--verify", "--json")
  local hash = replayed:match '"state_hash":"(%x+)"'
  for _, name in ipairs(c.names) do
    t:await(
      name .. " has the replayed state " .. hash,
      function() return t:status(name).state_hash == hash, c:status(name) end
    )
  end
  t:say("the replay from %s gives the state hash of all nodes, %s", snapshots[1], hash)
end

harness.run({ patient = true }, function(testbed)
  t, c, place = testbed, testbed.cluster, testbed.cluster.folder .. "/archive"
  c:start()
  start_archiver()
  wait_for_archive()
  local due = { EPISODES[1] }
  repeat
    if not due[1] then table.move(EPISODES, 1, #EPISODES, 1, due) end
    local title, play = table.unpack(table.remove(due, random(#due)))
    t:say("%s", title)
    play()
    wait_for_archive()
    local pause_s =
      math.min(random(10, 60), math.max(options.minutes * 60 - t:elapsed_s(), 0) // 1)
    if random(2) == 1 then
      t:sleep(pause_s)
    else
      trickle(pause_s)
    end
  until t:elapsed_s() >= options.minutes * 60
  wait_for_archive()
  check()
end)
