return {
  summary = "pick the right state when nodes disagree",
  usage = "ID [flags]",
  help = [[
Nodes compare their states all the time, and a node that differs from a majority repairs itself. If states differ and no
majority agrees, the nodes reject commands and queries. First start the voters that are down: they may settle it.
Otherwise look at each state, with `state` in `moonclave repl DATA` on each machine, and name the node that is right.
Every node with another state saves it in its data folder and takes the chosen one. No entry of the log is lost.

If `moonclave health` says that every voter has diverged, there is no state to choose. Restart a node whose memory was
damaged: it rebuilds its state from its disk. A node that was outvoted has the file `diverged` in its data folder. As a
last resort, stop that node, delete the file and start the node: it then trusts its state again.

  moonclave repair choose n2
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  flags = {
    { "json", "print the answer as JSON; needs --yes" },
    { "yes", "do not ask for confirmation" },
  },
  run = function(options, cluster)
    local id = options[1]
    if not options.yes then
      cluster:confirm(("the state of %s will replace every state that differs"):format(id))
    end
    return cluster:admin("choose", { id = id }),
      ("the state of %s is chosen: the other nodes take it"):format(id)
  end,
}
