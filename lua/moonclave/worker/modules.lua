-- Adds the tasks and routes of the state machine's modules to the table that api.lua has returned.
local PARTS = { tasks = true, routes = true, reads = true }

-- The worker halves of the shipped modules, by the `api` that the deployed half names, with the
-- module versions that each supports. Deployed apps contain these keys, so they must not change.
local SHIPPED = {
  ["moonclave.queue.api"] = { source = "moonclave.worker.runner.queue", versions = { 1 } },
  ["moonclave.workflows.api"] = {
    source = "moonclave.worker.runner.workflows",
    versions = { 2 },
  },
}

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

-- Returns the name under which `require` finds the worker half of a module.
local function source_of(module)
  if not module.api:find "^moonclave%." then return module.api end
  local half = SHIPPED[module.api]
  for _, version in ipairs(half and half.versions or {}) do
    if version == module.version then return half.source end
  end
  fail(
    "the module %s is version %d of %s, but this program supports %s: deploy the app with "
      .. "this node's release, or run the release that deployed it",
    module.name,
    module.version,
    module.api:gsub("%.api$", ""),
    half and "only version " .. table.concat(half.versions, " and ") or "no version of it"
  )
end

local function part_of(api, module)
  local make = require(source_of(module))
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

---`modules` is a list of { name, version, options, api } from modules/fsm.lua. Returns the set of
---the fields of api.lua that the modules read, and the name of the module for each added route.
function M.add(api, modules)
  local read, owners = {}, {}
  for _, module in ipairs(modules) do
    is_mounted[module.name] = true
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

return M
