-- Finds a second name for a restricted command or query, as in `fsm.commands.b = fsm.commands.a`,
-- that declares no access. Clients could then call the function under that name.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

local USUAL = { commands = "write", queries = "read" }
local OPEN = { public = true, user = true, read = true }
local TEXT = "`%s` is another name for `%s`, but does not get its restricted access: declare the "
  .. "access of both in fsm.declare"

-- Returns the name in an expression such as `fsm.commands.pay`.
local function entry_of(node)
  local base = node.base
  return base
    and (tree.is_named(base, "commands") or tree.is_named(base, "queries"))
    and node.key
end

-- Returns the rules that the state machine gives, by name. The command to which a module reports
-- its events is internal by default.
local function rules_of(app)
  local rules = {}
  for _, module in ipairs(app.modules) do
    for _, callback in pairs(module.callbacks or {}) do
      rules[callback] = "internal"
    end
  end
  return collections.merge(rules, app.served.access)
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program, rules = app.program, rules_of(app)
  for list, usual in pairs(USUAL) do
    for _, alias in ipairs(program:values_under(program.fsm, list, true)) do
      local original = entry_of(tree.value_of(alias)) or entry_of(program:resolve(alias))
      local rule = alias.field and not rules[alias.field] and rules[original]
      if rule and not OPEN[rule] and rule ~= usual then
        report(alias.place or alias, "alias", TEXT:format(alias.field, original))
      end
    end
  end
end
