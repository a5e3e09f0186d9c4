-- A worker for the calls of examples/orders, with LuaSocket and the rock moonclave-client: lua
-- worker.lua URL ...
local http = require "socket.http"
local json = require "moonclave_client.json"
local ltn12 = require "ltn12"
local moonclave = require "moonclave_client"
local socket = require "socket"

local PAY = os.getenv "PAY_URL" or "http://127.0.0.1:8000"
local PATHS, ACTIONS = { charge = "/charges", refund = "/refunds" }, { "charge", "refund" }
local client = moonclave.new {
  addresses = #arg > 0 and { table.unpack(arg) } or { "http://127.0.0.1:9091" },
}
http.TIMEOUT = 2 -- the calls of a batch run one after another, and all must fit into the lease

-- Returns the fields of the answer to a call. A call may be repeated, so the payment service gets
-- its key. Only a 402 proves that no money has moved: any other error is a failure, and is retried.
local function pay(call)
  local body, pieces = json.encode(call.input, "the input"), {}
  local _, status, headers = assert(http.request {
    method = "POST",
    url = PAY .. PATHS[call.action],
    headers = {
      ["content-type"] = "application/json",
      ["content-length"] = #body,
      ["idempotency-key"] = call.key,
    },
    source = ltn12.source.string(body),
    sink = ltn12.sink.table(pieces),
  })
  if status == 402 then return { error = { code = "payment_rejected" } } end
  if status < 200 or status > 299 then
    local seconds =
      tonumber((headers and headers["retry-after"] or ""):match "^%d%d?%d?%d?$" or 0)
    return {
      failure = "the payment service answered " .. status,
      retry_after_ms = 1000 * seconds,
    }
  end
  if call.action == "refund" then return {} end
  local payment = json.decode(table.concat(pieces))
  assert(
    payment.receipt and payment.receipt ~= json.null,
    "the payment service has sent no receipt"
  )
  return { result = payment }
end

local function perform(call)
  local fine, answer = pcall(pay, call)
  if not fine then answer = { failure = tostring(answer) } end
  answer.key, answer.attempt = call.key, call.attempt
  return answer
end

-- The client tries the nodes in turn for some seconds. An answer that is sent twice counts once.
local function exchange(answers)
  local arguments = { answers = answers, actions = ACTIONS, take = 4, lease_ms = 10000 }
  while true do
    local work, err = client:command("flows.work", arguments)
    if work then return work end
    if err.code == "command_failed" then arguments.careful = true end
    io.stderr:write(tostring(err), "\n")
    socket.sleep(0.2)
  end
end

local function wait_for_calls()
  for ready in client:live("flows.ready", { actions = ACTIONS }) do
    if ready then return end
  end
end

local answers = {}
while true do
  local work = exchange(answers)
  for _, rejected in ipairs(work.rejected) do
    io.stderr:write(rejected.key, ": ", rejected.message, "\n")
  end
  answers = {}
  for i, call in ipairs(work.calls) do
    answers[i] = perform(call)
  end
  -- it raises if no node answers for long
  if #answers == 0 and not pcall(wait_for_calls) then socket.sleep(0.2) end
end
