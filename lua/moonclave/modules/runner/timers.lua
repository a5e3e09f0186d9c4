-- Helps a module to tell work that has failed from work that was only refused for the moment.
local M = {}

---Returns true if the timer with this id is pending, as it is after a refusal. Only ctx.cancel
---tells that, so its effect on a pending timer is rolled back. If the timer has failed instead, the
---caller must record that, because ctx.cancel takes it off the list of failed timers. A query
---cannot call this function.
function M.is_pending(ctx, timer)
  return not moonclave.savepoint(function() assert(not ctx.cancel(timer)) end, tostring)
end

---Takes the error of ctx.try in a timer's command. If it is a rejection that says "try again
---later", this passes it on, so that the timer waits.
function M.wait_if_refused(err)
  local status = math.tointeger(err.status) or err.code == "overloaded" and 429 or 0
  if status == 408 or status == 429 or status > 500 and status < 600 then error(err) end
end

return M
