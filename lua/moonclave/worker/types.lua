-- Reads the types that api.lua declares for results and routes. They have the form of
-- fsm.arguments. `library(file)` returns a file of this library as a function.
local library = ...

local M = {}

local TABLE_DEPTH_MAX = 64 -- more than any valid declaration has

local convert -- sandbox/arguments.lua, once an app needs it

local function fail(place, text) error("api.lua: " .. place .. text, 0) end

-- arguments.lua changes the tables that it is given, and declarations often share tables.
local function copy(place, value, depth)
  if type(value) ~= "table" then return value end
  if depth > TABLE_DEPTH_MAX then
    fail(place, ' is nested too deeply, or contains itself: declare the inner part as "any"')
  end
  local result = {}
  for key, item in pairs(value) do
    result[key] = copy(place, item, depth + 1)
  end
  local tag = debug.getmetatable(value) -- A default may be an empty moonclave.object.
  return setmetatable(result, tag and { __jsontype = tag.__jsontype })
end

---Returns a table of names and types in its long form, and the list of its rules, as
---sandbox/arguments.lua describes them. Raises an error that says where a mistake is.
---@param place string where the table is, such as "api.results"
function M.read(place, fields)
  convert = convert or library "moonclave/sandbox/arguments.lua"(function() return {} end)
  -- The fields are read as if they were the arguments of a command named "it".
  local ok, read = pcall(convert, { it = copy(place, fields, 1) })
  if not ok then fail(place, (read:gsub("^fsm%.lua: arguments%.it", ""))) end
  for _, rule in ipairs(read.rules) do
    rule.place = "api.lua: " .. place .. rule.place:gsub("^arguments%.it", "")
  end
  return read.types.it, read.rules
end

---Works like M.read, for results, which have no defaults.
function M.read_results(place, fields)
  local types, rules = M.read(place, fields)
  for _, rule in ipairs(rules) do
    if rule.default ~= nil then
      error(rule.place .. ": a result has no default: remove it", 0)
    end
  end
  return types, rules
end

return M
