return {
  summary = "print or replay the log of a stopped node",
  help = [[
These commands read the data folder of a stopped node, and change nothing in it. Use them to find out which commands
were sent, and what each did to the state.

  moonclave inspect log data/n1 --last 20
  moonclave inspect replay data/n1 --key prices.7
]],
  subcommands = { "log", "replay" },
}
