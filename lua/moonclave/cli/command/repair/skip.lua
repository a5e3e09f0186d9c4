local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"

local RESPONSE_S = 5.0

-- Raises an error if a member has applied the entry. In that case the entry does not crash every
-- node, and that member would have to stop after a skip.
local function ask_members(cluster, index, force)
  local unknown = 0
  for _, member in ipairs(cluster:rpc "members") do
    local status, err =
      cluster.client:rpc("status", nil, { address = member.address, timeout = RESPONSE_S })
    if not status then
      io.stderr:write(("%s cannot be asked: %s\n"):format(member.id, err.message))
      unknown = unknown + 1
    elseif status.applied_index >= index then
      fail(
        "conflict",
        "not done: %s has applied entry %d, so it does not crash every node: "
          .. "give the nodes that crashed more memory, and restart them",
        member.id,
        index
      )
    end
  end

  if unknown == 0 or force then return end
  fail(
    "unavailable",
    "not done: a member that has applied the entry would have to stop, and %d could not "
      .. "be asked: start them, or add --force",
    unknown
  )
end

return {
  summary = "skip an entry that crashes every node",
  usage = "INDEX [--addr HOST:PORT] [--force] [flags]",
  help = [[
If a node crashes twice in a row while applying the same entry, it keeps running but stops applying
entries. `moonclave status` and the node's log show which entry it is. If the node ran out of
memory, give it more and restart it, so that it tries again.

Use this command if the entry crashes every node. The entry then fails with command_failed on all
nodes, and does not change the state. Timers that are due at that entry end, including periodic
ones, until you retry them with `moonclave failures`. The leader accepts the request only if it has
itself stopped at the entry. If any member has applied the entry, nothing is skipped. A voter that
has applied it takes over as the leader automatically.

  moonclave repair skip 4711 --addr 127.0.0.1:5001
]],
  connects = true,
  arguments = { "INDEX" },
  needs = 1,
  flags = {
    { "force", "even if some members do not respond" },
    { "json", "print the result as JSON; needs --yes" },
    { "yes", "do not ask for confirmation" },
  },
  check = function(options)
    options.index = options[1]:find "^%d+$" and math.tointeger(tonumber(options[1]))
    if not options.index or options.index == 0 then
      flags.usage("%s: INDEX is an entry's index: a number, at least 1", options[1])
    end
  end,
  run = function(options, cluster)
    local index = options.index
    ask_members(cluster, index, options.force)
    if not options.yes then
      cluster:confirm(
        (
          "entry %d will never be applied on any node (`%s inspect log DATA --from %d --to %d` "
          .. "shows it on a stopped node)"
        ):format(index, arg[0], index, index)
      )
    end
    return cluster:admin("skip", { index = index }), ("entry %d is skipped"):format(index)
  end,
}
