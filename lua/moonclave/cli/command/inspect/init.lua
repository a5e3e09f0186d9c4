return {
  summary = "print, replay, profile or debug the log",
  unstable = true,
  help = [[
These commands read the data folder of a stopped node, and change nothing in it. Use them to find
out which commands were sent, and what each did to the state. `replay` also reads the history of a
running node.

  moonclave inspect log data/n1 --last 20
  moonclave inspect replay data/n1 --key prices.7
  moonclave inspect replay --profile
]],
}
