-- The task that calls webhooks.
local http = require "moonclave.http"
local worker = require "moonclave.runner.worker"

local HTTP_TIMEOUT_MS_MAX = (1 << 31) - 1

-- Any answer other than a success is a failure, which the runner repeats.
local function webhook(run, call)
  local response, err = http.request {
    url = run.url,
    method = "POST",
    headers = { ["idempotency-key"] = call.key },
    json = { name = run.name, time = run.time },
    timeout_ms = math.min(call.timeout_ms, HTTP_TIMEOUT_MS_MAX),
  }
  if not response then return nil, err.message end
  if response.status >= 200 and response.status < 300 then return true end
  local seconds = tonumber(response.headers["retry-after"])
  return nil,
    {
      code = "status " .. response.status,
      status = 502,
      retry_after_ms = seconds and seconds * 1000.0,
    }
end

return function(name)
  return { tasks = { webhooks = worker.task(name, { webhook = webhook }, { inline = true }) } }
end
