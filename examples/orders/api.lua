-- The outside work. A call may be repeated, so the payment service gets its key.
-- luacheck: read globals null
local http = require "moonclave.http"
local api = { actions = {} }
-- The rest of `flows`, such as approving, is for operators.
api.access = { ["flows.start"] = "internal", ["flows.result"] = "read" }
local PAY = os.getenv "PAY_URL" or "http://127.0.0.1:8000"

-- Returns a successful response. Only a 402 proves that no money has moved, so only a 402 ends the
-- call. After any other response, this attempt or an earlier one may have had its effect: a 409
-- means that an earlier one is still running. The call is then repeated until the outcome is known.
local function post(path, body, call)
  local reply = assert(
    http.request { url = PAY .. path, json = body, headers = { ["idempotency-key"] = call.key } }
  )
  if reply.status // 100 == 2 then return reply end
  if reply.status == 402 then error { code = "payment_rejected" } end
  error {
    code = "payment_unknown",
    status = 503, -- "try again"
    message = "the payment service answered " .. reply.status,
    retry_after_ms = 1000 * (math.tointeger(tonumber(reply.headers["retry-after"] or "")) or 0),
  }
end

function api.actions.charge(order, call)
  local payment = assert(post("/charges", order, call):json())
  assert(payment.receipt and payment.receipt ~= null, "the response has no receipt")
  return payment
end

function api.actions.refund(charge, call)
  post("/refunds", charge.result or { key = charge.key }, call) -- no result: outcome unknown
end

function api.actions.transfer(payout, call) post("/transfers", payout, call) end

return api
