return {
  summary = "make a voter a learner",
  usage = "ID [--yes] [--force] [flags]",
  help = [[
Makes a voter a learner, which still receives the log and serves requests, but does not vote. The
command shows how many failures the cluster could survive afterwards, and asks for confirmation.

  moonclave member demote n4 --yes
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  flags = {
    { "yes", "do not ask for confirmation; --json needs it" },
    { "force", "even if no majority of responding voters would be left" },
  },
  run = function(options, cluster)
    return cluster:demote(options[1], options), options[1] .. " is a learner"
  end,
}
