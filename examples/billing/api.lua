-- Your services record events and read totals. Only operators change plans and past events.
local http = require "moonclave.http"
local api = { actions = {} }
api.access = {
  ["*"] = "operate",
  record = "write",
  usage = "read",
  invoices = "read",
  close_month = "internal",
  delete_workflow = "internal",
}
local URL = os.getenv "INVOICE_URL" or "http://127.0.0.1:8000/invoices"

-- The call is repeated with the same key until the service accepts it.
function api.actions.send_invoice(invoice, call)
  local headers = { ["idempotency-key"] = call.key }
  local reply = assert(http.request { url = URL, json = invoice, headers = headers })
  assert(reply.status // 100 == 2, "the invoice service answered " .. reply.status)
end

return api
