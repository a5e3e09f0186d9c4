-- Finds the declared arguments that a SELECT does not use. A caller who passes `owner` to such a
-- query gets everybody's rows, and no error. This is no rule of the state machine, because an app
-- that is already deployed must keep loading.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local statements = require "moonclave.cli.statements"
local tree = require "moonclave.kit.source.tree"

local UNUSED = "sql.queries.%s: the SELECT does not use the argument `%s`, so its value has no "
  .. "effect on the rows: use :%s in the statement, or remove it from fsm.declare"

-- Returns true if a check may read a field. A check can pass its arguments to any function, so
-- every field counts, unless it is only named within commands.
local function may_check(program, name)
  for _, node in ipairs(program.loadable.nodes) do
    local reader = node.key == name and (node.within.scope.name or "")
    if reader and not reader:find "%f[%w_]commands%." then return true end
  end
  return false
end

-- Returns the node that declares an argument, or else the one that declares its query.
local function declaration_of(program, query, name)
  for _, entry in ipairs(program.loadable.named[query:match "[^.]*$"]) do
    local list = (program:resolve(entry).fields or {}).arguments
    if list then
      return tree.has(list, function(node) return node.field == name and node end) or entry
    end
  end
end

---@param app check.app
---@param report check.report
return function(app, report)
  local declare, has_check = app.served.declare or {}, collections.set(app.sql.checked)
  for _, query in ipairs(names.of(app.sql.queries)) do
    local _, parameters = statements.names(app.sql.queries[query])
    for _, name in ipairs(names.of((declare[query] or {}).arguments or {})) do
      -- The check of a module's query may be in a rock, whose source is not read.
      local is_used = parameters[name]
        or has_check[query] and (query:find "%." or may_check(app.program, name))
      if not is_used then
        local at = declaration_of(app.program, query, name)
        report(at, "unused", UNUSED:format(query, name, name))
      end
    end
  end
end
