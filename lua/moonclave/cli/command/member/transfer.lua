return {
  summary = "transfer leadership to another node",
  usage = "[ID] [flags]",
  help = [[
Makes the named node the leader; without ID, the voter that is most up to date. Commands that arrive in the meantime
wait for the new leader. If the node does not take over within an election timeout, the old leader stays.

  moonclave member transfer n2
]],
  connects = true,
  arguments = { "ID" },
  run = function(options, cluster)
    local answer = cluster:transfer(options[1])
    return answer, answer.leader .. " leads"
  end,
}
