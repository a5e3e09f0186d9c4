-- The task that calls webhooks. It runs only on the leader, and restarts after an error or a change
-- of leader.
local http = require "moonclave.http"

-- Returns why the call failed, or nothing.
local function post(call)
  local response, err = http.request {
    url = call.url,
    method = "POST",
    json = { name = call.name, time = call.time },
    timeout_ms = 5000,
  }
  if not response then return err.message end
  if response.status >= 300 then return "status " .. response.status end
end

return function(name)
  local function webhooks(task)
    for call in task:live(name .. ".due") do
      if call then
        local _, err = task:propose(
          name .. ".called",
          { name = call.name, time = call.time, failure = post(call) }
        )
        if err then error(err.message) end
      end
    end
  end
  return { tasks = { webhooks = webhooks } }
end
