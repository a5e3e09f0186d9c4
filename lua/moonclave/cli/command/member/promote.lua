local forecast = require "moonclave.cli.forecast"

return {
  summary = "make a node a voter, and pin that role",
  usage = "ID [--force] [flags]",
  help = [[
Makes a node a voter, and waits until it has caught up with the log and can vote. The role is pinned
until `member unpin`, so the membership policy takes the vote away only while the node is silent,
lastingly unhealthy or drained. The command says if the policy will change other members instead.

  moonclave member promote n4
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  flags = {
    { "force", "even if it has not caught up yet" },
  },
  run = function(options, cluster)
    local id = options[1]
    return forecast.report(id .. " is a voter, and is pinned", cluster:promote(id, options))
  end,
}
