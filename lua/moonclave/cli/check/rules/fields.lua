-- Finds the fields that are always nil: those that the declared arguments or a route's declarations
-- lack, headers with capital letters, and the functions that a shipped module lacks.
local annotations = require "moonclave.cli.check.rules.annotations"
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local tree = require "moonclave.kit.source.tree"

local UNDECLARED = "`%s` is always nil, because the declaration lacks it: it has %s"
local LACKING = "%s has no `%s`: it has %s"
local CAPITALS = "`%s` is always nil, because request.headers has lower-case names: write `%s`"

local function listed(set) return next(set) and table.concat(names.of(set), ", ") or "nothing" end

-- Takes some expressions that have the same table as their value, and follows them into locals.
-- Returns lists of the expressions that read its fields, by key and without the assigned keys. The
-- second result is true if the code may give the table any other fields.
local function reads_of(program, nodes)
  local rest, reads, assigned, is_open = collections.append({}, nodes), {}, {}, false
  for _, node in ipairs(rest) do
    local parent, holder = node.parent, tree.holder_of(node)
    if parent.base == node and parent.key then
      collections.add_to(reads, parent.key, parent)
      assigned[parent.key] = assigned[parent.key] or parent.new_value
    elseif holder and holder.assigned and not holder.assigned[1] then
      collections.append(rest, program.uses[holder])
    end
    is_open = is_open
      or parent.base == node and parent.new_value and not parent.key
      or program:is_handed_over(node)
  end

  for key in pairs(assigned) do
    reads[key] = nil
  end
  return reads, is_open
end

local function check_record(program, nodes, fields, report)
  local reads, is_open = reads_of(program, nodes)
  for _, key in ipairs(fields and not is_open and names.of(reads) or {}) do
    for _, node in ipairs(not fields[key] and reads[key] or {}) do
      report(node, "name", UNDECLARED:format(key, listed(fields)))
    end
    check_record(program, reads[key], (fields[key] or {}).fields, report)
  end
end

-- Returns the uses of a function's parameter. A function that is used elsewhere too may read what
-- another command or route declares, so it has none.
local function uses_of(program, node, position)
  local value = program:resolve(node)
  local is_shared = value ~= node and program.mentions[value] ~= 1
  local parameter = value.scope and not is_shared and value.scope.parameters[position]
  return parameter and not parameter.assigned[1] and program.uses[parameter] or {}
end

local function check_route(app, route, report)
  local program, types, params = app.program, app.route_types[route.field] or {}, {}
  local handler = (program:fields_of(route) or {}).handler or route
  local reads = reads_of(program, uses_of(program, handler, 1))
  check_record(program, reads.data, (types.body or {}).fields, report)
  check_record(program, reads.query, (types.query or {}).fields, report)

  for name in route.field:gmatch "/[:*]([%w_]*)" do
    params[name] = {}
  end
  check_record(program, reads.params, not params[""] and params, report)

  local headers = reads_of(program, reads.headers)
  for _, key in ipairs(names.of(headers)) do
    for _, node in ipairs(key:find "%u" and headers[key] or {}) do
      report(node, "name", CAPITALS:format(key, key:lower()))
    end
  end
end

local function functions_of(module)
  local set = {}
  for name in pairs(annotations.of(annotations.FILES[module])) do
    set[name:match("^" .. module .. "%.([%w_]+)") or 0] = true
  end
  return set
end

-- The global `moonclave` of the state machine is left to fsm/globals.lua.
local function check_modules(program, report)
  local is_added = {}
  for _, value in ipairs(program.all.stored) do
    local is_of_module = value.place and annotations.FILES[program:name_of(value.owner)]
    if is_of_module and value.field then is_added[value.field] = true end
  end

  for _, node in ipairs(program.all.nodes) do
    local module = node.key and not is_added[node.key] and program:name_of(node.base)
    local title = module and tree.required_by(program:resolve(node.base))
      or module == "moonclave" and not program.fsm.has[node.path] and module
    local functions = title and annotations.FILES[module] and functions_of(module)
    if functions and not functions[node.key] then
      report(node, "name", LACKING:format(title, node.key, listed(functions)))
    end
  end
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program, declare = app.program, app.served.declare or {}
  for _, value in ipairs(program.all.stored) do
    local list = declare[value.field] and tree.value_of(value.owner) or {}
    local kind = list.key or list.field
    local is_handler = kind == "commands" or kind == "queries"
    if is_handler and program:name_of(list.base or list.owner) == "fsm" then
      check_record(program, uses_of(program, value, 2), declare[value.field].arguments, report)
    elseif (value.field or ""):find "^%u+ /" then
      check_route(app, value, report)
    end
  end
  check_modules(program, report)
end
