local labels = require "moonclave.cli.shell.labels"

return {
  summary = "set labels of a node, as in zone=a",
  usage = "ID NAME=TEXT ... [flags]",
  help = [[
Labels are for people and for the membership policy, for example the zone a node is in. `member list` shows them. An
empty value (zone=) removes a label. Other labels stay as they are.

  moonclave member label n4 zone=b rack=
]],
  connects = true,
  arguments = { "ID", "NAME=TEXT..." },
  needs = 2,
  run = function(options, cluster)
    return cluster:admin(
      "labels",
      { id = options[1], labels = labels.change { table.unpack(options, 2) } }
    ),
      options[1] .. " is labelled"
  end,
}
