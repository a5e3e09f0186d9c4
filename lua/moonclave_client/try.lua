-- Works like pcall, except that it does not catch Ctrl-C, which the interpreters lua and luajit
-- raise as an ordinary error in whatever code is running.
local function checked(fine, ...)
  local err = ...
  if not fine and type(err) == "string" and err:find "interrupted!$" then error(err, 0) end
  return fine, ...
end

return function(...) return checked(pcall(...)) end
