-- Upgrades five nodes from the previous release to this program, and takes them back, in random
-- order. If this program has a higher level, they are then upgraded again, and finalized. Each node
-- changes its program during a fault, and so does the level. Meanwhile, clients use SQL tables,
-- timers, workflows, live queries and the features of the new level (features.lua), and an archiver
-- follows the log.
--
-- Usage: scripts/verify/upgrades/pair/run [--seed=N] [PROGRAM]
-- PROGRAM is the previous release, by default built from spec/rules/releases/COMMITS. The seed
-- repeats the order of the nodes and faults, but not the timing. MOONCLAVE_KEEP=1 keeps the logs.
-- The programs need different versions, so before the release's commit use `make VERSION=X.Y.Z`.
--
-- It checks the history, the hashes, live queries, snapshots in both directions, the archive, and
-- the tools of both releases. It takes five to ten minutes.
local archives = require "scripts.verify.upgrades.pair.archive"
local assert = require "luassert"
local check_tools = require "scripts.verify.upgrades.pair.tools"
local cluster = require "support.cluster"
local features = require "scripts.verify.upgrades.pair.features"
local generator = require "support.generator"
local loads = require "support.compatibility.upgrades.load"
local networks = require "support.faults.network"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"
local stages = require "support.compatibility.upgrades.stages"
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
local RAISES_LEVEL = NEW.level_max > OLD.level_max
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

-- Each of these faults interrupts a `finalize`, and returns a description. `other` is a follower.
local INTERRUPTIONS = {
  function(t, leader, other)
    t.network:cut(other, other)
    t.c:kill(leader)
    return ("the leader %s was killed, and %s was cut off"):format(leader, other)
  end,
  function(t, leader, other)
    t.network:cut(leader, other)
    return ("the leader %s was cut off, together with %s"):format(leader, other)
  end,
  function(t, _, other)
    t.network:cut(other, other)
    return ("the follower %s was cut off"):format(other)
  end,
  function(t)
    t.c:kill(table.unpack(t.c.names))
    t.c:launch()
    return "all nodes were killed"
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
    assert(
      before.version ~= after.version or after.level > OLD.level_max,
      "the releases are equal"
    )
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
  if t.features then t.features:progress() end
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
      local status = t.service:status(name)
      assert.same({}, status.tables_comparison.differing)
      return status.divergence.agreed_index >= index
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
    if RAISES_LEVEL and (to == OLD or step < #names) then
      t.service:must_fail(
        "runs a release that supports",
        NEW.program,
        "upgrade",
        "finalize",
        "--yes"
      )
    end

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

-- Runs `finalize`, and causes a fault `delay_ms` after its dry run. Returns true if the level has
-- risen, which the command must not contradict.
local function interrupt_finalize(t, interrupt, delay_ms)
  local c, leader = t.c, t.c:leader()
  local arguments = t.service:arguments("upgrade", "finalize", "--yes")
  local log = ("%s/finalize-%d.log"):format(c.folder, delay_ms)
  local process = cluster.process(NEW.program, arguments, { log = log })
  while not process.exited and not shell.read(log):find "will rise" do
    cluster.sleep(1)
  end
  cluster.sleep(delay_ms)

  local description = interrupt(t, leader, shuffled(c:others(leader))[1])
  t.load:progress()
  t.load:progress()
  t.network:heal()
  if c.nodes[leader].process.exited then c:start(leader) end
  local code, text = cluster.wait(process, 120000), shell.read(log)

  t.load:progress()
  c:catch_up(leader)
  local has_risen = t.service:status(leader).level == NEW.level_max
  assert(has_risen or code ~= 0, text)
  assert(not (has_risen and text:find "unchanged"), text)
  say("%d ms into finalize, %s: %s", delay_ms, description, text:match "([^\n]*)\n*$")
  return has_risen
end

-- The fault comes a little later in each attempt, so that the last one is close to the change.
local function finalize(t)
  local absent = shuffled(t.c:others "n1")[1] -- The command asks n1.
  t.service:lead(shuffled(t.c:others(absent))[1])
  t.network:cut(absent, absent)
  t.service:must_fail("does not respond", NEW.program, "upgrade", "finalize", "--yes")
  t.network:heal()
  say("finalize is rejected while %s is cut off", absent)
  check_nodes(t)
  t.archive:mark(NEW, t.load.waiting)

  if t.features then t.features.may_rise = true end
  local interrupt, delay_ms = shuffled(INTERRUPTIONS)[1], random(10)
  while not interrupt_finalize(t, interrupt, delay_ms) do
    assert(delay_ms < 10000, "finalize never succeeds")
    delay_ms = delay_ms + delay_ms // 2 + random(20)
    check_hashes(t)
  end
  if t.features then t.features.has_risen = true end
  t.archive:mark(NEW, t.load.waiting)

  stages.wait_for_level(t.service, NEW.level_max)
  check_nodes(t)
  check_hashes(t)
  say("all nodes run level %d", NEW.level_max)
end

-- Repeats all faults at the new level, where the data now needs that level.
local function disturb(t)
  local names = shuffled(t.c.names)
  for step, fault in ipairs(shuffled(FAULTS)) do
    local description = fault(t, names[step], shuffled(t.c:others(names[step]))[1])
    check_nodes(t)
    check_hashes(t)
    say("%s runs level %d: %s", names[step], NEW.level_max, description)
  end
  send_snapshot(t, names[1], names[2])
  check_nodes(t)
  t.archive:mark(NEW, t.load.waiting)
end

local function upgrade(t)
  t.load:progress()
  t.archive:mark(NEW, t.load.waiting)
  roll(t, OLD, NEW)
  roll(t, NEW, OLD)
  if not RAISES_LEVEL then return end

  roll(t, OLD, NEW)
  finalize(t)
  disturb(t)
end

local function audit_features(t)
  t.features:audit()
  for _, kind in ipairs { "values", "deploys" } do
    local line = "%d %s of level %d were rejected without effect, and then %d were accepted"
    say(line, t.features.rejected[kind], kind, features.LEVEL, t.features.accepted[kind])
  end
end

local function run()
  local service <close> = services.new(OLD.program, { nodes = 5, flags = FLAGS })
  local archive <close> = archives.new(service)
  local c = service.cluster
  local t =
    { service = service, c = c, archive = archive, network = networks.new(c), streams = {} }
  say("%s and %s with --seed=%d in %s", OLD.version, NEW.version, seed, c.folder)
  if RAISES_LEVEL and features.LEVEL == NEW.level_max then
    t.features = features.new(service, OLD.program, NEW.program)
  end
  c:start()
  archive:follow(OLD)

  loads.during(service, function(load)
    t.load = load
    if not t.features then return upgrade(t) end
    t.features:during(function() upgrade(t) end)
  end, PAUSE_MS)
  if t.features then audit_features(t) end
  say("%d operations are linearizable", #t.load.history)
  say(
    "%d writes and timers, and %d workflows, took effect once",
    t.load.changes,
    t.load.workflows
  )
  say("all nodes have the hash %s, and none has diverged", service:status("n1").state_hash)

  for _, release in ipairs { OLD, NEW } do
    for level = OLD.level_max, release.level_max do
      local count = archive:check(release, level)
      say("%s restores %d moments of level %d exactly", release.version, count, level)
    end
  end
  if RAISES_LEVEL then
    local line = "the moments just before and after the change, at index %d, restore too"
    say(line, archive:check_change(OLD, NEW))
  end
end

io.stdout:setvbuf "line"
local passed, problem = pcall(cluster.run, run)
print(passed and "passed" or ("FAILED with --seed=%d: %s"):format(seed, problem))
os.exit(passed)
