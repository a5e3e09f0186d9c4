-- Finds json.decode of a part of a request. The client could send {"$float":"nan"}, and NaN passes
-- every check of the form `if amount <= 0 or amount > balance then error(...) end`.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

local TEXT = 'json.decode turns a client\'s {"$float":"nan"} into NaN, which passes checks with < '
  .. "and >: declare the route's `body`, or use request:json() or json.decode_plain"
-- The fields of a request that its client has not chosen.
local TRUSTED = collections.set { "caller", "user" }
-- The libraries and functions whose results are made of their arguments.
local TRANSFORMS = collections.set {
  "assert",
  "base64",
  "http.parse_multipart",
  "http.parse_query",
  "ipairs",
  "json",
  "pairs",
  "string",
  "table",
  "tostring",
}

-- Returns the expressions that may have given a variable its value.
local function sources_of_variable(search, variable)
  local value = variable.value
  local list = { value and (value.of or value) or search.later_results[variable] }
  for _, statement in ipairs(variable.assigned) do
    for _, target in ipairs(statement.targets) do
      list[#list + 1] = target.variable == variable and target.new_value or nil
    end
  end
  local position = tree.position_in(variable.scope.parameters, variable)
  for _, call in ipairs(position and search.program.callers[variable.scope.node] or {}) do
    list[#list + 1] = call.arguments[position]
  end
  return list
end

local function sources_of_call(call)
  if not call.callee.scope then
    local library = call.name and call.name:match "^%w+"
    if TRANSFORMS[call.name] or TRANSFORMS[library] then return call.arguments end
    return { call.node.method and call.node.target }
  end
  local list = {}
  tree.walk(call.callee, function(node)
    if node.kind == "return" then list[#list + 1] = node.values[1] end
    return node == call.callee or node.kind ~= "function"
  end)
  return list
end

local function is_from_client(search, node, seen)
  if seen[node.variable or node] then return false end
  seen[node.variable or node] = true
  if search.requests[node.variable] then return true end

  local sources = { node.operator ~= "and" and node.left or node.operand or node.right }
  sources[#sources + 1] = node.right
  if node.variable then
    sources = sources_of_variable(search, node.variable)
  elseif node.kind == "index" then
    sources = { not TRUSTED[node.key] and node.base or nil }
  elseif node.kind == "call" then
    sources = sources_of_call(search.program.calls[node])
  end
  return collections.find(sources, function(one) return is_from_client(search, one, seen) end)
end

-- Returns the set of the parameters that receive a request. A handler that is registered in a way
-- that this cannot follow is known by the usual name of its parameter.
local function requests_of(program)
  local requests, entries = {}, program:values_under(program.api, "route_middleware")
  collections.append(entries, program:routes())
  local of_actions = program:reach(program:values_under(program.api, "actions"))
  for _, node in ipairs(program.api.nodes) do
    local first = node.scope and node.scope.parameters[1]
    local is_entry = first and not program.callers[node] and not of_actions[node]
    local is_authenticate = is_entry and (node.scope.name or ""):find "authenticate$"
    if is_authenticate or is_entry and (first.name == "request" or first.name == "req") then
      entries[#entries + 1] = node
    end
  end

  for _, entry in ipairs(entries) do
    for _, handler in ipairs(program:functions_of(entry)) do
      requests[handler.scope.parameters[1] or handler] = true
    end
  end
  return requests
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  local search = { program = program, requests = requests_of(program), later_results = {} }
  for _, node in ipairs(program.api.nodes) do
    for _, variable in ipairs(node.kind == "local" and node.variables or {}) do
      search.later_results[variable] = node.values[#node.values]
    end
  end

  for _, call in ipairs(program.api.calls) do
    local text = call.name == "json.decode" and call.arguments[1]
    if text and is_from_client(search, text, {}) then report(call.node, "decode", TEXT) end
  end
end
