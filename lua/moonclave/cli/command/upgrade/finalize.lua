local channel = require "moonclave.channel"
local fail = require "moonclave.base.errors".fail

local NOT_UPGRADED = "%s runs a release that supports no level above %d, so the level is "
  .. "unchanged: restart each node with the new release first"
local TOO_OLD = "the cluster stays at level %d, which this program does not run: %s"
local NO_WAY_BACK = "the cluster's compatibility level will rise from %d to %d, and releases that "
  .. "lack the new level cannot run this cluster afterwards"

return {
  summary = "raise the compatibility level once all nodes are upgraded",
  usage = "[--yes] [flags]",
  help = [[
Raises the cluster's compatibility level, which switches on the new release's features. The previous
release cannot run the cluster afterwards, so the command asks for confirmation. The leader rejects
the change while a member does not respond or still runs the previous release, and if the app does
not load at the new level. If the level is already the newest, nothing changes.

  moonclave upgrade finalize --addr 127.0.0.1:5002
]],
  connects = true,
  flags = { { "yes", "do not ask for confirmation; --json needs it" } },
  run = function(_, cluster)
    local status = cluster:ask_leader "status"
    cluster.require_app(status)
    if status.level_max > status.level then
      cluster:confirm(NO_WAY_BACK:format(status.level, status.level + 1))
    end
    local response = cluster:admin "finalize"
    if response.level == response.previous_level then
      if response.level < channel.level_min then
        fail("version", TOO_OLD, response.level, channel.upgrade_steps(response.level))
      end
      -- If no member is upgraded, the leader cannot know that there is a higher level.
      if response.level < channel.level_max then
        fail("conflict", NOT_UPGRADED, status.id, response.level)
      end
      return response, ("the cluster is already at level %d"):format(response.level)
    end
    return response, ("the cluster is now at level %d"):format(response.level)
  end,
}
