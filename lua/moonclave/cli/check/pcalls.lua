-- Finds a `pcall` or an `xpcall` around a step of a workflow. It would turn a mistake in the
-- workflow's code into an error that the workflow handles, for example by refunding an order. The
-- arguments are expressions and scopes of reader.lua.
local M = {}

local ADVICE = "`%s` around a workflow's step also catches Lua errors, such as a misspelled name, "
  .. "and leaves no trace of them: use `moonclave.try`, which catches only rejections"

-- A flow is a parameter of that name, or the first parameter of a function in `define`.
local function is_flow(node)
  local variable = node.variable
  for position, parameter in ipairs(variable and variable.scope.parameters or {}) do
    if parameter == variable then
      local is_workflow = (variable.scope.name or ""):find "%f[%w_]define%."
      return variable.name == "flow" or position == 1 and is_workflow ~= nil
    end
  end
  return false
end

-- Returns the flow that an expression is, or whose steps it takes if it is a function.
local function flow_of(node)
  if is_flow(node) then return node.variable end
  local scope = (node.variable and node.variable.value or node).scope
  return scope and scope.flow
end

---Takes each call of a file in source order, with the scope that contains it. Returns the text of a
---note, or nil. A call counts as a step if it is a method of a flow, or is given one.
function M.note_on_call(node, scope)
  local flow = flow_of(node.target)
  for _, argument in ipairs(node.arguments) do
    flow = flow or flow_of(argument)
  end
  if not flow then return nil end
  if scope ~= flow.scope then scope.flow = flow end
  local name = not node.target.variable and node.target.name
  return (name == "pcall" or name == "xpcall") and ADVICE:format(name) or nil
end

return M
