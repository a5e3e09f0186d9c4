-- Finds the functions that change a variable which is declared outside all functions. Such a
-- variable is not part of the state, and each process has its own copy.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

local WRITERS = collections.set { "table.insert", "table.remove", "table.sort", "table.move" }
local TEXT = "%s changes %s, which is not in the state. Nodes reject that after loading. Keep the "
  .. "value in `state`, or in a local of the command"

-- Returns the variable that a table comes from, by name, field or loop: `cache` for `item.tags`
-- after `local item = cache[key]`. `latest` has the values that have been assigned so far.
local function origin_of(node, latest)
  local variable
  for _ = 1, 50 do -- The assignments may form a circle.
    if not node then break end
    variable = node.variable or variable
    node = node.base
      or node.variable and (latest[variable] or variable.value)
      or node.operator == "or" and node.left
      or node.operator == "and" and node.right
      or node.of and (node.of.arguments or {})[1]
      or not variable and node.method and node.target
  end
  return variable
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program, latest = app.program, {}
  local function check(node, variable, what)
    local is_outside = variable and not variable.scope.parent
    if is_outside and not program:only_loads(node.within, {}) then
      report(node, "kept outside", TEXT:format(what, variable.name))
    end
  end

  for _, node in ipairs(program.fsm.nodes) do
    local call, variable = program.calls[node], node.variable
    if node.new_value and variable then
      check(node, variable, "this assignment")
      if variable.scope.parent or not node.within.parent then
        latest[variable] = node.new_value
      end
    elseif node.new_value then
      check(node, origin_of(node, latest), ("`%s = ...`"):format(tree.text_of(node)))
    elseif call and WRITERS[call.name] then
      local changed = call.name == "table.move" and call.arguments[5] or call.arguments[1]
      check(node, origin_of(changed, latest), ("`%s`"):format(call.name))
    end
  end
end
