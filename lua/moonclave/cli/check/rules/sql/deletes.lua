-- Finds mistakes in the calls of ctx.sql.delete.
local names = require "moonclave.base.names"
local tree = require "moonclave.kit.source.tree"

local M = {}

-- Matches the SELECT of a feed (modules/fsm.lua), and captures its table. With `deletions = false`,
-- the SELECT ends with a comment, and does not match.
local SILENT =
  '^SELECT _epoch%(%) AS _epoch, .- FROM "([^"]+)" WHERE %(_index, _number%) > .*%)$'
local KEPT = "this can delete rows of %s, which the readers of the feed `%s` would keep: give "
  .. "fsm.feed the option `deletions = true` to tell them, or `deletions = false` if they need "
  .. "not know"
local SHORT = "this delete always fails, because its prefix ends before %s.%s, and the key has "
  .. 'more columns: name that column, as in { column = "%s", from = -math.huge, to = math.huge }'

local function is_delete(program, node)
  return node.key == "delete"
    and (tree.is_named(node.base, "sql") or program:name_of(node) == "ctx.sql.delete")
end

---Finds the prefixes that leave more than one column of the key open, in calls that do not name the
---first of them. src/replicated/fsm/sql/writes.c rejects every such call. A table that is not
---written out in the call may get more fields elsewhere.
---@param app check.app
---@param report check.report
function M.check_prefixes(app, report)
  local program = app.program
  for _, call in ipairs(program.fsm.calls) do
    local path, prefix, range = table.unpack(call.arguments)
    local name = range and is_delete(program, call.callee) and program:constant(path)
    local key, count = (app.sql.tables[name] or {}).key, name and #(prefix.items or {})
    if key and count > 0 and key[count + 2] then
      if range.value == "all" or range.fields and not range.fields.column then
        report(call.node, "argument", SHORT:format(name, key[count + 1], key[count + 1]))
      end
    end
  end
end

-- Adds the name of a table to a set, with those of the tables whose deletes cascade to it.
local function with_parents(set, name, tables)
  set[name] = true
  for _, column in ipairs(tables[name].columns) do
    if column.on_delete == "cascade" and not set[column.references] then
      with_parents(set, column.references, tables)
    end
  end
  return set
end

-- Returns false if the source shows that a mention of `sql.delete` is for none of a set of tables.
local function may_delete(program, node, tables)
  -- If the function is passed to another one, the name of the table follows it.
  local beside = node.parent.arguments
  local position = tree.position_in(beside, node)
  local passed = { arguments = { position and beside[position + 1] } }
  for _, call in ipairs(program.callers[node] or { passed }) do
    local name = program:constant(call.arguments[1])
    if not name or tables[name] then return true end
  end
  return false
end

---Finds the deletes from the table of a feed that does not say whether it reports deletions. A copy
---that follows such a feed keeps the deleted rows.
---@param app check.app
---@param report check.report
function M.check_feeds(app, report)
  local program, sql, reports = app.program, app.sql, {}
  for _, declared in pairs(sql.tables) do
    if declared.deletions then reports[declared.deletions.feed] = true end
  end

  for _, feed in ipairs(names.of(sql.queries)) do
    local followed = sql.queries[feed]:match(SILENT)
    if sql.tables[followed] and not reports[feed] then
      local causes = with_parents({}, followed, sql.tables)
      for _, name in ipairs(names.of(causes)) do -- A module omits the prefix of its tables.
        for _, module in ipairs(app.modules) do
          causes[name:match("^" .. module.name .. "_(.*)") or name] = true
        end
      end

      for _, node in ipairs(program.fsm.nodes) do
        if is_delete(program, node) and may_delete(program, node, causes) then
          report(node, "deletions", KEPT:format(followed, feed))
        end
      end
    end
  end
end

return M
