-- Books parcels. A call is repeated with the same key until the carrier accepts it.
local http = require "moonclave.http"
local api = { actions = {}, access = { ["flows.start"] = "internal" } }
local URL = os.getenv "CARRIER_URL" or "http://127.0.0.1:8000/parcels"

function api.actions.book_parcel(parcel, call)
  local headers = { ["idempotency-key"] = call.key }
  local reply = assert(http.request { url = URL, json = parcel, headers = headers })
  assert(reply.status // 100 == 2, "the carrier answered " .. reply.status)
end

return api
