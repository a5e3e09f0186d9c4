local forecast = require "moonclave.cli.forecast"

return {
  summary = "remove a node from the cluster",
  usage = "ID [--yes] [--force] [flags]",
  help = [[
Removes a node from the cluster. The command shows how many failures the cluster could survive
afterwards, and asks for confirmation. If you remove the leader, another node takes over. A removed
node stops by itself, and can only come back with --join and an empty data folder.

  moonclave member remove n1 --addr 127.0.0.1:5002
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  flags = {
    { "yes", "do not ask for confirmation; --json needs it" },
    { "force", "even if no majority of responding, caught-up, undrained voters would be left" },
  },
  run = function(options, cluster)
    return forecast.report(options[1] .. " is removed", cluster:remove(options[1], options))
  end,
}
