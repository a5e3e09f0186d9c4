-- Runs three nodes and an archiver with default settings through bursts of large values, small
-- writes, silence and kills. At the end the archive must have no gap, and a replay of its whole log
-- must give the cluster's state. Usage: scripts/verify/archive [MINUTES (60)] [SEED].
--
-- The run consists of episodes, in an order that the seed decides. The first episode is always the
-- hardest one, so that a short run has it too. An hour writes about 4 GB to the archive, which is
-- in TMPDIR.
local cluster = require "support.cluster"
local uv = require "luv"

local MINUTES = assert(tonumber(arg[1] or 60), "MINUTES must be a number")
local SEED = assert(math.tointeger(tonumber(arg[2] or os.time())), "SEED must be an integer")
local BURST_VALUES, LARGE = 60, ("x"):rep(1000000)
local SMALL_PER_S = 8
local LONG_MS = 1800000 -- for reading the whole archive

local c, place, archiver
local began, counts =
  uv.hrtime(), { puts = 0, bursts = 0, nodes = 0, leaders = 0, archivers = 0 }
local random = math.random

local function elapsed_s() return (uv.hrtime() - began) / 1e9 end

local function say(text, ...)
  print(("%5.0f s  "):format(elapsed_s()) .. text:format(...))
  io.stdout:flush()
end

local function addresses()
  return ("--addr=%s,%s,%s"):format(c:address "n1", c:address "n2", c:address "n3")
end

local function must(...)
  local code, text = cluster.execute(cluster.program, { ... }, { limit_ms = LONG_MS })
  assert(code == 0, ("`moonclave %s` has failed:\n%s"):format(table.concat({ ... }, " "), text))
  return text
end

-- ---- the load ----

local function put(key, value)
  counts.puts = counts.puts + 1
  local body, node = counts.puts .. value, counts.puts
  cluster.eventually("a put succeeds", function()
    node = node + 1
    local answer, why = c:http(c.names[node % #c.names + 1], "PUT", "/kv/" .. key, body)
    return answer and answer.status == 200, answer and answer.body or why
  end)
end

local function burst()
  counts.bursts = counts.bursts + 1
  for i = 1, BURST_VALUES do
    put("large" .. i % 4, LARGE)
  end
end

local function trickle(seconds)
  local deadline = elapsed_s() + seconds
  while elapsed_s() < deadline do
    put("small" .. counts.puts % 1000, "")
    cluster.sleep(1000 // SMALL_PER_S)
  end
end

local function silence(seconds) cluster.sleep(seconds * 1000) end

local function three_bursts()
  for _ = 1, 3 do
    burst()
    trickle(14)
  end
end

-- ---- the faults ----

local function start_archiver()
  archiver = cluster.process(
    cluster.program,
    { "backup", "--follow", place, addresses() },
    { log = c.folder .. "/archiver.log" }
  )
end

local function kill_archiver()
  assert(not archiver.exited, "the archiver has ended by itself")
  counts.archivers = counts.archivers + 1
  cluster.signal(archiver, "sigkill")
  cluster.wait(archiver)
end

local function kill(...)
  local leader = c:leader()
  for _, name in ipairs { ... } do
    counts.nodes, counts.leaders =
      counts.nodes + 1, counts.leaders + (name == leader and 1 or 0)
  end
  c:kill(...)
end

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
  during_burst(function() kill(name) end)
  trickle(random(5, 30))
  c:start(name)
end

local function health() return select(2, cluster.moonclave("health", addresses())) end

local function wait_for_archive()
  local index = tonumber(c:status(c:leader()):match '"commit_index":(%d+)')
  cluster.eventually("the archive has entry " .. index, function()
    local text = c:http(c:leader(), "GET", "/metrics").body
    return tonumber(text:match "\nmoonclave_archive_index (%d+)") >= index
      and tonumber(text:match "\nmoonclave_archive_age_seconds (%S+)") < 10
  end, 300000)
end

local unreported = 0 -- how often `health` has missed a dead archiver

-- stylua: ignore
local EPISODES = {
  { "the archiver is down for two minutes, and all nodes are killed meanwhile", function()
    kill_archiver()
    three_bursts()
    kill(table.unpack(c.names))
    c:start()
    burst()
    silence(65)
    if not health():find "the archive is at least" then unreported = unreported + 1 end
    start_archiver()
  end },
  { "three bursts among small writes", three_bursts },
  { "the leader is killed during a burst", function() lose_node(c:leader()) end },
  { "a follower is killed during a burst", function()
    lose_node(c:others(c:leader())[random(2)])
  end },
  { "the archiver is killed during a burst", function()
    during_burst(kill_archiver)
    trickle(random(0, 20))
    start_archiver()
  end },
  { "the leader and the archiver are killed during a burst", function()
    local leader = c:leader()
    during_burst(function()
      kill(leader)
      kill_archiver()
    end)
    start_archiver()
    trickle(10)
    c:start(leader)
  end },
  { "the nodes are restarted one by one after a burst", function()
    burst()
    for _, name in ipairs(c.names) do
      c:stop(name)
      c:start(name)
    end
  end },
}

-- ---- the result ----

local function check()
  local said = cluster.read_file(archiver.log)
  assert(not said:find "gap", "the archiver has reported a gap")
  assert(unreported == 0, "`health` has not reported a dead archiver")
  assert(not health():find "archive", health())
  cluster.signal(archiver, "sigterm")
  assert(cluster.wait(archiver) == 0, "the archiver has failed to stop")
  local listed = must("restore", "--verify", place)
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
  local replayed = must("restore", place, "--to=latest", "--verify", "--json")
  local hash = replayed:match '"state_hash":"(%x+)"'
  for _, name in ipairs(c.names) do
    cluster.eventually(
      name .. " has the replayed state " .. hash,
      function() return c:status(name):match '"state_hash":"(%x+)"' == hash, c:status(name) end
    )
  end
  say("the replay from %s gives the state hash of all nodes, %s", snapshots[1], hash)
end

local function run()
  c:start()
  start_archiver()
  wait_for_archive()
  local due = { EPISODES[1] }
  repeat
    if not due[1] then table.move(EPISODES, 1, #EPISODES, 1, due) end
    local title, play = table.unpack(table.remove(due, random(#due)))
    say("%s", title)
    play()
    wait_for_archive()
    local pause_s = math.min(random(10, 60), math.max(MINUTES * 60 - elapsed_s(), 0) // 1)
    if random(2) == 1 then
      silence(pause_s)
    else
      trickle(pause_s)
    end
  until elapsed_s() >= MINUTES * 60
  wait_for_archive()
  check()
end

local passed, problem
cluster.run(function()
  local nodes <close> = cluster.new { nodes = 3, patient = true }
  c, place = nodes, nodes.folder .. "/archive"
  math.randomseed(SEED)
  say("seed %d, %g minutes, in %s", SEED, MINUTES, c.folder)
  passed, problem = xpcall(run, debug.traceback)
  if not archiver then return end
  cluster.signal(archiver, "sigkill")
  cluster.wait(archiver)
  if not passed then io.write("The archiver's output:\n", cluster.read_file(archiver.log)) end
end)
say(
  "%d puts, %d bursts, %d kills of nodes (%d of leaders), %d kills of the archiver",
  counts.puts,
  counts.bursts,
  counts.nodes,
  counts.leaders,
  counts.archivers
)
print(passed and "passed: the archive has no gap" or "FAILED: " .. problem)
os.exit(passed, true)
