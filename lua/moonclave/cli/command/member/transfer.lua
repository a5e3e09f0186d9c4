return {
  summary = "transfer leadership to another node",
  usage = "[ID] [flags]",
  help = [[
Makes the node ID the leader. Without an ID, the most up-to-date voter is chosen. Commands that
arrive during the transfer wait for the new leader. If the node does not take over within an
election timeout, the leader stays the same.

  moonclave member transfer n2
]],
  connects = true,
  arguments = { "ID" },
  run = function(options, cluster)
    local response = cluster:transfer(options[1])
    return response, response.leader .. " leads"
  end,
}
