local forecast = require "moonclave.cli.forecast"

return {
  summary = "transfer leadership to another node",
  usage = "[ID] [flags]",
  help = [[
Makes the node ID the leader. Without an ID, the most up-to-date voter is chosen. Commands that
arrive during the transfer wait for the new leader. The command fails if the node does not take over
within an election timeout, or if another node wins. It says if the membership policy will move the
leadership again.

  moonclave member transfer n2
]],
  connects = true,
  arguments = { "ID" },
  run = function(options, cluster)
    local response, lines = cluster:transfer(options[1])
    return forecast.report(response.leader .. " leads", response, lines)
  end,
}
