local forecast = require "moonclave.cli.forecast"

return {
  summary = "end the pause of the policy",
  usage = "[flags]",
  help = [[
Lets the membership policy work again after `member pause`, and prints the changes that it plans.

  moonclave member resume
]],
  connects = true,
  run = function(_, cluster)
    return forecast.report("the policy is not paused", cluster:order "resume")
  end,
}
