local forecast = require "moonclave.cli.forecast"

return {
  summary = "make a node a learner, and pin that role",
  usage = "ID [--yes] [--force] [flags]",
  help = [[
Makes a node a learner, which still receives the log and serves requests, but does not vote. The role
is pinned until `member unpin`. The command shows how many failures the cluster could survive
afterwards, and asks for confirmation.

  moonclave member demote n4 --yes
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  flags = {
    { "yes", "do not ask for confirmation; --json needs it" },
    { "force", "even if no majority of responding, caught-up, undrained voters would be left" },
  },
  run = function(options, cluster)
    local id = options[1]
    return forecast.report(id .. " is a learner, and is pinned", cluster:demote(id, options))
  end,
}
