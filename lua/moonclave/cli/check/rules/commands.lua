-- Finds the calls of moonclave.cluster and the timers that name a command or query which the app
-- lacks.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local tree = require "moonclave.kit.source.tree"

local KINDS =
  { ["cluster.command"] = "command", ["cluster.query"] = "query", ["cluster.live"] = "query" }
local TIMERS = collections.set { "ctx.after", "ctx.at", "ctx.every" }

-- Returns the constants that an expression may stand for, such as both of `a and "b" or "c"`. If a
-- variable holds such a choice, the code may test it before it uses it, so it counts as unknown.
local function constants_of(program, node)
  if node and node.operator == "and" then return constants_of(program, node.right) end
  if not node or node.operator ~= "or" then return { program:constant(node) } end
  return collections.append(constants_of(program, node.left), constants_of(program, node.right))
end

-- Returns the set of the names that the state machine passes to fsm.has, or reads from
-- fsm.commands. Such a command may exist only with another configuration.
local function tested_names(program)
  local tested = {}
  for _, node in ipairs(program.fsm.nodes) do
    local call = program.calls[node]
    local is_defined = node.new_value and program:resolve(node.new_value).scope
    if node.key and node.base.key == "commands" and not is_defined then
      tested[node.key] = true
    end
    if call and call.callee.key == "has" then
      collections.merge(tested, collections.set(constants_of(program, call.arguments[1])))
    end
  end
  return tested
end

-- Returns true for the ctx of one of fsm.lua's own functions. Any other ctx may be a module's.
local function is_of_app(program, ctx)
  local variable = program:resolve(ctx).variable
  return variable and ctx.path == "fsm.lua" and (variable.scope.name or ""):find "^fsm%."
end

-- A module names its commands without their prefix.
local function with_short_names(commands)
  local set = collections.set(commands)
  for _, name in ipairs(commands) do
    set[name:match "%.(.*)" or name] = true
  end
  return names.of(set)
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program, commands, tested = app.program, app.served.commands, tested_names(app.program)
  local of_modules = with_short_names(commands)

  local function check(kind, given, valid, of_module)
    for _, name in ipairs(constants_of(program, given)) do
      -- With other options, a module may make a command of any function in a table.
      local is_excused = name:find "^%$"
        or tested[name] and program.fsm.has[given.path]
        or of_module and program:functions_named(name)[1]
      if not (is_excused or tree.position_in(valid, name)) then
        local unknown = ("%s `%s`"):format(kind, name)
        local text = "the app has no " .. unknown .. names.hint(name, valid)
        report(given, "name", text, { unknown = unknown })
      end
    end
  end

  for _, call in ipairs(program.all.calls) do
    local kind = KINDS[call.name]
    local is_timer = TIMERS[call.name] and program.fsm.has[call.node.path]
    if kind then
      check(kind, call.arguments[1], kind == "query" and app.served.queries or commands)
    elseif is_timer and is_of_app(program, call.callee.base) then
      check("command", call.arguments[2], commands)
    elseif is_timer and not program:may_be_own(call) then
      check("command", call.arguments[2], of_modules, true)
    end
  end
end
