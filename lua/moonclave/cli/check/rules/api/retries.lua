-- Finds the commands of handlers whose arguments differ in every attempt, because they contain a
-- random value or the time, and which lack the option may_differ. It follows only local variables.
local tree = require "moonclave.kit.source.tree"

-- The value is the greatest number of arguments with which the function's result varies.
local VARYING = {
  ["crypto.hash_password"] = math.huge,
  ["crypto.random"] = math.huge,
  ["crypto.token"] = math.huge,
  ["math.random"] = math.huge,
  ["moonclave.time_ms"] = math.huge,
  ["os.date"] = 1,
  ["os.time"] = 0,
}
local ADVICE = "the argument '%s' comes from %s, so a retry of the request gets a conflict: "
  .. 'give cluster.command the option { may_differ = { "%s" } }'

-- A module that a function gets as a parameter is known only by the name that it has there.
local function name_of(call) return call.name or tree.text_of(call.callee) end

-- Returns the name of the function from which an expression varies, or nil. A value outside all
-- functions is computed only once.
local function source_of(program, node, seen)
  if not (node and node.within and node.within.parent) or seen[node] then return nil end
  seen[node] = true
  local function follow(inner) return source_of(program, inner, seen) end
  local call = program.calls[node]
  if node.variable then return follow(node.variable.value) end
  if not call then return follow(node.left) or follow(node.right) end
  local name = name_of(call)
  if #call.arguments <= (VARYING[name] or -1) then return name end
  return (name == "crypto.hex" or name == "tostring") and follow(call.arguments[1])
end

-- Returns true if the options have may_differ or key, or cannot be read. Tasks and actions have no
-- request, and so no idempotency key unless they choose one.
local function is_considered(program, call)
  local options = call.arguments[3] and program:resolve(call.arguments[3]) or { fields = {} }
  return not options.fields
    or options.fields.may_differ
    or options.fields.key
    or tree.is_within(call.node, "%f[%w_]tasks%f[^%w_]")
    or tree.is_within(call.node, "%f[%w_]actions%f[^%w_]")
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  for _, call in ipairs(program.api.calls) do
    local arguments = name_of(call) == "cluster.command" and call.arguments[2]
    local items = arguments
      and not is_considered(program, call)
      and tree.value_of(arguments).items
    for _, item in ipairs(items or {}) do
      local source = item.field and source_of(program, item, {})
      if source then
        local text = ADVICE:format(item.field, source, item.field)
        report(call.node, "retry", text, { note = true })
      end
    end
  end
end
