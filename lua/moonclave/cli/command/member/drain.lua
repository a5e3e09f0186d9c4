local drain = require "moonclave.cli.drain"
local flags = require "moonclave.cli.shell.flags"

return {
  summary = "prepare a node or a zone for being stopped",
  usage = "ID|--zone ZONE [flags]",
  help = [[
Moves the leadership and, if a spare can take it, the vote off a node or off all nodes of a zone. A
drained node still serves requests, and stays drained until `member undrain`, even if it restarts.

The command exits with 0 once a majority would remain with all drained and leaving nodes stopped. A
drain that cannot achieve that is rejected and changes nothing. After a timeout the node stays
drained, and the command says what it was waiting for.

  moonclave member drain n2
  moonclave member drain --zone b
]],
  connects = true,
  arguments = { "ID" },
  flags = {
    { "zone", "all nodes with this zone label, now and later", value = "ZONE" },
  },
  check = function(options)
    if (options[1] == nil) == (options.zone == nil) then
      flags.usage "give either an ID or --zone ZONE"
    end
  end,
  run = function(options, cluster)
    return drain.run(cluster, { id = options[1], zone = options.zone })
  end,
}
