-- Reads api.routes, in which a route is a function, or a table that declares its handler and more.
local M = {}

local FIELDS = {
  "handler",
  "access",
  "params",
  "query",
  "body",
  "multipart",
  "unknown",
  "status",
  "result",
  "limits",
  "operations",
}

local function fail(pattern, format, ...)
  error(('api.lua: the route "%s" %s'):format(pattern, format:format(...)), 0)
end

local function check_field(pattern, name)
  for _, field in ipairs(FIELDS) do
    if field == name then return end
  end
  fail(pattern, "has the unknown field `%s`: a route has %s", name, table.concat(FIELDS, ", "))
end

---Returns every route as a table with a `handler`, by its pattern. The tables may be the app's own,
---and must not be changed. Raises an error if a route lacks a handler or has an unknown field.
---@param routes table api.routes
function M.read(routes)
  local declarations = {}
  for pattern, route in pairs(routes) do
    if type(pattern) ~= "string" then
      error("api.lua: a route is named by a string, not a " .. type(pattern), 0)
    end
    if type(route) ~= "table" then route = { handler = route } end
    for name in pairs(route) do
      check_field(pattern, name)
    end
    if type(route.handler) ~= "function" then
      fail(pattern, "is not a function, or a table with the function `handler`")
    end
    declarations[pattern] = route
  end
  return declarations
end

---Returns a copy of api.access that also has the rules that routes declare.
---@param declarations table from M.read
---@param owners table<string, string> for each route that a module has added, the module's name
function M.access(access, declarations, owners)
  local rules = {}
  for key, rule in pairs(access) do
    rules[key] = rule
  end
  for pattern, route in pairs(declarations) do
    if owners[pattern] and route.access ~= nil then
      fail(pattern, "belongs to a module, so only api.access can give it a rule")
    elseif not owners[pattern] and rules[pattern] ~= nil then
      fail(
        pattern,
        "is in api.access: move its rule to the route, as in { access = ..., handler = ... }"
      )
    end
    if route.access ~= nil then rules[pattern] = route.access end
  end
  return rules
end

return M
