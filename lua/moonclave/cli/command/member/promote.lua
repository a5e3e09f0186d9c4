return {
  summary = "make a learner a voter",
  usage = "ID [--force] [flags]",
  help = [[
Makes a learner a voter. The command waits until the node has caught up with the log and can vote.

  moonclave member promote n4
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  flags = {
    { "force", "even if it has not caught up yet" },
  },
  run = function(options, cluster)
    return cluster:promote(options[1], options), options[1] .. " is a voter"
  end,
}
