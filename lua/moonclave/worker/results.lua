-- Checks api.results, which declares the results of commands and queries for the OpenAPI
-- description and for `moonclave types`. The declarations have the form of fsm.arguments, but they
-- change no reply, so they are not a part of the replicated code. `library(file)` returns a file of
-- this library as a function.
local library = ...

local TABLE_DEPTH_MAX = 64 -- more than any valid declaration has

local function fail(format, ...) error("api.lua: api.results" .. format:format(...), 0) end

-- arguments.lua changes the tables that it is given, and declarations often share tables.
local function copy(value, depth)
  if type(value) ~= "table" then return value end
  if depth > TABLE_DEPTH_MAX then
    fail ' is nested too deeply, or contains itself: declare the inner part as "any"'
  end
  local result = {}
  for key, item in pairs(value) do
    result[key] = copy(item, depth + 1)
  end
  return result
end

local function reject_defaults(place, declared)
  if declared.default ~= nil then fail(".%s: a result has no default: remove it", place) end
  if declared.items then reject_defaults(place .. ".items", declared.items) end
  for name, field in pairs(declared.fields or {}) do
    reject_defaults(place .. ".fields." .. name, field)
  end
end

local function contains(list, wanted)
  for _, name in ipairs(list) do
    if name == wanted then return true end
  end
  return false
end

-- Returns the declarations in their long form, by name, or raises an error that says where a
-- mistake is. `names` has the app's commands and queries, or is nil if they are not known.
return function(declared, names)
  -- The results are checked as if they were the arguments of a command named "results".
  local check = library "moonclave/sandbox/arguments.lua"(function() return {} end)
  local ok, checked = pcall(check, { results = copy(declared, 1) })
  if not ok then error((checked:gsub("^fsm%.lua: arguments", "api.lua: api")), 0) end
  for name, result in pairs(checked.types.results) do
    if names and not contains(names.commands, name) and not contains(names.queries, name) then
      fail(" names `%s`, but the app has no such command or query: correct or remove it", name)
    end
    reject_defaults(name, result)
  end
  return checked.types.results
end
