-- Finds a PATCH route on whose way a client's null turns into an omitted field: in the declared
-- body, or in the declared arguments of the command that receives the body.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local tree = require "moonclave.kit.source.tree"
local types = require "moonclave.sandbox.types"

local OF_BODY = "%s cannot tell whether `%s` is omitted or null: declare its body and its "
  .. "command's arguments as types.patch { ... }, with a ? only for the fields that null may clear"
local OF_COMMAND = "the command `%s` cannot tell whether `%s` is omitted or null, so a PATCH could "
  .. "not clear it: declare the record with that field as types.patch { ... }"

-- The type of request:json() in a route without a declared body.
local UNDECLARED = { type = "any" }

local function loses_null(record, field)
  return not record.patch and (field.optional or field.default ~= nil)
end

-- Returns the type of a part of the body that an expression stands for, or nil.
local function type_of(program, route, node)
  node = tree.value_of(node)
  local call, base = program.calls[node], node.base or node.method and node.target
  if call and call.name == "assert" and call.arguments[1] then
    return type_of(program, route, call.arguments[1])
  elseif not base then
    return nil
  elseif route.requests[tree.value_of(base).variable] then
    return (node.key == "data" or node.method == "json") and route.body or nil
  end
  local record = node.key and type_of(program, route, base)
  return record and record.patch and record.fields[node.key] or nil
end

-- Returns the name of a field whose null a value passes to a record that drops it, or nil.
local function lost_field(program, route, node, record)
  local given, items = type_of(program, route, node), program:resolve(node).fields or {}
  for _, name in ipairs(names.of(record.fields or {})) do
    local field, item = record.fields[name], items[name]
    local sent = item and type_of(program, route, item) or given and (given.fields or {})[name]
    local is_null = given == UNDECLARED
      or sent and sent.optional and (item or given and given.patch)
    if is_null and loses_null(record, field) then return name end
    local inner = item and lost_field(program, route, item, field)
    if inner then return inner end
  end
end

-- `value` is the route, and `body` is the type of its body.
local function check_commands(app, value, body, report)
  local program, route = app.program, { body = body, requests = {} }
  for _, handler in ipairs(program:functions_of(value)) do
    route.requests[handler.scope.parameters[1] or handler] = true
  end

  local reached = program:reach { value }
  for _, call in ipairs(program.api.calls) do
    if reached[call.node] and call.name == "cluster.command" and call.arguments[2] then
      local command = program:constant(call.arguments[1])
      local record = types.arguments_of((app.served.declare or {})[command])
      local field = record and lost_field(program, route, call.arguments[2], record)
      if field then
        report(call.node, "patch", OF_COMMAND:format(command, field), { identity = command })
      end
    end
  end
end

-- A pattern that is computed has no place of its own, so the word PATCH stands for it.
local function place_of(program, pattern)
  local function is_word(node) return (node.value or ""):find "^PATCH ?/?$" end
  return program.api.named[pattern][1]
    or collections.find(program.api.nodes, is_word)
    or program.roots["api.lua"]
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  for _, pattern in ipairs(names.of(app.route_types)) do
    local body = pattern:find "^PATCH " and app.route_types[pattern].body or {}
    for _, name in ipairs(names.of(body.fields or {})) do
      if loses_null(body, body.fields[name]) then
        local text = OF_BODY:format(pattern, name)
        report(place_of(program, pattern), "patch", text, { identity = pattern })
        break
      end
    end
  end

  for _, route in ipairs(program:routes()) do
    if (route.field or ""):find "^PATCH " then
      local value = program:resolve(route)
      local has_none = value.kind == "function" or value.fields and not value.fields.body
      local body = (app.route_types[route.field] or {}).body or has_none and UNDECLARED
      check_commands(app, route, body, report)
    end
  end
end
