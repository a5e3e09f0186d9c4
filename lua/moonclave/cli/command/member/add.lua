local flags = require "moonclave.cli.shell.flags"
local forecast = require "moonclave.cli.forecast"
local labels = require "moonclave.cli.shell.labels"

return {
  summary = "add a node to the cluster",
  usage = "ID HOST:PORT [--learner] [--label zone=a] [--force] [flags]",
  help = [[
Adds a node to the cluster. Run this command first, and then start the node with --join and an empty
data folder. The node receives the log as a learner, and the command says whether the membership
policy will let it vote or keep it as a spare. If the policy rejects the node, the reason is printed.

You need this command only to add a node that never votes, or to overrule the policy's admission: a
node that is started with --join asks to be added by itself. Once it is a member, use
`member promote` or `member demote` instead.

  moonclave member add n4 127.0.0.1:5004 --label zone=b
]],
  connects = true,
  arguments = { "ID", "HOST:PORT" },
  needs = 2,
  flags = {
    { "learner", "pin it as a learner: it gets the log, but does not vote" },
    { "label", "labels, as in zone=a", value = "NAME=TEXT,..." },
    { "force", "even if the membership policy rejects it" },
  },
  check = function(options) flags.check_address(options[2]) end,
  run = function(options, cluster)
    local response, lines = cluster:add {
      id = options[1],
      address = options[2],
      learner = options.learner or false,
      force = options.force or false,
      labels = labels.read("--label", options.label),
    }
    return forecast.report(options[1] .. " is added", response, lines)
  end,
}
