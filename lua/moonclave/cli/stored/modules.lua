-- Reads the declarations of an app's modules (lua/moonclave/modules/fsm.lua).
local M = { NO_KIND = "none" }

---The module's own name for the internal query that calls its `review`.
M.REVIEW = "_review"

---Returns true for the full name of such a query, which is not listed among the app's own.
function M.is_review(name) return name:match "^[^.]+%.(.*)" == M.REVIEW end

---Returns the list of the modules of a machine's app. Each has its `name` in the app, its
---`version`, the `access` of its commands and queries, and perhaps a `kind`.
function M.list(machine) return (machine:names().modules or {}).list or {} end

local function by_name(machine, field)
  local values = {}
  for _, module in ipairs(M.list(machine)) do
    values[module.name] = module[field]
  end
  return values
end

---Returns the version of each module, by its name.
function M.versions(machine) return by_name(machine, "version") end

---Returns the kind of each module that declares one, by its name.
function M.kinds(machine) return by_name(machine, "kind") end

---Returns the field `importable` of each module that declares it, by its name.
---@param machine table
---@return table<string, table<integer, string|true>>
function M.importable(machine) return by_name(machine, "importable") end

---Returns a list of { name, from, to } for the modules of a machine's app that would get the data
---of another kind of module. `stored` has the known kinds of that data by name. M.NO_KIND stands
---for a module that declares none.
function M.changed_kinds(stored, machine)
  local list = {}
  for _, module in ipairs(M.list(machine)) do
    local from, to = stored[module.name], module.kind or M.NO_KIND
    if from and from ~= to then
      list[#list + 1] = { name = module.name, from = from, to = to }
    end
  end
  return list
end

return M
