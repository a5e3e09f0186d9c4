local drain = require "moonclave.cli.command.member.drain"
local forecast = require "moonclave.cli.forecast"

return {
  summary = "end the drain of a node or a zone",
  usage = drain.usage,
  help = [[
Ends a drain, so that the nodes may vote and lead again. A node that was drained both by its id and
with its zone stays drained until both drains have ended.

  moonclave member undrain n2
  moonclave member undrain --zone b
]],
  connects = true,
  arguments = drain.arguments,
  flags = {
    { "zone", "end the drain of this zone", value = "ZONE" },
  },
  check = drain.check,
  run = function(options, cluster)
    local target = { id = options[1], zone = options.zone }
    local name = target.id or "zone " .. target.zone
    return forecast.report(name .. " is not drained", cluster:order("undrain", target))
  end,
}
