-- Finds the deletes from the table of a feed that does not say whether it reports deletions. A copy
-- that follows such a feed keeps the deleted rows.
local names = require "moonclave.base.names"
local source = require "moonclave.cli.check.source"
local tree = require "moonclave.cli.check.tree"

local M = {}

M.RULE = "deletions"

-- Matches the SELECT of a feed (modules/fsm.lua), and captures its table. With `deletions = false`,
-- the SELECT ends with a comment, and does not match.
local SILENT =
  '^SELECT _epoch%(%) AS _epoch, .- FROM "([^"]+)" WHERE %(_index, _number%) > .*%)$'
local TEXT = "this can delete rows of %s, which the readers of the feed `%s` would keep: give "
  .. "fsm.feed the option `deletions = true` to tell them, or `deletions = false` if they need "
  .. "not know"

---Returns the name of the table if a node is `sql.delete`, or true if the source does not show it.
---@param node table
---@return string|true|nil
local function deleted_table(node)
  if node.key ~= "delete" or not node.base then return nil end
  if tree.name_of(node.base) ~= "sql" and tree.name_of(tree.value_of(node.base)) ~= "sql" then
    return nil
  end
  -- The name follows the function, also in a call such as moonclave.try.
  local call = node.parent
  local list = call.kind == "call" and { call.target, table.unpack(call.arguments) } or {}
  for i = 1, #list - 1 do
    local name = list[i] == node and tree.value_of(list[i + 1]).value
    if type(name) == "string" then return name end
  end
  return true
end

---Adds the name of a table to a set, with those of the tables whose deletes cascade to it.
---@param set table<string, true>
---@param name string
---@param tables table<string, table>
---@return table<string, true>
local function with_parents(set, name, tables)
  set[name] = true
  for _, column in ipairs(tables[name].columns) do
    if column.on_delete == "cascade" and not set[column.references] then
      with_parents(set, column.references, tables)
    end
  end
  return set
end

---@param machine table  a machine that has loaded the app
---@param files table<string, string>  the app's files
---@return moonclave.cli.check.finding[]
function M.find(machine, files)
  local findings, sql, reports = {}, machine:sql() or {}, {}
  for _, declared in pairs(sql.tables or {}) do
    if declared.deletions then reports[declared.deletions.feed] = true end
  end

  for _, feed in ipairs(names.of(sql.queries or {})) do
    local followed = sql.queries[feed]:match(SILENT)
    if sql.tables[followed] and not reports[feed] then
      local causes = with_parents({}, followed, sql.tables)
      for _, name in ipairs(names.of(causes)) do -- A module omits the prefix of its tables.
        for _, module in ipairs((machine:names().modules or {}).list or {}) do
          causes[name:match("^" .. module.name .. "_(.*)") or name] = true
        end
      end

      for _, file in ipairs(source.trees(files, "fsm.lua")) do
        for _, node in ipairs(file.nodes) do
          local name = deleted_table(node)
          if name == true or causes[name] then
            tree.report(findings, file, node.line, M.RULE, TEXT:format(followed, feed))
          end
        end
      end
    end
  end
  return findings
end

return M
