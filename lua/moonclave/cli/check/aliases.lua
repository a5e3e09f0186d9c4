-- Finds a second name for a restricted command or query, as in `fsm.commands.b = fsm.commands.a`,
-- that declares no access. Clients could then call the function under that name.
local source = require "moonclave.cli.check.source"

local USUAL = { commands = "write", queries = "read" }
local OPEN = { public = true, user = true, read = true }
local TEXT = "`%s` is another name for `%s`, but does not get its restricted access: declare the "
  .. "access of both in fsm.declare"

---Returns "commands" or "queries" and the name, for an expression such as `fsm.commands.pay`.
---@param node? table
---@return string?, string?
local function entry_of(node)
  if not (node and node.kind == "index" and node.key) then return end
  local list = node.base.key or node.base.name
  if USUAL[list] then return list, node.key end
end

---Returns the rules that the state machine gives, by name. The command to which a module reports
---its events is internal by default.
---@param served table
---@return table<string, any>
local function rules_of(served)
  local rules = {}
  for _, module in ipairs(served.modules and served.modules.list or {}) do
    for _, callback in pairs(module.callbacks or {}) do
      rules[callback] = "internal"
    end
  end
  for name, rule in pairs(served.access or {}) do
    rules[name] = rule
  end
  return rules
end

---@param files table<string, string>
---@param served table  the names of the app's machine
---@return moonclave.cli.check.finding[]
return function(files, served)
  local rules, findings = rules_of(served), {}
  for _, tree in ipairs(source.trees(files, "fsm.lua")) do
    for _, node in ipairs(tree.nodes) do
      for i, target in ipairs(node.kind == "assign" and node.targets or {}) do
        local list, alias = entry_of(target)
        local _, original = entry_of(node.values[i])
        local rule = list and original and not rules[alias] and rules[original]
        if rule and not OPEN[rule] and rule ~= USUAL[list] then
          local text = TEXT:format(alias, original)
          table.insert(
            findings,
            { file = tree.path, line = target.line, rule = "alias", text = text }
          )
        end
      end
    end
  end
  return findings
end
