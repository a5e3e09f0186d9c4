-- Lets a module find out whether a timer is still to run, or has failed.
local failures = require "moonclave.failures"

local M = {}

---Returns true if the timer with this id is pending, as it is after a temporary error. Only
---ctx.cancel tells that, so its effect on a pending timer is rolled back. If the timer has failed
---instead, the caller must record that, because ctx.cancel takes it off the list of failed timers.
---A query cannot call this function.
function M.is_pending(ctx, timer)
  return not moonclave._savepoint(function() assert(not ctx.cancel(timer)) end, tostring)
end

---Takes the error of ctx._attempt in a timer's command. Raises it if it is temporary, so that the
---timer waits.
function M.wait_if_temporary(err)
  if failures.kind_of(err) == "temporary" then error(err) end
end

return M
