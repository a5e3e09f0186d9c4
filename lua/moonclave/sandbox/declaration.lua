-- Helpers for validating an app's declarations, for arguments.lua, schema.lua and parameters.lua.
local M = {}

-- Raises an error about a place in fsm.lua. The text of `format` follows the place without a space.
function M.fail(place, format, ...) error(("fsm.lua: %s" .. format):format(place, ...), 0) end

-- Returns the sorted keys of a table whose keys are all strings, and nil for any other value.
function M.names_of(value)
  if type(value) ~= "table" then return nil end
  local names = {}
  for name in pairs(value) do
    if type(name) ~= "string" then return nil end
    names[#names + 1] = name
  end
  table.sort(names)
  return names
end

return M
