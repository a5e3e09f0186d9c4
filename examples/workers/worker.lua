-- A worker for the calls of examples/orders. It needs the rocks moonclave-client, luasocket and
-- dkjson. Usage: lua worker.lua URL ...
local http = require "socket.http"
local json = require "dkjson"
local ltn12 = require "ltn12"
local moonclave = require "moonclave_client"

local PAY = os.getenv "PAY_URL" or "http://127.0.0.1:8000"
assert(PAY:find "^http://", "PAY_URL must begin with http://: LuaSocket would trust any server")
http.TIMEOUT = 2 -- LuaSocket blocks, so a request must end well within the lease

-- A call may be repeated, so the payment service gets its key. Only a 402 proves that no money has
-- moved: any other error is a failure, and is retried.
local function post(path, input, call)
  local body, pieces = json.encode(input), {}
  local _, status, headers = http.request {
    method = "POST",
    url = PAY .. path,
    headers = {
      ["content-type"] = "application/json",
      ["content-length"] = #body,
      ["idempotency-key"] = call.key,
    },
    source = ltn12.source.string(body),
    sink = ltn12.sink.table(pieces),
  }
  if not headers then error { message = status, status = 503 } end -- The connection has failed.
  if status >= 200 and status < 300 then return table.concat(pieces) end
  if status == 402 then error { code = "payment_rejected" } end
  error {
    message = "the payment service responded with " .. status,
    status = status, -- tells an outage from a bug
    retry_after_ms = 1000 * (tonumber(headers["retry-after"] or 0) or 0),
  }
end

local actions = {}

function actions.charge(order, call)
  local payment = assert(json.decode(post("/charges", order, call)), "the response is not JSON")
  assert(payment.receipt, "the response has no receipt")
  return payment
end

-- A charge whose outcome is unknown has no result, and is refunded by its key.
function actions.refund(charge, call)
  post("/refunds", charge.result or { key = charge.key }, call)
end

moonclave.connect({ addresses = { ... } }):worker(actions):run()
