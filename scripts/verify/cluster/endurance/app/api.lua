-- Adds routes to the api.lua of examples/orders, which deploys.lua provides as `payments`.
local api = require "payments"
local cluster = require "moonclave.cluster"

api.access, api.routes = { ["flows.get"] = "read" }, {}

-- It sends two commands, so that a kill can interrupt it half way.
api.routes["POST /changes"] = function(request)
  local op = request:json()
  cluster.command("change", op)
  return 200, { count = cluster.command("count", op.client) }
end

api.routes["POST /orders"] = function(request)
  cluster.command("order", request:json())
  return 200, { accepted = true }
end

return api
