-- Upgrades five nodes from the previous release to this program, and takes them back, in random
-- order. The cluster keeps its level; ../chain.lua tests a change of the level. Each node
-- changes its program during a fault, while clients use SQL tables, timers, workflows and live
-- queries, and an archiver follows the log.
--
-- Usage: scripts/verify/upgrades/pair/run [--seed=N] [PROGRAM]
-- PROGRAM is the previous release, by default built from spec/rules/releases/COMMITS. The seed
-- repeats the order of the nodes and faults, but not the timing. MOONCLAVE_KEEP=1 keeps the logs.
local archives = require "scripts.verify.upgrades.pair.archive"
local assert = require "luassert"
local check_tools = require "scripts.verify.upgrades.pair.tools"
local cluster = require "support.cluster"
local generator = require "support.generator"
local loads = require "support.compatibility.upgrades.load"
local networks = require "support.faults.network"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"
local streams = require "support.clients.streams"

local PAUSE_MS = 80

-- A node drops its log soon after a snapshot, and a client soon leaves a node that is cut off.
local FLAGS = {
  "--trailing-entries=10",
  "--history-bytes=0",
  "--snapshot-chunk-bytes=16384",
  "--request-timeout-ms=1500",
}

local function release_of(program)
  local version = shell.must("%s version", shell.quote(program)):match "^moonclave (%S+)"
  local level = require("moonclave.channel").level_max
  -- Until its release, this program has the version of the previous one.
  for _, release in ipairs(program == cluster.program and {} or releases.list()) do
    if release.version == version then level = release.level end
  end
  return { program = program, version = version, level_max = level }
end

local function build_previous(version)
  local commit
  for _, release in ipairs(releases.list()) do
    if release.version ~= version then commit = release.commit end
  end
  assert(commit, "no release before " .. version .. " is recorded")
  return programs.of_commit(commit)
end

local seed, old_program = math.random(999999), nil
for _, word in ipairs(arg) do
  local digits = word:match "^%-%-seed=(%d+)$"
  assert(digits or not word:find "^%-", "usage: run [--seed=N] [PROGRAM]")
  if digits then
    seed = tonumber(digits)
  else
    old_program = word
  end
end

local NEW = release_of(cluster.program)
local OLD = release_of(old_program or build_previous(NEW.version))
assert(OLD.version ~= NEW.version, "both programs are release " .. NEW.version)
local random, began = generator(seed), os.time()

local function say(format, ...)
  print(("%3d s  "):format(os.time() - began) .. format:format(...))
end

local function shuffled(list)
  local result = {}
  for i, item in ipairs(list) do
    table.insert(result, random(i), item)
  end
  return result
end

-- ---- faults ----

-- Each fault restarts the node `name`, which changes its program, and returns a description.
-- `other` is another node. `t` has the service, its cluster `c`, and the network, load and archive.
local FAULTS = {
  function(t, name, other)
    t.service:lead(name)
    t.c:kill(name, other)
    t.load:progress()
    t.c:start(name, other)
    return "killed as the leader, together with " .. other
  end,
  function(t)
    t.c:kill(table.unpack(t.c.names))
    t.c:start()
    return "killed with all nodes"
  end,
  function(t, name, other)
    t.service:lead(name)
    t.network:cut(name, other)
    t.load:progress()
    t.c:leader(name)
    t.c:kill(name)
    t.c:launch(name)
    t.load:progress()
    assert(t.network:heal() > 0, "the partition has had no effect")
    return "cut off as the leader, together with " .. other .. ", and killed there"
  end,
  function(t, name, other)
    t.service:lead(other)
    t.network:cut(other, other)
    t.c:stop(name)
    t.c:start(name)
    t.load:progress()
    t.c:leader(other)
    assert(t.network:heal() > 0, "the partition has had no effect")
    return "stopped while the leader " .. other .. " was cut off"
  end,
  function(t, name, other)
    t.service:lead(name)
    t.c:kill(other)
    t.c:stop(name)
    t.c:start(name)
    t.c:kill(name)
    t.c:start(name, other)
    return "stopped as the leader while " .. other .. " was down, and killed after its start"
  end,
}

-- ---- checks ----

-- Makes `receiver` install a snapshot that `sender` has written. An attempt counts only if the
-- sender has led throughout, because the snapshot could otherwise be another node's.
local function send_snapshot(t, sender, receiver)
  local service = t.service
  cluster.eventually(receiver .. " installs a snapshot of " .. sender, function()
    t.c:kill(receiver)
    service:lead(sender)
    local before = service:status(sender)
    cluster.eventually(sender .. " has dropped its log", function()
      t.load:progress()
      service:snapshot(sender)
      return service:status(sender).first_index > before.last_index + 1
    end)

    t.c:start(receiver)
    t.c:catch_up(receiver)
    local after = service:status(receiver)
    if before.role ~= "leader" or after.term ~= before.term then return false end
    assert(after.node_counters.snapshots_installed > 0, "no snapshot was installed")
    assert.not_equal(before.version, after.version)
    say(
      "%s (%s) has installed a snapshot of %s (%s)",
      receiver,
      after.version,
      sender,
      before.version
    )
    return true
  end)
end

-- Waits until a live query shows a count of at least `wanted`. The count must never fall. A stream
-- stays open during the faults, and is replaced only if its node has ended it.
local function await_live(t, name, query, field, wanted)
  local title = ("the live query %s on %s"):format(query, name)
  local header = "authorization: " .. t.c.headers.authorization
  cluster.eventually(title .. " reaches " .. wanted, function()
    local stream = t.streams[title]
      or streams.open(t.c, name, "/v1/query/" .. query .. "?live", header)
    local newest = 0
    for digits in stream.text:gmatch('data:[^\n]*"' .. field .. '":(%d+)%p') do
      assert(tonumber(digits) >= newest, title .. " has gone back")
      newest = tonumber(digits)
    end

    t.streams[title] = stream
    if stream.text:find("<end>", 1, true) or stream.text:find("\r\n0\r\n", 1, true) then
      stream.socket:close()
      t.streams[title] = nil
    end
    return t.streams[title] and newest >= wanted, stream.text:sub(-300)
  end)
end

local function check_nodes(t)
  t.load:progress()
  local changes = t.service:call("query/state").counts.changes
  for _, name in ipairs(t.c.names) do
    cluster.eventually(name .. " is ready", function() return t.c:ready(name) end)
    await_live(t, name, "rows", "count", changes)
    await_live(t, name, "state", "changes", changes)
  end
end

-- Waits until each node has compared its hash with the others', at or after the present index.
local function check_hashes(t)
  local index = t.service:status(t.c:leader()).commit_index
  for _, name in ipairs(t.c.names) do
    cluster.eventually(name .. " agrees with the others at index " .. index, function()
      local log = t.c:log(name)
      assert(not log:find "diverged", log)
      return t.service:status(name).divergence.agreed_index >= index
    end)
  end
end

-- ---- the upgrade ----

local function roll(t, from, to)
  local verdict = check_tools(t.service, to, from)
  say("the tools of %s work with nodes of %s; %s", to.version, from.version, verdict)
  check_nodes(t)

  local names, faults = shuffled(t.c.names), shuffled(FAULTS)
  local snapshot_step, archiver_step = random(#names - 1), random(#names - 1)
  for step, name in ipairs(names) do
    t.service.programs[name] = to.program
    local description = faults[step](t, name, shuffled(t.c:others(name))[1])
    check_nodes(t)
    check_hashes(t)
    assert.equal(to.version, t.service:status(name).version)
    say("%s runs %s: %s", name, to.version, description)

    if step == archiver_step then t.archive:follow(to) end
    if step == snapshot_step then
      send_snapshot(t, name, names[#names])
      send_snapshot(t, names[#names], name)
      t.archive:mark(to, t.load.waiting)
    end
    t.service:lead(name)
    check_nodes(t)
  end
  t.archive:mark(from, t.load.waiting)
end

local function run()
  local service <close> = services.new(OLD.program, { nodes = 5, flags = FLAGS })
  local archive <close> = archives.new(service)
  local c = service.cluster
  local t =
    { service = service, c = c, archive = archive, network = networks.new(c), streams = {} }
  say("%s and %s with --seed=%d in %s", OLD.version, NEW.version, seed, c.folder)
  c:start()
  archive:follow(OLD)

  loads.during(service, function(load)
    t.load = load
    load:progress()
    archive:mark(NEW, load.waiting)
    roll(t, OLD, NEW)
    roll(t, NEW, OLD)
  end, PAUSE_MS)
  say("%d operations are linearizable", #t.load.history)
  say(
    "%d writes and timers, and %d workflows, took effect once",
    t.load.changes,
    t.load.workflows
  )
  say("all nodes have the hash %s, and none has diverged", service:status("n1").state_hash)

  for _, release in ipairs { OLD, NEW } do
    local snapshots = archive:check(release)
    local line = "%s restores %d moments exactly, from an archive with %d snapshot(s)"
    say(line, release.version, #archive.moments, snapshots)
  end
end

io.stdout:setvbuf "line"
local passed, problem = pcall(cluster.run, run)
print(passed and "passed" or ("FAILED with --seed=%d: %s"):format(seed, problem))
os.exit(passed)
