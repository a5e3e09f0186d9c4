local flags = require "moonclave.cli.shell.flags"

return {
  summary = "set the address of a node that is down",
  usage = "ID HOST:PORT [flags]",
  help = [[
Changes the address of a node that is down and will come back at another address. You do not need
this command for a running node, because it announces its new address itself.

  moonclave member address n2 127.0.0.1:5012
]],
  connects = true,
  arguments = { "ID", "HOST:PORT" },
  needs = 2,
  check = function(options) flags.check_address(options[2]) end,
  run = function(options, cluster)
    return cluster:admin("address", { id = options[1], address = options[2] }),
      ("%s is reached at %s"):format(options[1], options[2])
  end,
}
