return {
  topic = "members",
  summary = "list, add, remove and change the members of the cluster",
  help = [[
A member is a voter or a learner. Both get the log and answer requests, but only voters elect the
leader and count towards a majority. Send these commands to any node: it forwards them to the
leader.

  moonclave member list
  moonclave member remove n4
]],
}
