-- Finds the calls of ctx.sql.delete whose prefix leaves more than one column of the key open, and
-- that do not name the first of them. src/replicated/fsm/sql/writes.c rejects every such call.
local source = require "moonclave.cli.check.source"
local tree = require "moonclave.cli.check.tree"

local TEXT = "this delete always fails, because its prefix ends before %s.%s, and the key has more "
  .. 'columns: name that column, as in { column = "%s", from = -math.huge, to = math.huge }'

-- Returns the name of the table, and the column that the call must name, or nil. A table that is
-- not written out in the call may get more fields elsewhere.
local function unnamed_column(call, tables)
  local callee, name, prefix, range = tree.value_of(call.target), table.unpack(call.arguments)
  if callee.key ~= "delete" or tree.name_of(callee.base) ~= "sql" or not range then
    return nil
  end
  name = tree.value_of(name).value
  local key, count = tables[name] and tables[name].key, prefix.kind == "table" and #prefix.items
  local is_unnamed = range.value == "all" or range.kind == "table" and not range.fields.column
  if key and count and count > 0 and is_unnamed and key[count + 2] then
    return name, key[count + 1]
  end
end

---@param machine table  a machine that has loaded the app
---@param files table<string, string>  the app's files
---@return moonclave.cli.check.finding[]
return function(machine, files)
  local findings, tables = {}, (machine:sql() or {}).tables
  for _, file in ipairs(tables and source.trees(files, "fsm.lua") or {}) do
    for _, node in ipairs(file.nodes) do
      local name, column
      if node.kind == "call" then
        name, column = unnamed_column(node, tables)
      end
      if name then
        tree.report(findings, file, node.line, "argument", TEXT:format(name, column, column))
      end
    end
  end
  return findings
end
