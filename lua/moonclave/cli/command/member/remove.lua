return {
  summary = "remove a node from the cluster",
  usage = "ID [--yes] [--force] [flags]",
  help = [[
The node stops once it learns of this. It can come back only with --join and an empty data folder. You can remove the
leader: another node takes over. Prints how many failures the cluster can survive afterwards, and asks first.

  moonclave member remove n1 --addr 127.0.0.1:5002
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  flags = {
    { "yes", "do not ask for confirmation; --json needs it" },
    { "force", "even if no majority of responding voters would be left" },
  },
  run = function(options, cluster)
    return cluster:remove(options[1], options), options[1] .. " is removed"
  end,
}
