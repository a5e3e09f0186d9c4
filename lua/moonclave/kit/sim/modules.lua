-- Adds the invariants and requests of an app's modules to the scenario that its sim.lua returned.
-- `modules` is always a list of { name, options, access, sim } from modules/fsm.lua.
local names = require "moonclave.base.names"

local M = {}

local FIELDS = { "answered", "commands", "invariants", "queries", "weights" }

-- Adds a module's values under its prefix. A value of the same name in sim.lua takes precedence.
local function add_named(scenario, field, prefix, values)
  for name, value in pairs(values or {}) do
    scenario[field] = scenario[field] or {}
    scenario[field][prefix .. name] = scenario[field][prefix .. name] or value
  end
end

local function add_requests(scenario, prefix, part)
  for _, field in ipairs { "commands", "queries", "weights" } do
    add_named(scenario, field, prefix, part[field])
  end
  local others = scenario.answered
  if not part.answered then return end
  function scenario.answered(operation)
    if others then others(operation) end
    if operation.name:sub(1, #prefix) ~= prefix then return end
    part.answered(
      setmetatable({ name = operation.name:sub(#prefix + 1) }, { __index = operation })
    )
  end
end

local function add_module(scenario, module, settings, sends, files, config)
  local make = require(module.sim)
  if settings == true then settings = {} end
  local part = type(make) == "function"
    and make(module.name, module.options, settings, files, config, scenario.tally)
  if type(part) ~= "table" then
    error(module.sim .. " must return a function that returns a table", 0)
  end
  names.check(module.sim, part, FIELDS, 0)

  local invariants = {}
  for name, invariant in pairs(part.invariants or {}) do
    -- A deploy during the run may remove the module.
    invariants[name] = function(state)
      if state[module.name] == nil then return true end
      return invariant(state[module.name], state)
    end
  end
  add_named(scenario, "invariants", module.name .. ".", invariants)

  if sends then add_requests(scenario, module.name .. ".", part) end
end

---Extends the scenario in place. Raises an error if the scenario or a module's part is invalid.
---@param scenario moonclave.sim.scenario
---@param modules table[]
---@param sends_all boolean clients also send the requests of the modules that sim.lua does not list
---@param files table<string, string>  the app's files
---@param config table  the app's config
function M.add(scenario, modules, sends_all, files, config)
  local listed, known = scenario.modules or {}, {}
  for _, module in ipairs(modules) do
    local settings = listed[module.name]
    if module.sim then
      known[#known + 1] = module.name
      add_module(
        scenario,
        module,
        settings or nil,
        settings or settings == nil and sends_all,
        files,
        config
      )
    end
  end
  names.check("`modules` of sim.lua", listed, known, 0)
end

---Returns true if no arguments may be generated for this name, because its module either defines
---its own requests or has closed the name to clients.
---@param modules table[]
---@param name string  of a command or query
---@return boolean
function M.hides(modules, name)
  local prefix, own = name:match "^([^.]*)%.(.*)$"
  for _, module in ipairs(modules) do
    if module.name == prefix then
      return module.sim ~= nil or (module.access or {})[own] == "internal"
    end
  end
  return false
end

return M
