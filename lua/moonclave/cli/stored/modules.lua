-- Recognises an app's modules by their declarations (lua/moonclave/modules/fsm.lua).
local M = {}

local WORKLOADS = "moonclave.modules."

local function declared(machine) return ipairs((machine:names().modules or {}).list or {}) end

-- Returns the versions of the modules of a machine's app, by the names that the app gives them.
function M.versions(machine)
  local versions = {}
  for _, module in declared(machine) do
    versions[module.name] = module.version
  end
  return versions
end

-- Returns the set of the names under which a machine's app uses shipped modules.
function M.shipped(machine)
  local names = {}
  for _, module in declared(machine) do
    names[module.name] = (module.sim or ""):sub(1, #WORKLOADS) == WORKLOADS or nil
  end
  return names
end

-- Returns the list of the names under which a machine's app uses the shipped module `kind`. Each
-- name is also the key of that module's table in the state. In all releases, a shipped module is
-- recognised by the workload that it declares for the simulator.
function M.named(machine, kind)
  local names = {}
  for _, module in declared(machine) do
    if module.sim == WORKLOADS .. kind .. ".sim" then names[#names + 1] = module.name end
  end
  return names
end

return M
