return {
  topic = "failures",
  summary = "diagnose damaged data, and get a stuck cluster running again",
  unstable = true,
  help = [[
A cluster repairs most faults by itself. Use these commands when `moonclave health` or a node's log
names one of them. Begin with `doctor`: it changes nothing. The others cannot be undone, so they ask
for confirmation.

  moonclave repair doctor data/n2
]],
}
