-- Deploys and rolls back a correct app in turn while clients write, and counts the refusals and the
-- rollbacks that are wrongly called inexact (spec/support/rollbacks.lua).
-- Usage: scripts/verify/rollbacks [COUNT (200)]
local cluster = require "support.cluster"
local rollbacks = require "support.rollbacks"

local COUNT = assert(math.tointeger(tonumber(arg[1] or 200)), "COUNT must be an integer")

cluster.run(function()
  local found = rollbacks.run(COUNT)
  print(
    ("%d deploys and rollbacks during %d writes: %d refused, %d called inexact"):format(
      COUNT,
      found.writes,
      #found.refused,
      #found.inexact
    )
  )
  local first = found.refused[1] or found.inexact[1]
  assert(not first, first)
end)
