-- Finds out whether an app needs a higher compatibility level than the cluster runs. A leader with
-- an older release cannot tell that from a mistake in the app.
local channel = require "moonclave.channel"
local check_release = require "moonclave.cli.cluster".check_release
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"

local M = {}

local function loads(bundle, level) return fsm.new(nil, level):restore_begin(bundle) == "ok" end

--- If the app does not load at `level`, returns the lowest higher level at which it does, or nil.
function M.needed(bundle, level)
  if level >= channel.level_max or loads(bundle, level) then return nil end
  for higher = math.max(level + 1, channel.level_min), channel.level_max do
    if loads(bundle, higher) then return higher end
  end
end

--- Returns the level at which a deployed or restored app will run. A cluster without an app chooses
--- it as level_initial does (src/node/host/entries/level.c).
function M.of_next_app(cluster, status)
  if status.level > 0 then return status.level end
  local leader = cluster:ask_leader("status", true)
  local wanted = cluster:ask_leader("config", true).settings.initial_level.value
  local min, max =
    leader.level_min, wanted > 0 and math.min(wanted, leader.level_max) or leader.level_max
  for _, member in ipairs(leader.configuration) do
    if type(member.level_max) == "number" then
      min, max = math.max(min, member.level_min), math.min(max, member.level_max)
    end
  end
  return math.max(min, max)
end

--- Like cluster.check_release, but also raises an error if this program no longer runs the level
--- in `status`, because its modules and its requests may rely on the next one. A cluster without an
--- app has no level yet.
function M.check_supported(status)
  check_release(status)
  if status.level > 0 and status.level < channel.level_min then
    fail(
      "version",
      "nothing was sent: this program does not run the cluster's level %d: use the release "
        .. "that the nodes run. To upgrade, %s",
      status.level,
      channel.upgrade_steps(status.level)
    )
  end
end

--- Like check_supported, but also raises an error if the app loads only above the cluster's level.
--- `status` is the leader's.
function M.check(bundle, status)
  M.check_supported(status)
  local needed, old = M.needed(bundle, status.level), {}
  if not needed then return end
  for _, server in ipairs(status.configuration) do
    if type(server.level_max) == "number" and server.level_max < needed then
      old[#old + 1] = server.id
    end
  end
  fail(
    "script_error",
    "nothing was sent: the app needs level %d, the cluster runs level %d: "
      .. "%srun `moonclave upgrade finalize`",
    needed,
    status.level,
    old[1] and ("upgrade %s, and then "):format(table.concat(old, ", ")) or ""
  )
end

--- Raises an error if the cluster has been finalized since it had this `status`, because the app
--- would then run at a level at which it was not tried.
function M.check_unchanged(cluster, status)
  if status.level >= channel.level_max then return end
  local level = cluster:current_status().level
  if level <= status.level then return end
  fail(
    "conflict",
    "nothing was sent: the app was tried at level %d, and the cluster has since been finalized to "
      .. "level %d: repeat the command",
    status.level,
    level
  )
end

return M
