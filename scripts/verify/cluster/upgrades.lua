-- Upgrades five nodes from an earlier release to this program, through each level between them. In
-- each step the nodes are upgraded in random order, taken back, upgraded again, and finalized. Each
-- node changes its program during a fault, and so does the level. Meanwhile, clients use SQL
-- tables, timers, workflows, live and long queries, long SELECTs, imports and the features of the
-- new level, the app fills a column, and an archiver follows the log.
--
-- It checks the history, the hashes, live queries, snapshots in both directions, the archive, and
-- the tools of both releases. No work may be lost or done twice. A step takes five to ten minutes.
-- The seed repeats the order of the nodes and faults, but not the timing. The programs need
-- different versions, so before the release's commit use `make VERSION=X.Y.Z`.
local archives = require "scripts.verify.cluster.upgrades.archive"
local assert = require "luassert"
local check_tools = require "scripts.verify.cluster.upgrades.tools"
local checks = require "scripts.verify.cluster.upgrades.checks"
local cluster = require "support.cluster"
local faults = require "scripts.verify.cluster.upgrades.faults"
local features = require "scripts.verify.cluster.upgrades.features"
local find_releases = require "scripts.verify.cluster.upgrades.releases"
local generator = require "support.generator"
local harness = require "scripts.verify.cluster.harness"
local imports = require "scripts.verify.cluster.upgrades.imports"
local loads = require "support.compatibility.upgrades.load"
local networks = require "support.faults.network"
local programs = require "support.compatibility.upgrades.programs"
local selects = require "scripts.verify.cluster.upgrades.selects"
local shell = require "support.shell"
local stages = require "support.compatibility.upgrades.stages"
local work = require "scripts.verify.cluster.upgrades.work"

local options = harness.options {
  from = "", -- the first release, such as 1.0.0; by default the previous one
  programs = "", -- paths of built releases, with commas; the others are built from their commits
  next = 0, -- 1: go on to a build of this tree with one further level
  back = 1, -- 0: only go forward, as a step between two recorded releases always does
  tools = 1, -- 0: do not try each release's commands on the nodes of the other
  import_rows = 500, -- of each import; 0: no imports
  long_read_steps = 5000000, -- of one read in ten; 0: no long queries
  long_select_rows = 100000, -- of one SELECT in each second; 0: no long SELECTs
}

local PAUSE_MS = 80
local STAGES_PER_STEP = 6 -- at most

-- A node drops its log soon after a snapshot, and a client soon leaves a node that is cut off.
local FLAGS = {
  "--trailing-entries=10",
  "--history-bytes=0",
  "--snapshot-chunk-bytes=16384",
  "--request-timeout-ms=1500",
}

local CHAIN = find_releases(options.from, options.programs)
local random = generator(options.seed)

local function shuffled(list)
  local result = {}
  for i, item in ipairs(list) do
    table.insert(result, random(i), item)
  end
  return result
end

-- Restarts a node during a fault, in which the releases `a` and `b` import.
local function restart(t, name, fault, a, b)
  local other = shuffled(t.cluster:others(name))[1]
  local description = imports.during(t, { a, b }, fault, name, other)
  checks.nodes(t)
  checks.hashes(t)
  assert.equal(b.version, t:status(name).version)
  t:say("%s runs %s: %s", name, b.version, description)
end

local function roll(t, from, to)
  if options.tools == 1 then
    local verdict = check_tools(t, to, from)
    t:say("the tools of %s work with nodes of %s; %s", to.version, from.version, verdict)
  end
  checks.nodes(t)

  local names, restarts = shuffled(t.members), shuffled(faults.RESTARTS)
  local snapshot_step, archiver_step = random(#names - 1), random(#names - 1)
  for step, name in ipairs(names) do
    t.programs[name] = to.program
    restart(t, name, restarts[step], from, to)
    if to.level < from.level or to.level > from.level and step < #names then
      local newer = to.level > from.level and to or from
      t:must_fail("runs a release that supports", newer.program, "upgrade", "finalize", "--yes")
    end

    if step == archiver_step then t.archive:follow(to) end
    if step == snapshot_step then
      checks.snapshot(t, name, names[#names], true)
      checks.snapshot(t, names[#names], name, true)
      t.archive:mark(to)
    end
    t:lead(name)
    checks.nodes(t)
  end
  t.archive:mark(from)
end

-- Runs `finalize`, and causes a fault `delay_ms` after its dry run. Returns true if the level has
-- risen, which the command must not contradict.
local function interrupt_finalize(t, new, interrupt, delay_ms)
  local c, leader = t.cluster, t.cluster:leader()
  local arguments = t:arguments("upgrade", "finalize", "--yes")
  local log = ("%s/finalize-%d-%d.log"):format(c.folder, new.level, delay_ms)
  local process = cluster.process(new.program, arguments, { log = log })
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
  local has_risen = t:status(leader).level == new.level
  assert(has_risen or code ~= 0, text)
  assert(not (has_risen and text:find "unchanged"), text)
  t:say("%d ms into finalize, %s: %s", delay_ms, description, text:match "([^\n]*)\n*$")
  return has_risen
end

-- The fault comes a little later in each attempt, so that the last one is close to the change.
local function finalize(t, new)
  local absent = shuffled(t.cluster:others "n1")[1] -- The command asks n1.
  local function reject()
    t:must_fail(absent .. " does not respond", new.program, "upgrade", "finalize", "--yes")
  end
  t:lead(shuffled(t.cluster:others(absent))[1])
  t.network:cut(absent, absent)
  reject()
  t.network:heal()
  t:kill(absent)
  reject()
  t:revive(absent)
  t:say("finalize is rejected while %s is cut off, and while it is down", absent)
  checks.nodes(t)
  t.archive:mark(new)

  if t.features then t.features:before_finalize() end
  local interrupt, delay_ms = shuffled(faults.INTERRUPTIONS)[1], random(10)
  while not imports.during(t, { new }, interrupt_finalize, new, interrupt, delay_ms) do
    assert(delay_ms < 10000, "finalize never succeeds")
    delay_ms = delay_ms + delay_ms // 2 + random(20)
    checks.hashes(t)
  end
  if t.features then t.features.has_risen = true end
  t.archive:mark(new)

  stages.wait_for_level(t, new.level)
  if t.features then t.features:after_finalize() end
  checks.nodes(t)
  checks.hashes(t)
end

-- Repeats all faults at the new level, where the data now needs that level.
local function disturb(t, new)
  local names = shuffled(t.members)
  for step, fault in ipairs(shuffled(faults.RESTARTS)) do
    restart(t, names[step], fault, new, new)
  end
  checks.snapshot(t, names[1], names[2], false)
  checks.nodes(t)
  t.archive:mark(new)
end

local function upgrade(t, old, new)
  local rises, goes_back = new.level > old.level, options.back == 1 and not new.commit
  t.archive:follow(old)
  t.archive:mark(new)
  work.stage(t, "upgrade to " .. new.version, roll, old, new)
  if goes_back then
    work.stage(t, "back to " .. old.version, roll, new, old)
    work.stage(t, "upgrade again", roll, old, new)
  end
  if rises then work.stage(t, "finalize level " .. new.level, finalize, new) end
  if rises and goes_back then work.stage(t, "all faults at that level", disturb, new) end
end

local function check_archive(t, archive, old, new)
  for _, release in ipairs { old, new } do
    for level = old.level, release.level do
      local count = archive:check(release, level)
      t:say("%s restores %d moments of level %d exactly", release.version, count, level)
    end
  end
  if new.level > old.level then
    local line = "the moments just before and after the change, at index %d, restore too"
    t:say(line, archive:check_change(old, new))
  end
end

local SETTINGS = { nodes = 5, program = CHAIN[1].program, role = "admin", flags = FLAGS }

-- The files in upgrades/ share further fields of the testbed, which are set here and in work.lua.
harness.run(SETTINGS, function(t)
  local tree <close> = options.next == 1 and programs.next_release() or nil
  if tree then
    local level = CHAIN[#CHAIN].level + 1
    table.insert(CHAIN, { version = "99.0.0", level = level, program = tree.program })
  end
  t.network, t.streams, t.import_rows = networks.new(t.cluster), {}, options.import_rows
  features.set_secret()
  work.start(t, 2 + STAGES_PER_STEP * (#CHAIN - 1))

  local written = {}
  local function run_chain()
    work.stage(t, "deploy with " .. CHAIN[1].version, work.deploy)
    for step = 1, #CHAIN - 1 do
      local old, new = CHAIN[step], CHAIN[step + 1]
      t.archive = archives.new(t, "archive" .. step)
      written[step] = t.archive
      if old.level < new.level and new.level == features.LEVEL then
        features.during(t, old.program, new.program, function() upgrade(t, old, new) end)
      else
        upgrade(t, old, new)
      end
      work.stage(t, "deploy with " .. new.version, work.deploy)
    end
    work.stage(t, "fail and retry timers", work.fail_timers)
    work.audit(t)
  end
  loads.during(t, function(load)
    t.load = load
    load:progress()
    selects.during(t, options.long_select_rows, run_chain)
  end, { pause_ms = PAUSE_MS, long_read_steps = options.long_read_steps })

  assert(t.has_handed or options.long_read_steps == 0, "no long query was handed over")
  t:say("%d operations are linearizable", #t.load.history)
  t:say(
    "%d writes and timers, and %d workflows, took effect once",
    t.load.changes,
    t.load.workflows
  )
  t:say("all nodes have equal hashes, and none has diverged")
  t:kill_archiver()
  for step, archive in ipairs(written) do
    check_archive(t, archive, CHAIN[step], CHAIN[step + 1])
  end
end)
