return {
  summary = "stop the policy from changing roles and the leader",
  usage = "[flags]",
  help = [[
Pauses the membership policy in the whole cluster, until `member resume`. It then changes no role,
removes nobody, and does not move the leadership. Nodes can still join as learners, your own
commands still work, and a drained leader still hands over.

  moonclave member pause
]],
  connects = true,
  run = function(_, cluster) return cluster:admin "pause", "the policy is paused" end,
}
