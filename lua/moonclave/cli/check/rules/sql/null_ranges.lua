-- Finds the ranges that level 7 rejects (src/replicated/fsm/sql/reads.c): those with a `to` but no
-- `from` on an optional column of an index. Earlier levels give them the rows without a value.
local by_name = require "moonclave.sandbox.declaration".by_name
local collections = require "moonclave.base.collections"

local TEXT = "this range of %s has a `to` but no `from`, and %s is optional. To leave out the "
  .. "rows without a value, give the lowest value, as in `from = %s`. To include them, write "
  .. "`from = null`"
local LOWEST = { boolean = "false", bytes = '""', string = '""' }

-- ---- the schema ----

-- Returns the table and the index that "TABLE.INDEX" names. A module omits its own prefix.
local function find_index(tables, path)
  local short, index_name = path:match "^([%w_]+)%.([%w_]+)$"
  if not short then return nil end
  for _, name in ipairs(tables[short] and { short } or collections.keys(tables)) do
    local is_meant = name == short or name:sub(-#short - 1) == "_" .. short
    for _, index in ipairs(is_meant and tables[name].named_indexes or {}) do
      if index.name == index_name then return tables[name], index end
    end
  end
end

-- Returns the column of this name if the index can have rows in which it is NULL.
local function nullable_column(declared, index, name)
  local condition, column = (index.where or {})[name], by_name(declared.columns)[name]
  return column and column.optional and (condition == nil or condition == "null") and column
end

-- ---- the call ----

local function is_open_end(program, node)
  node = program:resolve(node)
  if node.operator == "-" and node.operand then return is_open_end(program, node.operand) end
  return node.word == "nil" or program:name_of(node) == "math.huge"
end

-- Returns true if the options have a `to` that can be a bound, and no `from` that is always one.
local function lacks_from(program, options)
  for _, from in ipairs(program:values_at(options, "from")) do
    from = program:resolve(from)
    if not is_open_end(program, from.operator == "or" and from.right or from) then
      return false
    end
  end
  local function is_bound(to) return not is_open_end(program, to) end
  return collections.find(program:values_at(options, "to"), is_bound)
end

-- Returns the name of the column of the index that the bounds apply to, if the source shows it.
local function bounded_name(program, index, prefix, options)
  if options.fields.column then return program:constant(options.fields.column) end
  if prefix.value == "all" then return index.columns[1] end
  return prefix.kind == "table" and index.columns[#prefix.items + 1] or nil
end

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  for _, call in ipairs(program.loadable.calls) do
    local first, prefix, given = table.unpack(call.arguments)
    local options = call.callee.key == "range" and given and program:resolve(given) or {}
    local path = options.fields and program:constant(first)
    local declared, index = find_index(app.sql.tables, path or "")
    local name = index and bounded_name(program, index, program:resolve(prefix), options)
    local column = name and nullable_column(declared, index, name)
    if column and lacks_from(program, options) then
      report(call.node, "null in range", TEXT:format(path, name, LOWEST[column.type] or "0"))
    end
  end
end
