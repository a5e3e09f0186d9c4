-- Finds two limits of a rate limiter that have the same name and different windows. A name has only
-- one window, so the longer limit would never be reached.
local collections = require "moonclave.base.collections"
local maps = require "moonclave.cli.check.rules.paths.maps"
local paths = require "moonclave.cli.check.rules.paths.path"
local values = require "moonclave.cli.check.rules.paths.values"

local WINDOW_DEFAULT = values.constant(60000)
local SHARED = "another limit of `%s` has the same name and a different `window_ms`, but a "
  .. 'name has only one window: give each limit its own name, such as "hour:" .. id'

-- If a call runs a command, returns the command's full name and its arguments.
local function command_of(name, arguments, callee)
  if callee.kind == "index" and callee[1].kind == "module" then
    return ("%s.%s"):format(callee[1][1].constant, callee[2].constant), arguments[1]
  elseif name and name:find "%.command$" and arguments[1] then
    return arguments[1].constant, arguments[2]
  end
end

-- Returns true if two limits are in opposite branches, for example one for each plan.
local function are_exclusive(a, b)
  local differ = false
  maps.join(a.facts, b.facts, function() differ = true end)
  return differ
end

-- Computed windows may well be equal, unless one command takes both.
local function conflict(later, earlier)
  local are_constant = later.window.constant and earlier.window.constant
  return later.module == earlier.module
    and later.name == earlier.name
    and later.window ~= earlier.window
    and (are_constant or maps.get(later.path.marks, earlier))
    and not are_exclusive(later.path, earlier.path)
end

---@param app check.app
---@param report check.report
---@return moonclave.cli.check.path_rule
return function(app, report)
  local rule, limiters, takes = {}, {}, {}
  for _, module in ipairs(app.modules) do
    if module.kind == "limiter" and not (module.options or {}).window_ms then
      limiters[module.name .. ".take"] = module.name
    end
  end

  function rule.call(site, ...)
    local command, arguments = command_of(...)
    local name = values.field(arguments, "name")
    local window = values.field(arguments, "window_ms") or WINDOW_DEFAULT
    if not (limiters[command] and name) then return end
    local take = { module = limiters[command], name = name, window = window }
    take.path = paths.copy(site.path)
    paths.set(site.path, "marks", take, true)
    if collections.find(takes, function(earlier) return conflict(take, earlier) end) then
      report(site.node, "limit", SHARED:format(take.module))
    end
    table.insert(takes, take)
  end

  return rule
end
