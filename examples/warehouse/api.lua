-- Books parcels. A call is repeated with the same key until the carrier accepts it.
local http = require "moonclave.http"
local api = { actions = {}, access = { shipped = "internal", ["flows.start"] = "internal" } }
local URL = os.getenv "CARRIER_URL" or "http://127.0.0.1:8000/parcels"

function api.actions.book_parcel(parcel, call)
  local headers = { ["idempotency-key"] = call.key }
  local reply = assert(http.request { url = URL, json = parcel, headers = headers })
  assert(reply.status // 100 == 2, "the carrier answered " .. reply.status)
end

-- The results, from which `moonclave types` makes types for clients.
local TEXT, INTEGER =
  { type = "string", required = true }, { type = "integer", required = true }
local STATUS = { type = "string", required = true, one_of = { "new", "picked", "shipped" } }
local ORDER = { id = INTEGER, customer = INTEGER, ref = TEXT, status = STATUS, due = INTEGER }

local function rows(fields)
  return { type = "list", required = true, items = { type = "table", fields = fields } }
end

api.results = {
  place = { type = "table", required = true, fields = ORDER },
  order = { type = "table", required = true, fields = ORDER },
  pick = { type = "table", fields = ORDER },
  shelf = rows { sku = TEXT, count = INTEGER },
  packing_list = rows { location = TEXT, sku = TEXT, name = TEXT, count = INTEGER },
  search = rows { sku = TEXT, name = TEXT },
}

return api
