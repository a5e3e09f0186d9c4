-- Adds the tasks and routes of the state machine's modules to the table that api.lua has returned.
local PARTS = { tasks = true, routes = true, reads = true }

local function fail(format, ...) error(format:format(...), 0) end

local function add(api, field, name, value, module)
  api[field] = api[field] or {}
  if api[field][name] ~= nil then
    fail(
      "api.%s has `%s` twice, once from the module %s: rename the app's own, or the module",
      field,
      name,
      module
    )
  end
  api[field][name] = value
end

local function part_of(api, module)
  local make = require(module.api)
  local part = type(make) == "function" and make(module.name, module.options, api)
  if type(part) ~= "table" then
    fail("%s must return a function that returns a table", module.api)
  end
  for field, value in pairs(part) do
    if not PARTS[field] or type(value) ~= "table" then
      fail(
        "%s: `%s` is not valid: a module's api has the tables tasks, routes and reads",
        module.api,
        field
      )
    end
  end
  return part
end

-- `modules` is a list of { name, options, api } from modules/app.lua. Returns the set of the
-- fields of api.lua that the modules read, and the name of the module for each added route.
return function(api, modules)
  local read, owners = {}, {}
  for _, module in ipairs(modules) do
    local part, prefix = module.api and part_of(api, module) or {}, module.name .. "."
    for name, task in pairs(part.tasks or {}) do
      add(api, "tasks", prefix .. name, task, module.name)
    end
    for pattern, handler in pairs(part.routes or {}) do
      add(api, "routes", pattern, handler, module.name)
      owners[pattern] = module.name
    end
    for _, field in ipairs(part.reads or {}) do
      read[field] = true
    end
  end
  return read, owners
end
