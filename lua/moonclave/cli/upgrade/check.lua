-- `moonclave upgrade check`: compares this program with the one that a cluster runs.
--
-- The nodes run the previous release, so the files of this folder may ask them only for what that
-- release provides. For the same reason, the next release depends on this one's `status`, `config`,
-- `members`, `app`, `app/bundles`, `backup/history`, `backup/open`, `backup/read`, `log/commands`,
-- SELECTs, and tables of read records.
local add = require "moonclave.cli.upgrade.report".add
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local check_app = require "moonclave.cli.upgrade.app"
local check_restart = require "moonclave.cli.upgrade.restart"
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local masks = require "moonclave.cli.deploy.report.mask"
local replay = require "moonclave.cli.upgrade.replay"
local steps = require "moonclave.cli.upgrade.steps"
local trial = require "moonclave.cli.upgrade.trial"

local LIBRARIES = {
  {
    field = "lua",
    name = "Lua",
    own = fsm.LUA,
    advice = "Step counts and Lua's own error texts may differ, so upgrade all nodes without delay",
  },
  {
    field = "sqlite",
    name = "SQLite",
    own = fsm.SQLITE,
    advice = 'Answers may differ: see "Differences between SQLite releases" in the guide',
  },
}

-- Returns true if this program runs the cluster's level.
local function check_level(report, status)
  local level, advice = status.level, "use a newer release"
  if level >= report.level_min and level <= report.level_max then return true end
  if level < report.level_min then
    advice = status.level_max >= report.level_min and "run `moonclave upgrade finalize` first"
      or channel.upgrade_steps(level)
  end
  add(report.problems, "level", "this program does not run level %d: %s", level, advice)
  return false
end

-- Nodes reject a peer whose Lua has another minor version.
local function is_compatible(library, release)
  return library.field ~= "lua" or release:match "%d+%.%d+" == library.own:match "%d+%.%d+"
end

local function check_library(report, members, library)
  local others, list, advice = {}, report.warnings, library.advice
  for _, member in ipairs(members) do
    local release = member[library.field]
    if release and release ~= library.own then
      others[#others + 1] = ("%s has %s"):format(member.id, release)
      if not is_compatible(library, release) then
        list, advice = report.problems, "Such nodes cannot be in one cluster: use another build"
      end
    end
  end
  if not others[1] then return end
  local text = "%s is %s in this program, but %s. %s"
  add(list, library.field, text, library.name, library.own, table.concat(others, ", "), advice)
end

local function check_members(report, leader, health)
  local members = {}
  for i, member in ipairs(leader.configuration) do
    members[i] = member.id == leader.id and leader or member
  end
  for _, library in ipairs(LIBRARIES) do
    check_library(report, members, library)
  end
  for _, member in ipairs(members) do
    if not member.version then
      add(report.not_covered, "member", "%s, whose release is not known", member.id)
    elseif channel.is_too_old(member.version) then
      local text = "%s runs %s, which is too old to share a cluster with this program: "
        .. "`moonclave help upgrades` names the release to install first"
      add(report.problems, "release", text, member.id, member.version)
    end
  end
  if health.state ~= "healthy" then add(report.warnings, "health", "%s", health.text) end
end

-- Adds the findings of the dry run that `upgrade finalize` would make, and of the next deploy's.
local function check_next_level(report, node, options)
  local mask = masks.new({}, options.show_calls)
  local result, of_deploy =
    trial.of_cluster(node, report.level, report.level_max, mask, options.timeout, true)
  report.hidden = mask.count > 0 or nil
  for list, texts in pairs(result) do
    for _, text in ipairs(texts) do
      add(report[list], "finalize", "%s", text)
    end
  end
  for _, text in ipairs(of_deploy) do
    add(report.warnings, "deploy", "the next deploy would stop: %s", text)
  end
end

---Returns the report (report.lua). Raises an error if the node cannot provide its history.
return function(cluster, options, start)
  local node = backups.one_node(cluster)
  local status = node:rpc "status"
  if status.app.index == 0 then
    fail("unavailable", "%s has no state yet: wait, or ask another node with --addr", status.id)
  end

  -- The check of a node that lags could pass for an app that is no longer deployed.
  local current, is_confirmed = cluster:current_status()
  if not is_confirmed then
    fail("unavailable", "no node can confirm the cluster's app: see `moonclave health`")
  end
  if status.app.hash ~= current.app.hash or status.level ~= current.level then
    local text =
      "%s does not have the leader's app and level: wait, or ask another node with --addr"
    fail("unavailable", text, status.id)
  end

  local report = {
    release = channel.version,
    level = status.level,
    level_min = channel.level_min,
    level_max = channel.level_max,
    problems = {},
    warnings = {},
    not_covered = {},
  }

  local leader = cluster:ask_leader "status"
  check_members(report, leader, cluster:ask_leader "health")
  check_restart(report, cluster, status, leader, start)
  if check_level(report, status) and not channel.is_too_old(status.version or "") then
    steps.check_labels(report, node:rpc "members")
    local app, succeeded = replay(report, node, status)
    if app then
      local api = check_app(report, node, app, succeeded)
      local levels = report.app.levels
      if levels[2] and levels[#levels] == report.level_max then
        check_next_level(report, node, options)
      end
      steps.check_calls(report, app)
      if api and report.level < steps.LEVEL then steps.check_app(report, node, app, api) end
    else
      add(report.not_covered, "app", "the deployed app, which the replay has not reached")
    end
  end

  report.passed = not report.problems[1]
  return report
end
