local forecast = require "moonclave.cli.forecast"
local labels = require "moonclave.cli.shell.labels"

return {
  summary = "set labels of a node, as in zone=a",
  usage = "ID NAME=TEXT ... [flags]",
  help = [[
Sets labels that describe a node, such as its zone. The membership policy can read them, and
`member list` shows them. To remove a label, give it an empty value, as in zone=. Labels that you do
not name are unchanged. When a node restarts, it sets the labels of its --label again.

  moonclave member label n4 zone=b rack=
]],
  connects = true,
  arguments = { "ID", "NAME=TEXT..." },
  needs = 2,
  run = function(options, cluster)
    local arguments = { id = options[1], labels = labels.change { table.unpack(options, 2) } }
    return forecast.report(options[1] .. " is labelled", cluster:order("labels", arguments))
  end,
}
