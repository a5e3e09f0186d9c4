-- A library that writes to its own variable, for fsm.reset_after_each_call.
local count = 0

return function()
  count = count + 1
  return count
end
