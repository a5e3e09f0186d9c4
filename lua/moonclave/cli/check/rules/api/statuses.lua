-- Finds a handler or middleware that returns 429, 503 or 507 after a command may have been applied.
-- Those statuses tell the client to send the request again. The node changes them to 504 in an
-- error that is raised, but never in a response that is returned.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

local TEXT = "this can return 429 or 503 after a command was applied, so that the client repeats "
  .. "it: raise the error with error(err) instead, and give it its form in api.format_error"
local DENIALS = collections.set { "429", "503", "507" }
-- The errors of a call that has had no effect, and that of a call that may have had one.
local TRY_AGAIN = {
  { status = 429, code = "exhausted" },
  { status = 429, code = "overloaded" },
  { status = 503, code = "unavailable" },
}
local TIMEOUT = { status = 504, code = "timeout" }
local COMPARISONS = {
  ["=="] = function(a, b) return a == b end,
  ["~="] = function(a, b) return a ~= b end,
  ["<"] = function(a, b) return a < b end,
  ["<="] = function(a, b) return a <= b end,
  [">"] = function(a, b) return a > b end,
  [">="] = function(a, b) return a >= b end,
}

-- ---- which calls follow an effect ----

local function is_request(call)
  local verb = call and call.name and call.name:match "^cluster%.(.*)"
  return verb == "command" or verb == "admin" or verb == "query" or verb == "sql"
end

-- Works like is_effect in src/node/script/api/cluster.c. Options that cannot be read may have
-- `key = false`.
local function is_effect(program, call)
  if not call or call.name ~= "cluster.command" then
    return call and call.name == "cluster.admin"
  end
  local options = call.arguments[3] and program:resolve(call.arguments[3]) or { fields = {} }
  return options.fields and (options.fields.key or {}).word ~= "false"
end

local function has_effect(program, nodes)
  for node in pairs(program:reach(nodes)) do
    if is_effect(program, program.calls[node]) then return true end
  end
  return false
end

local function exits(program, body)
  local last = body[#body] or {}
  return last.kind == "return" or (program.calls[last] or {}).name == "error"
end

-- Returns true if a statement may have an effect, and then let the next statement run.
local function leaves_effect(program, statement)
  if not statement.branches then
    local is_definition = statement.values and (statement.values[1] or {}).kind == "function"
    return not is_definition and has_effect(program, { statement })
  end
  for _, branch in ipairs(statement.branches) do
    if has_effect(program, { branch.condition }) then return true end
    for _, inner in ipairs(exits(program, branch.body) and {} or branch.body) do
      if leaves_effect(program, inner) then return true end
    end
  end
  return false
end

-- Returns true if an effect may precede a node. `within` is the set of the nodes of one route.
local function follows_effect(program, node, within, seen)
  local parent = node.parent
  if seen[node] or not parent or not within[node] then return false end
  seen[node] = true
  local position = tree.position_in(parent.body, node)
  for before = 1, (position or 0) - 1 do
    if leaves_effect(program, parent.body[before]) then return true end
  end
  local repeats = parent.kind == "for" and position and not exits(program, parent.body)
  if repeats and has_effect(program, parent.body) then return true end
  if parent.kind ~= "function" then return follows_effect(program, parent, within, seen) end
  for _, call in ipairs(program.callers[parent] or {}) do
    if follows_effect(program, call.node, within, seen) then return true end
  end
  return false
end

-- Returns true if one of a set of nodes is a request that can fail after an effect, in a way that
-- `protector` catches. moonclave.try catches a 429 only from a command with `key = false`.
local function can_fail_late(program, nodes, within, protector)
  for node in pairs(nodes) do
    local call = program.calls[node]
    local is_caught = is_request(call)
      and (
        protector ~= "moonclave.try"
        or call.name == "cluster.command" and not is_effect(program, call)
      )
    if is_caught and follows_effect(program, node, within, {}) then return true end
  end
  return false
end

-- ---- what is returned for an error ----

-- A case is { program, report, caught, err, status, code }: the call `caught` has returned false,
-- and the variable `err` holds an error with that status and code. After a plain call of `next`,
-- the case has `passed` instead, which is that call.

-- Returns the number or string that an expression has in a case, and whether it is the error's.
local function value_in(case, node)
  node = case.program:resolve(node)
  if node.kind == "value" then
    return node.type == "number" and tonumber(node.value) or node.value
  end
  local call = case.program.calls[node]
  local owner = node.base or call and call.name == "cluster.http_status" and call.arguments[1]
  if owner and call and owner.key == "code" then owner = owner.base end
  if owner and case.err and case.program:resolve(owner).variable == case.err then
    if call or node.key == "status" then return case.status, true end
    if node.key == "code" then return case.code, true end
  elseif node.operator == "or" then
    local value, is_own = value_in(case, node.left)
    if is_own then return value, true end
    local test = node.left.operator == "and" and case.program:resolve(node.left.left)
    if test and test == case.caught then return value_in(case, node.right) end
  elseif node.operator == "and" then
    return value_in(case, node.right)
  end
end

-- Returns true if an expression tells errors or requests apart in a way that is not understood.
local function is_opaque(case, condition)
  local found = false
  tree.walk(condition, function(node)
    local call = case.program.calls[node]
    if call and call.name == "type" then return false end
    local value = case.program:resolve(node)
    found = found
      or select(2, value_in(case, node))
      or case.err and value.variable == case.err and node ~= condition
      or value == case.passed
      or value.key == "method"
      or value.key == "route"
      or value.key == "path"
      or value ~= node and value.operator and is_opaque(case, value)
  end)
  return found
end

-- Returns true if a condition can be `wanted` in a case. One that is not understood cannot.
local function can_be(case, node, wanted)
  node = case.program:resolve(node)
  local operator = node.operator
  if operator == "not" then return can_be(case, node.operand, not wanted) end
  if operator == "and" or operator == "or" then
    local left, right = can_be(case, node.left, wanted), can_be(case, node.right, wanted)
    if wanted == (operator == "and") then return left and right end
    return left or right and can_be(case, node.left, not wanted)
  elseif COMPARISONS[operator] then
    local left, right = value_in(case, node.left), value_in(case, node.right)
    if left and type(left) == type(right) then
      return COMPARISONS[operator](left, right) == wanted
    end
    local call = case.program.calls[node.left]
    if call and call.name == "type" and right then
      return COMPARISONS[operator]("table", right) == wanted
    end
  elseif value_in(case, node) then
    return wanted
  elseif node == case.caught then
    return not wanted
  end
  return not is_opaque(case, node)
end

local scan

local function scan_return(case, statement, depth)
  local first = statement.values[1]
  local call = first and case.program.calls[first]
  local status = first and value_in(case, first)
  if DENIALS[tostring(status)] then return case.report(statement, "late status", TEXT) end

  local scope = call and call.callee.scope
  for position, argument in ipairs(scope and depth < 3 and call.arguments or {}) do
    if case.err and case.program:resolve(argument).variable == case.err then
      local inner = collections.merge({}, case)
      inner.err = scope.parameters[position]
      scan(inner, call.callee.body, depth + 1)
    end
  end
end

-- Reports the statements of a body that deny an effect in a case. Returns true if the case can
-- reach the end of the body with its error unchanged.
function scan(case, body, depth)
  for _, statement in ipairs(body) do
    if statement.targets and select(2, value_in(case, statement.targets[1])) then
      return false
    end
    if statement.kind == "return" then scan_return(case, statement, depth) end
    local is_passed, is_open = not statement.branches, true
    for _, branch in ipairs(statement.branches or {}) do
      if is_open and (not branch.condition or can_be(case, branch.condition, true)) then
        is_passed = scan(case, branch.body, depth) or is_passed
      end
      is_open = is_open and branch.condition and can_be(case, branch.condition, false)
    end
    if not (is_passed or is_open) or exits(case.program, { statement }) then return false end
  end
  return true
end

-- Returns the statements that run after a call in its block. If the call is in a condition, they
-- begin with the rest of that `if`.
local function statements_after(node)
  local parent = node.parent
  local position = tree.position_in(parent.body, node)
  if position then return { table.unpack(parent.body, position + 1) } end
  local list = statements_after(parent)
  position = tree.position_in(parent.branches, node)
  if position then
    table.insert(list, 1, { branches = { table.unpack(parent.branches, position) } })
  end
  return list
end

-- Returns true if middleware treats some requests differently before it calls `next`. The routes
-- that reach the call are then not known. An exception for a single path does not count.
local function is_selective(program, call)
  return tree.has(call.node.within, function(node)
    local condition = node.line <= call.node.line and node.condition
    if not condition or not is_opaque({ program = program }, condition) then return false end
    local is_exception = condition.operator == "==" and condition.left.key ~= "method"
    return not is_exception or program:reach(node.body)[call.node]
  end)
end

-- Scans the statements after a call, for each of some errors that the call may have caught.
local function scan_after(program, call, errors, report)
  for _, err in ipairs(errors) do
    local case = collections.merge({ program = program, report = report }, err)
    case[call.protector and "caught" or "passed"] = call.node
    case.err = call.protector and (call.node.parent.variables or {})[2]
    scan(case, statements_after(call.node), 0)
  end
end

-- Returns the set of the parameters `next` of the app's middleware.
local function next_parameters(program)
  local set = {}
  for _, entry in ipairs(program:values_under(program.api, "route_middleware")) do
    local value = program:resolve(entry)
    local factory = program.calls[value] and program.calls[value].callee
    local last = factory and factory.body and factory.body[#factory.body]
    local made = last and last.kind == "return" and last.values[1]
    for _, middleware in ipairs(program:functions_of(made or entry)) do
      set[middleware.scope.parameters[2] or middleware] = true
    end
  end
  return set
end

-- Returns the errors after which a call's own function must not deny an effect.
local function late_errors(program, call, routes, is_next)
  local protected, is_late, may_time_out =
    not is_next and program:reach { call.node }, false, false
  for _, route in ipairs(routes) do
    may_time_out = may_time_out or is_next and route.has_effect
    if call.protector and (is_next or route.nodes[call.node]) then
      is_late = is_late
        or can_fail_late(program, protected or route.nodes, route.nodes, call.protector)
    end
  end
  local errors = { may_time_out and call.protector ~= "moonclave.try" and TIMEOUT or nil }
  return collections.append(errors, is_late and TRY_AGAIN or {})
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  local nexts, routes = next_parameters(program), {}
  for i, route in ipairs(program:routes()) do
    routes[i] = { nodes = program:reach { route }, has_effect = has_effect(program, { route }) }
  end

  for _, call in ipairs(program.api.calls) do
    local is_next, is_judged = nexts[call.callee.variable], call.protector ~= nil
    if is_next then is_judged = not is_selective(program, call) end
    if is_judged then
      scan_after(program, call, late_errors(program, call, routes, is_next), report)
    end
  end
end
