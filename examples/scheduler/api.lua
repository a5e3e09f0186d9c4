-- The action that calls a webhook.
local http = require "moonclave.http"

local api = { actions = {} }

function api.actions.deliver(job, call)
  local response = assert(http.request {
    url = job.url,
    method = "POST",
    headers = { ["idempotency-key"] = call.key },
    json = { name = job.name, time = job.time },
  })
  if response.status // 100 == 2 then return true end
  -- The queue retries an error whose status is 500 or above.
  local seconds = tonumber(response.headers["retry-after"])
  error {
    code = "not_delivered",
    message = "status " .. response.status,
    status = 502,
    retry_after_ms = seconds and seconds * 1000.0,
  }
end

return api
