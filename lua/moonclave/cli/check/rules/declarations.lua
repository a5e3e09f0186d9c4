-- Finds the fields that do not have the effect that they seem to have: the option of a column in
-- another type, and a metamethod __lt without __le.
local collections = require "moonclave.base.collections"

local SCALARS = collections.set { "boolean", "bytes", "integer", "number", "string" }
local COLUMN_OPTIONS =
  collections.set { "computed", "fill", "fill_from", "on_delete", "references", "renamed_from" }
-- The fields that hold the types of a command or a route.
local TYPED = collections.set { "arguments", "body", "query", "result" }
local OPTION = "`%s` has no effect outside the columns of an SQL table: remove it. If it is a "
  .. "field, declare its record with types.record(FIELDS)"
local ORDER = "only some builds of Lua use __lt for `<=` and `>=`: define __le too"

-- A type ignores the options of a column, so that a table's columns can serve as a record. That is
-- intended, so this looks only at the types that are written out below `node`.
local function check_options(program, node, report)
  for _, item in ipairs(node.items or node.arguments or {}) do
    local kind = program:constant((item.fields or {}).type)
    for _, option in ipairs(kind and SCALARS[kind:match "^%l+"] and item.items or {}) do
      if COLUMN_OPTIONS[option.field] then
        report(option, "option", OPTION:format(option.field))
      end
    end
    check_options(program, item, report)
  end
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  for _, value in ipairs(program.all.stored) do
    if TYPED[value.field] then check_options(program, value, report) end
  end

  local has_le = collections.set(collections.pluck(program.fsm.named.__le, "path"))
  for _, value in ipairs(program.fsm.named.__lt) do
    if not has_le[value.path] then report(value, "order", ORDER) end
  end
end
