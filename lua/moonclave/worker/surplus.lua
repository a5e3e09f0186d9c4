-- Detects a second table of options, which a function would otherwise ignore.
local M = {}

---Raises an error if `value`, the argument after the options of the function `name`, is a table
---with contents. Other values are accepted, because Lua passes on all results of a nested call. So
---is an error table, which `assert(options, { code = ... })` returns as its second result, and the
---`call` that an action receives, as in `api.actions.fetch = http.request`. The error has the
---position of the code that has called the function.
function M.check(name, value)
  if type(value) ~= "table" or next(value) == nil then return end
  if value.code ~= nil or value.action ~= nil then return end
  error(name .. " takes one table of options: merge the second table into the first", 3)
end

return M
