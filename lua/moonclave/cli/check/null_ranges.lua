-- Finds the ranges that level 7 rejects (src/replicated/fsm/sql/reads.c): those with a `to` but no
-- `from` on an optional column of an index. Earlier levels give them the rows without a value.
local collections = require "moonclave.base.collections"
local trees = require "moonclave.cli.check.tree"

local value_of = trees.value_of

local M = {}

---The first compatibility level that rejects such a range.
M.LEVEL = 7

local TEXT = "this range of %s has a `to` but no `from`, and %s is optional. To leave out the "
  .. "rows without a value, give the lowest value, as in `from = %s`. To include them, write "
  .. "`from = null`"
local LOWEST = { boolean = "false", bytes = '""', string = '""' }

-- ---- the schema ----

-- Returns the table and the index that "TABLE.INDEX" names. A module omits its own prefix.
local function find_index(tables, path)
  local short, index_name = path:match "^([%w_]+)%.([%w_]+)$"
  for _, name in
    ipairs(short and (tables[short] and { short } or collections.keys(tables)) or {})
  do
    local is_meant = name == short or name:sub(-#short - 1) == "_" .. short
    for _, index in ipairs(is_meant and tables[name].named_indexes or {}) do
      if index.name == index_name then return tables[name], index end
    end
  end
end

-- Returns the column of this name if the index can have rows in which it is NULL.
local function nullable_column(declared, index, name)
  local condition = (index.where or {})[name]
  if condition ~= nil and condition ~= "null" then return nil end
  for _, column in ipairs(declared.columns) do
    if column.name == name and column.optional then return column end
  end
end

-- ---- the call ----

-- Returns the expressions that a table gets for a field: in its constructor, and by assignments to
-- the local that holds it.
local function values_of(file, argument, key)
  local list = { value_of(argument).fields[key] }
  for _, node in ipairs(argument.variable and file.nodes or {}) do
    for i, target in ipairs(node.kind == "assign" and node.targets or {}) do
      if target.key == key and target.base.variable == argument.variable then
        list[#list + 1] = node.values[i] or node.values[#node.values]
      end
    end
  end
  return list
end

local function is_infinite(node)
  node = value_of(node)
  if node.operator == "-" and node.operand then return is_infinite(node.operand) end
  return node.key == "huge" and node.base.name == "math"
end

local function is_open_end(node) return value_of(node).word == "nil" or is_infinite(node) end

-- Returns true if the options have a `to` that can be a bound, and no `from` that is always one.
local function lacks_from(file, options)
  for _, from in ipairs(values_of(file, options, "from")) do
    from = value_of(from)
    if not is_open_end(from.operator == "or" and from.right or from) then return false end
  end
  for _, to in ipairs(values_of(file, options, "to")) do
    if not is_open_end(to) then return true end
  end
  return false
end

-- Returns the name of the column of the index that the bounds apply to, if the source shows it.
local function bounded_name(index, prefix, options)
  if options.fields.column then return value_of(options.fields.column).value end
  if prefix.value == "all" then return index.columns[1] end
  return prefix.kind == "table" and index.columns[#prefix.items + 1] or nil
end

local function check_call(findings, file, call, tables)
  local callee, path, prefix, options = value_of(call.target), table.unpack(call.arguments)
  if callee.key ~= "range" or not options or value_of(options).kind ~= "table" then return end
  path = value_of(path).value
  local declared, index = find_index(tables, path or "")
  local name = index and bounded_name(index, value_of(prefix), value_of(options))
  local column = name and nullable_column(declared, index, name)
  if column and lacks_from(file, options) then
    local text = TEXT:format(path, name, LOWEST[column.type] or "0")
    trees.report(findings, file, call.line, "null in range", text)
  end
end

---Returns the findings in an app's files.
---@param machine table  a machine that has loaded the app
---@param files table<string, string>  the texts by path
---@return moonclave.cli.check.finding[]
function M.find(machine, files)
  local findings, tables = {}, (machine:sql() or {}).tables
  for _, path in ipairs(tables and collections.keys(files) or {}) do
    local may_have = path:find "%.lua$" and files[path]:find("range", 1, true)
    local file = may_have and trees.parse(path, files[path])
    for _, node in ipairs(file and file.nodes or {}) do
      if node.kind == "call" then check_call(findings, file, node, tables) end
    end
  end
  return findings
end

return M
