local view = require "moonclave.cli.shell.view"

return {
  summary = "list the members",
  usage = "[flags]",
  help = [[
Prints a row for each member, as the leader sees it.

  moonclave member list
]],
  connects = true,
  run = function(_, cluster)
    local members = cluster:members()
    return members, view.members(members)
  end,
}
