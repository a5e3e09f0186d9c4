-- Adds the tasks and routes of the state machine's modules to the table that api.lua has returned.
local PARTS = { tasks = true, routes = true, reads = true }

local M = {}

local is_mounted = {} -- by the names of the app's modules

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

-- The worker half must be the one that was deployed with the state machine, so the program's own
-- file of that name does not count.
local function part_of(api, module, has_file)
  if not has_file(module.api) then
    fail(
      "the app lacks %s, the worker half of its module %s: add that file, deploy the app's "
        .. "source with this program, or restore with --app",
      module.api,
      module.name
    )
  end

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

---Returns the name of the module to which a command or query belongs, or nil.
function M.owner_of(name)
  local prefix = name:match "^([^.]+)%."
  return is_mounted[prefix] and prefix or nil
end

---`modules` is a list of { name, options, api } from modules/fsm.lua, and `has_file(name)`
---tells whether a Lua module is among the app's files. Returns the set of the fields of api.lua
---that the modules read, and the name of the module for each added route.
function M.add(api, modules, has_file)
  local read, owners = {}, {}
  for _, module in ipairs(modules) do
    is_mounted[module.name] = true
    local part, prefix = module.api and part_of(api, module, has_file) or {}, module.name .. "."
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

return M
