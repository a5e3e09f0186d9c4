local forecast = require "moonclave.cli.forecast"

return {
  summary = "let the policy choose a node's role again",
  usage = "ID [flags]",
  help = [[
Releases the pin that `member promote`, `demote`, `set-voters` or `add --learner` has set. The
membership policy then decides whether the node votes, and the command prints what it plans.

  moonclave member unpin n4
]],
  connects = true,
  arguments = { "ID" },
  needs = 1,
  run = function(options, cluster)
    return forecast.report(
      options[1] .. " is not pinned",
      cluster:order("unpin", { id = options[1] })
    )
  end,
}
