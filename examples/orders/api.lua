-- The outside work. A call may be repeated, so the payment service gets its key.
local http = require "moonclave.http"
local api = { actions = {} }
api.access =
  { hold = "internal", release = "internal", sell = "internal", ["flows.start"] = "internal" }
local PAY = os.getenv "PAY_URL" or "http://127.0.0.1:8000"

local function post(path, body, call)
  local reply = assert(
    http.request { url = PAY .. path, json = body, headers = { ["idempotency-key"] = call.key } }
  )
  -- a 5xx is tried again
  if reply.status ~= 200 then error { code = "payment_refused", status = reply.status } end
  return assert(reply:json())
end

function api.actions.charge(order, call) return post("/charges", order, call) end

function api.actions.refund(payment, call) return post("/refunds", payment, call) end

return api
