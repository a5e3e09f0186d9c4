-- The action that sends invoices.
local http = require "moonclave.http"
local api = { actions = {} }
local URL = os.getenv "INVOICE_URL" or "http://127.0.0.1:8000/invoices"

-- The call is repeated with the same key until the service accepts it.
function api.actions.send_invoice(invoice, call)
  local headers = { ["idempotency-key"] = call.key }
  local reply = assert(http.request { url = URL, json = invoice, headers = headers })
  assert(reply.status // 100 == 2, "the invoice service answered " .. reply.status)
end

return api
