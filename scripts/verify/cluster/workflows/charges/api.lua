-- The actions send one request in each attempt, and tell the provider which attempt that is.
local http = require "moonclave.http"

local api = { actions = {} }

local function post(path, body, call)
  return assert(http.request {
    url = os.getenv "PAY_URL" .. path,
    json = body,
    headers = { ["idempotency-key"] = call.key, attempt = call.attempt },
    timeout_ms = 1000,
  })
end

local function try_again(response)
  error { code = "payment_unknown", status = 503, message = "status " .. response.status }
end

-- A 401 shows only that this request has had no effect. A careful action would retry it, but here
-- it is a rejection, so that calls are rejected after an earlier attempt has charged.
function api.actions.charge(order, call)
  local response = post("/charges", { order = order.id }, call)
  if response.status == 402 then error { code = "declined" } end
  if response.status == 401 then error { code = "refused" } end
  if response.status ~= 201 then try_again(response) end
  return assert(response:json()).receipt
end

function api.actions.refund(charge, call)
  local response = post("/refunds", { key = charge.key }, call)
  if response.status ~= 200 then try_again(response) end
end

return api
