-- Finds the integer arguments with which a client can make a command's arithmetic wrap around, as
-- in `price * args.count` or `used + args.size > quota`. A sum that is only stored does not count,
-- because a client who may add any number can make it wrong anyway.
local collections = require "moonclave.base.collections"
local source = require "moonclave.cli.check.source"
local tree = require "moonclave.cli.check.tree"

local value_of = tree.value_of

local TEXT = "a client can send so large a `%s` that this %s wraps around, and becomes small or "
  .. "negative: give the argument a `max` in fsm.declare"
local ORDERS = collections.set { "<", "<=", ">", ">=" }
local ARITHMETIC = collections.set { "+", "-", "*", "or" }

-- Returns the declaration of the part of the arguments that an expression reads, or nil.
local function form_of(node, parameter, arguments)
  node = value_of(node)
  if node.variable == parameter then return { fields = arguments } end
  local walked = node.variable and node.variable.value or {}
  local list = walked.position == 2 and (walked.of.arguments or {})[1]
  local outer = (list or node.base) and form_of(list or node.base, parameter, arguments)
  return outer and (outer.items or (outer.fields or {})[node.key])
end

local function other_operand(node)
  return node.parent.left == node and node.parent.right or node.parent.left
end

local function is_constant(node)
  node = value_of(node)
  return node.type == "number"
    or node.left and is_constant(node.left) and is_constant(node.right)
end

-- Returns true if this use of an argument may be the command's own test of its size.
local function limits(node)
  local parent = node.parent
  if ORDERS[parent.operator] then return (tonumber(other_operand(node).value) or 2) > 1 end
  return parent.kind == "call" and (parent.target.key == "min" or parent.target.variable ~= nil)
end

-- Returns true if a result is compared with something other than 0, directly or in a variable.
local function is_compared(node, definition)
  local parent = node.parent
  if ORDERS[parent.operator] then return other_operand(node).value ~= "0" end
  local variable = (parent.variables or {})[1] or parent.targets and parent.targets[1].variable
  return variable
    and tree.has(
      definition,
      function(use)
        return use.variable == variable and ORDERS[use.parent.operator] and is_compared(use)
      end
    )
end

-- Returns "product" or "sum" if this use of an argument can give a harmful result. `is_float`
-- recognises the operands that make the result a float, which cannot wrap.
local function harm_of(node, definition, is_float)
  local kind, has_factor
  while ARITHMETIC[node.parent.operator] and node.parent.left do
    local operator, other = node.parent.operator, other_operand(node)
    if value_of(other).key == "time" then return nil end
    if is_float(other) then return has_factor and "product" end
    has_factor = has_factor or operator == "*" and not is_constant(other)
    kind, node = operator == "*" and "product" or kind or operator == "+" and "sum", node.parent
  end
  return kind and (has_factor or is_compared(node, definition)) and kind
end

local function check_command(findings, file, definition, arguments)
  local parameter, uses, is_limited = definition.scope.parameters[2], {}, {}
  tree.walk(definition, function(node)
    local form = parameter and form_of(node, parameter, arguments)
    if not form or form.type ~= "integer" or form.max or form.one_of then return end
    table.insert(uses, { node = node, form = form })
    is_limited[form] = is_limited[form] or limits(node)
  end)

  local function is_float(node)
    local literal = value_of(node).type == "number" and tonumber(value_of(node).value)
    local form = form_of(node, parameter, arguments) or {}
    return math.type(literal or 0) == "float" or form.type == "number"
  end

  for _, use in ipairs(uses) do
    local harm = not is_limited[use.form] and harm_of(use.node, definition, is_float)
    if harm then
      local name = value_of(use.node).key or use.node.name or "item"
      tree.report(findings, file, use.node.line, "wraps", TEXT:format(name, harm))
      is_limited[use.form] = true
    end
  end
end

---Returns a finding for each such argument of a command that clients can call.
---@param files table<string, string>  the app's files
---@param served table  the result of machine:names
---@return moonclave.cli.check.finding[]
return function(files, served)
  local findings = {}
  for _, file in ipairs(source.trees(files, "fsm.lua")) do
    local definitions = tree.handlers(file.nodes)
    for _, name in ipairs(served.commands) do
      local definition, entry = definitions["command " .. name], (served.declare or {})[name]
      local is_internal = (served.access or {})[name] == "internal"
      if definition and entry and entry.arguments and not is_internal then
        check_command(findings, file, definition, entry.arguments)
      end
    end
  end
  return findings
end
