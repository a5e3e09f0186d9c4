return {
  summary = "hand leadership over to another node",
  usage = "[ID] [flags]",
  help = [[
Hands over to the named node, or to the one that is most up to date. Commands that arrive in the meantime wait for the
new leader. If the node does not take over within an election timeout, the leader stays.

  moonclave transfer n2
]],
  connects = true,
  arguments = { "ID" },
  run = function(options, cluster)
    local answer = cluster:transfer(options[1])
    return answer, answer.leader .. " leads"
  end,
}
