local list = require "moonclave.cli.command.member.list"

return {
  summary = "replace several voters in one step",
  usage = "ID ID ... [--yes] [--force] [flags]",
  help = [[
Makes exactly the named nodes the voters, in one step (joint consensus). Learners among them are
promoted. Voters that are not named are removed. Asks for confirmation first, and prints the members
afterwards.

  moonclave member set-voters n1 n4 n5
]],
  connects = true,
  arguments = { "ID..." },
  needs = 1,
  flags = {
    { "yes", "do not ask for confirmation; --json needs it" },
    {
      "force",
      "even if a learner has not caught up, or no majority of responding voters would be left",
    },
  },
  run = function(options, cluster)
    cluster:set_voters({ table.unpack(options) }, options)
    return list.run(options, cluster)
  end,
}
