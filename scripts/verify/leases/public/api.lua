local api = { access = {}, actions = {} }

for _, name in ipairs {
  "leases.grant",
  "leases.renew",
  "locks.acquire",
  "jobs.work",
  "jobs.ready",
} do
  api.access[name] = { callers = { "agent-*" } }
end

function api.actions.chore() sleep(3600000) end

return api
