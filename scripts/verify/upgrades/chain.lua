-- Takes three nodes through the newest release of each earlier level since 1.0.0, then to this
-- program, and finally to a build with one further level. It proceeds as src/guide/upgrades.md
-- describes, and goes back once before the last finalize. Clients work throughout, and nodes are
-- killed in each stage. Workflows, timers and a backfill of the first program stay open until the
-- end. No work may be lost or done twice, and the nodes must agree.
--
-- Usage: scripts/verify/upgrades/run [VERSION=PROGRAM ...]
-- A release without such an argument is built from its commit in spec/rules/releases/COMMITS.
local assert = require "luassert"
local cluster = require "support.cluster"
local expect = require "support.expect"
local loads = require "support.compatibility.upgrades.load"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"
local stages = require "support.compatibility.upgrades.stages"

local FIRST_LEVEL = 5 -- that of release 1.0.0
local LEVEL = require("moonclave.channel").level_max
local STAGE_ROWS = 200 -- the share of the backfill for each stage
local ALARM_KINDS = { "timer:old_alarm", "timer:new_alarm" }

-- Returns a list with a { version, level, program } for each level from FIRST_LEVEL on.
local function find_programs(next_program)
  local by_level, by_version = {}, {}
  for _, release in ipairs(releases.list()) do
    by_level[release.level], by_version[release.version] = release, release
  end
  for _, word in ipairs(arg) do
    local version, program = word:match "^(.-)=(.+)$"
    assert(by_version[version], word .. " is not VERSION=PROGRAM for a recorded release")
    assert.matches(version, shell.must("%s version", shell.quote(program)), 1, true)
    by_version[version].program = program
  end
  by_level[LEVEL] = { version = "this program", level = LEVEL, program = cluster.program }
  by_level[LEVEL + 1] =
    { version = "a next release", level = LEVEL + 1, program = next_program }
  local chain = table.move(by_level, FIRST_LEVEL, LEVEL + 1, 1, {})
  for _, release in ipairs(chain) do
    release.program = release.program or programs.of_commit(release.commit)
  end
  return chain
end

local next_release <close> = programs.next_release()
local CHAIN = find_programs(next_release.program)
local ROWS = (2 * #CHAIN + 3) * STAGE_ROWS -- One share remains after the last stage.

-- Writes the version of the app for a step of the chain, and returns its folder.
local function write_app(service, step)
  local folder = service.cluster.folder .. "/app" .. step
  local base = shell.read "spec/support/compatibility/upgrades/app/fsm.lua"
  shell.write_files(folder, {
    ["api.lua"] = shell.read "spec/support/compatibility/upgrades/app/api.lua",
    ["base.lua"] = base:gsub("version = 1", "version = " .. step + 1),
    ["fsm.lua"] = shell.read "scripts/verify/upgrades/fsm.lua",
    ["step.lua"] = "return " .. step,
  })
  return folder
end

local function await_backfill(service)
  return cluster.eventually("the backfill has done its share", function()
    local work = service:call "query/work"
    return work.filled == work.allowed and work.filled, work.filled
  end)
end

local function check_indexes(service)
  for _, name in ipairs(service.cluster.names) do
    cluster.eventually(
      name .. " has all indexes",
      function() return not service:status(name).tables_indexes end
    )
    for _, word in ipairs { "pending", "filled", "written", "São" } do
      local counts = service:call("query/search", { word = word }, name)[1]
      assert(counts.scanned > 0, "no row has the word " .. word)
      assert.equal(counts.scanned, counts.found, name .. " searches for " .. word)
    end
  end
  local twin = { id = 0, code = "old1", text = "" }
  assert.matches('"duplicate"', service:request("command/insert", twin).body)
end

-- Lets timers of the first and of the last program fail, and retries them after a crash.
local function fail_timers(service, load)
  service:call("command/set", { is_broken = true })
  service:call "command/set_alarm"
  for _, kind in ipairs(ALARM_KINDS) do
    cluster.eventually("a failure of " .. kind .. " is kept", function()
      local _, text = service:run(next_release.program, "failures", kind)
      return text:find "broken on purpose", text
    end)
  end
  service:snapshot "n1"
  stages.crash_all(service, load)
  service:call("command/set", { is_broken = false })
  for _, kind in ipairs(ALARM_KINDS) do
    service:must(next_release.program, "failures", kind, "--retry", "--all", "--yes")
  end
end

local function upgrade(service, load)
  local has_indexes, filled = false, 0
  local function stage(title, action, ...)
    service:call("command/set", { allowed = filled + STAGE_ROWS })
    action(...)
    filled = await_backfill(service)
    if has_indexes then check_indexes(service) end
    cluster.eventually("the cluster is healthy", function()
      local code, text = service:run(service.programs.n1, "health")
      return code == 0 or code == 4, text
    end)
    local line = "%-32s %5d writes, %2d open workflows, %4d of %d rows filled"
    print(line:format(title, load.changes, #load.waiting, filled, ROWS))
  end
  local function install(program)
    local backup = ("%s/%d.backup"):format(service.cluster.folder, filled)
    expect.exit(0, service:run(program, "upgrade", "check"))
    service:must(service.programs.n1, "backup", backup)
    stages.roll(service, load, program)
  end
  local function reach(step, release)
    if step > 1 then stages.finalize(service, release.program) end
    stages.wait_for_level(service, release.level)
    service:must(release.program, "deploy", write_app(service, step), "--yes")
    has_indexes = step >= 2
    stages.crash_all(service, load)
  end

  load:progress()
  for step, release in ipairs(CHAIN) do
    if step > 1 then stage("upgrade to " .. release.version, install, release.program) end
    if step == #CHAIN then
      stage("back to " .. CHAIN[step - 1].version, install, CHAIN[step - 1].program)
      stage("upgrade again", install, release.program)
    end
    stage("deploy at level " .. release.level, reach, step, release)
  end
  stage("fail and retry timers", fail_timers, service, load)
  service:call("command/set", { allowed = ROWS })
  await_backfill(service)
end

-- Checks that each row was filled once, and that each alarm up to the latest has rung once.
local function audit(service)
  for _, name in ipairs(service.cluster.names) do
    assert.same({ { passes = 1, count = ROWS } }, service:call("query/passes", nil, name))
  end
  local rung = service:call("query/work").rung
  table.sort(rung)
  for i, number in ipairs(rung) do
    assert.equal(i - 1, number, "an alarm was lost, or has rung twice")
  end
end

io.stdout:setvbuf "line"
cluster.run(function()
  local service <close> = services.new(CHAIN[1].program, {})
  service.cluster.app = write_app(service, 0)
  service.cluster:start()
  service:call("command/prepare", { rows = ROWS })
  loads.during(service, function(load) upgrade(service, load) end)
  audit(service)
  print "passed: each write, timer, workflow and filled row took effect once, and the nodes agree"
end)
