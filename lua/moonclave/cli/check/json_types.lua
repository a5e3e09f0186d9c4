-- Finds results whose JSON type depends on the data. In Lua an empty list and an empty map look the
-- same, and a map with integer keys may happen to have the keys 1..n.
local collections = require "moonclave.base.collections"

local M = {}

-- A table with more string keys is a map of data, and all its values share one path.
local FIELDS_MAX = 16

---Creates a record of the results that commands and queries have given.
---@return moonclave.cli.check.json_types
function M.new()
  ---@class moonclave.cli.check.json_types
  ---@field unstable table<string, string> for each command or query, the first path whose type has
  ---  changed
  return setmetatable({ seen = {}, unstable = {} }, { __index = M })
end

-- Returns "array" or "object", and whether the table is empty or a map of numbers, which Lua cannot
-- tell from a list.
local function type_of(t, count)
  local meta = getmetatable(t)
  local has_name = false
  for key in pairs(t) do
    has_name = has_name or type(key) == "string"
  end
  local is_object = has_name or meta and meta.__jsontype == "object"
  return is_object and "object" or "array", count == 0 or is_object and not has_name
end

local function visit(self, name, path, t)
  local keys = collections.keys(t, function(a, b) return tostring(a) < tostring(b) end)
  local seen = self.seen[name .. " " .. path] or {}
  self.seen[name .. " " .. path] = seen
  local json_type, ambiguous = type_of(t, #keys)
  seen[json_type], seen.ambiguous = true, seen.ambiguous or ambiguous
  if seen.array and seen.object and seen.ambiguous then
    self.unstable[name] = self.unstable[name] or path
  end
  for _, key in ipairs(keys) do
    local is_field = type(key) == "string" and #keys <= FIELDS_MAX
    if type(t[key]) == "table" then
      visit(self, name, path .. (is_field and "." .. key or "[]"), t[key])
    end
  end
end

---Notes one result of a command or query.
---@param name string
---@param result any  as the state machine has returned it
function M:note(name, result)
  if type(result) == "table" then visit(self, name, "result", result) end
end

return M
