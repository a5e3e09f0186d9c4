-- Tells where an error of api.lua comes from, and what it says about the request. The worker halves
-- of deployed apps call this function, so its name and its results must not change
-- (spec/rules/frozen_names_spec.lua).

-- The cluster's errors that are not outages. After a timeout, a request may have been applied.
local OF_CLUSTER = {
  disk_full = "not_executed",
  not_leader = "not_executed",
  overloaded = "not_executed",
  shutting_down = "not_executed",
  state_full = "not_executed",
  unavailable = "not_executed",
  bad_request = "bad_call",
  no_such_command = "bad_call",
  command_failed = "failed_call",
  too_large = "failed_call",
}

---Takes any raised value, and returns one of these classes:
---  "rejection"     a command or a query has rejected the request
---  "not_executed"  the cluster is unable to execute the request for now, and it had no effect
---  "outage"        the cluster or another service has not answered, and may have executed it
---  "bad_call"      the cluster or moonclave.http has found a mistake in the calling code
---  "failed_call"   a command or a query has failed, which may be the fault of fsm.lua
---  "other"         the app's own code has raised the error
return function(err)
  local metatable = type(err) == "table" and debug.getmetatable(err) or {}
  if metatable.__name == "moonclave.rejection" then return "rejection" end
  if metatable.__name == "moonclave.error" then return OF_CLUSTER[err.code] or "outage" end
  if metatable.is_http_error then
    return metatable.is_http_mistake and "bad_call" or "outage"
  end
  return "other"
end
