local forecast = require "moonclave.cli.forecast"
local view = require "moonclave.cli.shell.view"

return {
  summary = "replace several voters in one step",
  usage = "ID ID ... [--yes] [--force] [flags]",
  help = [[
Makes exactly the named nodes the voters, in one step (joint consensus). They are pinned as voters
until `member unpin`. The other nodes become learners, and nobody is removed. Asks for confirmation
first, and prints the members afterwards.

The membership policy may give the other nodes a vote again, and the command says so. To prevent
that, pin them with `member demote`.

  moonclave member set-voters n1 n4 n5
]],
  connects = true,
  arguments = { "ID..." },
  needs = 1,
  flags = {
    { "yes", "do not ask for confirmation; --json needs it" },
    {
      "force",
      "even if a learner has not caught up, or no responding, undrained majority would be left",
    },
  },
  run = function(options, cluster)
    local _, lines = cluster:set_voters({ table.unpack(options) }, options)
    local members = cluster:members()
    return forecast.report(view.members(members), members, lines)
  end,
}
