-- The webhook of services.lua, as a route and as an action.
local http = require "moonclave.http"

local function deliver(options)
  local response = assert(http.request {
    url = options.url,
    ca_file = options.ca_file,
    json = { event = "order.paid", order = 17 },
    public_only = true,
    timeout_ms = 60000,
  })
  return response.status
end

return {
  actions = { deliver = deliver },
  routes = {
    ["GET /ping"] = function() return 200, "ok" end,
    ["POST /hook"] = function(request) return 200, { deliver(request:json()) } end,
  },
}
