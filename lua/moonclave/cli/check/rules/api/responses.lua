-- Finds a response of http.request whose status is never read, although the work then counts as
-- done: because an action returns, or because a command follows.
--
-- The rule follows the response forwards, as one of three parts: the "response" itself, its whole
-- "body" as text or parsed, or some "content" of that. Testing the content, as in
-- `assert(reply.ok)`, is as good as reading the status.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

local TEXT = "the status of this response is never read, so an answer such as 500 counts as a "
  .. 'success: write assert(response.status < 300, "..."), or log the status if any will do'
local COMPARISONS = collections.set { "==", "~=", "<", "<=", ">", ">=" }
-- These look at no status, and their result stands for their first argument.
local NEUTRAL = collections.set {
  "assert",
  "json.decode",
  "json.decode_plain",
  "log",
  "print",
  "tonumber",
  "tostring",
  "type",
}

-- A value is { node, position, part, via }: the result number `position` of an expression. `via`
-- is { call, outer } while the value is followed into a function.
local is_checked

local function moved(value, node, part, position)
  return { node = node, position = position or 1, part = part or value.part, via = value.via }
end

local function result_of(call, value, position)
  return moved(value, call.node, nil, position + (call.protector and 1 or 0))
end

local function is_variable_checked(search, variable, value)
  local function checks(use) return is_checked(search, moved(value, use)) end
  return collections.find(search.program.uses[variable], checks) ~= nil
end

-- Returns the place of a value in a list of expressions, or nil if the list drops it.
local function place_in(list, value)
  local at = tree.position_in(list, value.node)
  return at and (value.position == 1 or at == #list) and at + value.position - 1 or nil
end

local function is_argument_checked(search, call, value)
  local at, scope = place_in(call.arguments, value), call.callee.scope
  if not at then return false end
  if scope and scope.parameters[at] then
    value = moved(value, value.node)
    value.via = { call = call, outer = value.via }
    return is_variable_checked(search, scope.parameters[at], value)
  end
  if call.node.method and at == 1 then
    local part = value.part == "response" and "body" or "content"
    return is_checked(search, moved(value, call.node, part))
  end
  if call.name == "assert" and at == 1 and value.part == "content" then return true end
  if not NEUTRAL[call.name] then return value.part == "response" end
  return (at == 1 or call.name == "assert") and is_checked(search, result_of(call, value, at))
end

local function is_return_checked(search, statement, value)
  local at, via, owner = place_in(statement.values, value), value.via, statement.within
  if at and via and via.call.callee == owner then
    local result = result_of(via.call, value, at)
    result.via = via.outer
    return is_checked(search, result)
  end
  search.returns[#search.returns + 1] = at
    and { owner = owner, position = at, part = value.part }
  return false
end

-- Returns true if a value is checked, or may be. Adds the functions that return it to the search.
function is_checked(search, value)
  local node, parent, part = value.node, value.node.parent, value.part
  local mark = ("%s %s %d"):format(node, part, value.position)
  if search.seen[mark] then return false end
  search.seen[mark] = true

  if parent.kind == "call" then
    return is_argument_checked(search, search.program.calls[parent], value)
  elseif parent.kind == "return" then
    return is_return_checked(search, parent, value)
  elseif parent.kind == "local" or parent.kind == "assign" then
    local target = (parent.variables or parent.targets)[place_in(parent.values, value)]
    if not target then return false end
    local variable = parent.variables and target or target.variable
    if not variable then return part == "response" end
    return is_variable_checked(search, variable, value)
  elseif parent.kind == "table" then
    return part == "response"
  elseif value.position > 1 then
    return false
  elseif parent.base == node then
    if part ~= "response" then return is_checked(search, moved(value, parent, "content")) end
    if parent.key == "status" or not parent.key then return true end
    return is_checked(search, moved(value, parent, "body"))
  elseif COMPARISONS[parent.operator] then
    return part ~= "response"
  elseif parent.kind == "other" and parent.operator ~= "not" then
    if parent.left == node and parent.operator == "or" and part == "content" then
      local call = search.program.calls[parent.right]
      if call and call.name == "error" then return true end
    end
    return is_checked(search, moved(value, parent))
  end
  return part == "content" and (parent.condition == node or parent.operator == "not")
end

-- Returns true if the workflows that receive an action's result may check it.
local function is_checked_by_workflow(program, returned)
  for _, node in ipairs(program.fsm.nodes) do
    if node.key == "call" or node.method == "parallel" then return true end
    if node.method == "call" then
      local name = program:resolve(node.arguments[1] or node).value
      local own = (returned.owner.scope.name or ""):match "[%w_]+$"
      local search = { program = program, seen = {}, returns = {} }
      local value = { node = node, position = 1, part = returned.part }
      if (name == own or not name) and is_checked(search, value) then return true end
    end
  end
  return false
end

local function precedes_command(program, node)
  return tree.has(node.within, function(other)
    local is_command = (program.calls[other] or {}).name == "cluster.command"
    return is_command and other.line >= node.line
  end)
end

-- Reports the call that yields a value, unless the value is checked. If a function returns it
-- unchecked, each call of that function is judged instead.
local function judge(job, value)
  local program, node = job.program, value.node
  local search = { program = program, seen = {}, returns = {} }
  if job.judged[node] or is_checked(search, value) then return end
  job.judged[node] = true

  local is_lost = not search.returns[1]
  for _, returned in ipairs(search.returns) do
    if job.actions[returned.owner] then
      is_lost = is_lost or not is_checked_by_workflow(program, returned)
    end
    for _, call in ipairs(program.callers[returned.owner] or {}) do
      judge(job, result_of(call, returned, returned.position))
    end
  end

  -- `pcall(http.request, ...)` as a statement says that nothing about the outcome matters.
  local is_optional = program.calls[node].protector and tree.position_in(node.parent.body, node)
  local matters = job.of_actions[node] or precedes_command(program, node)
  if is_lost and matters and not is_optional then job.report(node, "response", TEXT) end
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  local actions = program:values_under(program.api, "actions")
  local job = { program = program, report = report, actions = {}, judged = {} }
  job.of_actions = program:reach(actions)
  for _, action in ipairs(actions) do
    job.actions[program:resolve(action)] = true
  end

  for _, call in ipairs(program.api.calls) do
    if call.name == "http.request" then
      judge(job, result_of(call, { part = "response" }, 1))
    end
  end
end
