-- Says what to do about a SELECT that reads a whole table. SQLite's plan does not give the reason,
-- so this looks at how the statement's text uses the table's columns.
local by_name = require "moonclave.sandbox.declaration".by_name
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local normalized = require "moonclave.cli.statements".normalized

local M = {}

local NARROW = "unless it needs every row, select by the key or by an indexed column, "
  .. "or read pages with ORDER BY and LIMIT"
local DOCUMENT = "no index can have the list or map `%s`: copy the field into a computed column, "
  .. "or the items into a second table"
local CLAUSES = { where = "filter", on = "filter", using = "filter", by = "order" }
local OTHER_CLAUSES = { select = true, from = true, join = true, limit = true, having = true }
-- In these patterns, @ stands for a column.
local SEARCHES = { "@[%s)]*like%f[%W]", "@[%s)]*glob%f[%W]", "instr%s*%([%w_.(%s]*@" }
local JOINS = { "@%s*=%s*%a[%w_]*%.", "%.[%w_]+%s*=%s*[%w_]+%.@" }
local COMPARISONS = { "%a%s+[%w_.]*@%s*[=<>]=?%s*:" }
local FOLDS = { "lower%s*%([%w_.%s]*@", "upper%s*%([%w_.%s]*@", "@[%s=<>]*[:%w_']*%s+collate" }

local function is_used(text, column, patterns)
  local word = "%%f[%%w_:]" .. column .. "%%f[^%%w_]"
  return collections.find(patterns, function(one) return text:find((one:gsub("@", word))) end)
end

-- Returns the name of the table that has this name or alias, or nil.
local function table_named(text, alias, tables)
  local patterns = { "@%s+" .. alias .. "%f[^%w_]", "@%s+as%s+" .. alias .. "%f[^%w_]" }
  local function has_alias(name) return is_used(text, name, patterns) end
  return collections.find(names.of(tables), has_alias) or tables[alias] and alias
end

-- Returns an iterator over the words that filter or order the rows of a SELECT which reads `alias`.
-- It returns each word, and "filter" or "order". A correlated subquery, a window and an aggregate's
-- FILTER also have such clauses, but those do not decide which rows of the table are read.
local function clause_words(text, alias)
  return coroutine.wrap(function()
    local level, previous = {}, nil -- one level for each open parenthesis
    for word in text:gmatch "[%w_.:()]+" do
      if word == "(" then
        local reads = level.reads and previous ~= "filter" and previous ~= "over"
        level = { outer = level, clause = level.clause, reads = reads }
      elseif word == ")" then
        level = level.outer or level
      else
        level.clause = CLAUSES[word] or not OTHER_CLAUSES[word] and level.clause
        level.reads = word == alias or word ~= "select" and level.reads
        if level.reads and level.clause then coroutine.yield(word, level.clause) end
      end
      previous = word
    end
  end)
end

-- Returns the table's columns by which the statement filters, and true. Without a filter, an index
-- helps only if the statement stops at a LIMIT, so it returns the column by which that one orders.
local function deciding_columns(text, alias, declared)
  local found, columns = { filter = {}, order = {} }, {}
  for _, column in ipairs(declared.columns) do
    columns[column.name], columns[alias .. "." .. column.name] = column, column
  end
  for word, clause in clause_words(text, alias) do
    if columns[word] then table.insert(found[clause], columns[word]) end
  end
  if found.filter[1] then return found.filter, true end
  local stops = is_used(text, "limit", { "@" }) and not is_used(text, "group", { "@%s+by" })
  return stops and { found.order[1] } or {}, false
end

-- Returns the first index that begins with the column, and for which fits(index) is true.
local function find_index(declared, column, fits)
  local all = { { columns = declared.key }, table.unpack(declared.named_indexes or {}) }
  for _, columns in ipairs(declared.indexes) do
    all[#all + 1] = { columns = columns }
  end
  local function is_wanted(index) return index.columns[1] == column.name and fits(index) end
  return collections.find(all, is_wanted)
end

local function is_plain(index) return not index.where and not index.ignore_case end
local function is_partial(index) return index.where end
local function ignores_case(index) return index.ignore_case end

local function hex_of(byte) return ("%02x"):format(byte:byte()) end

local function literal_of(value, column)
  if column.type == "bytes" then return "x'" .. value:gsub(".", hex_of) .. "'" end
  if type(value) == "boolean" then return value and "1" or "0" end
  if type(value) == "number" then return ("%d"):format(value) end
  return "'" .. value:gsub("'", "''") .. "'"
end

local TERMS = { null = "%s IS NULL", one = "%s = %s", list = "%s IN (%s)" }
local NEGATED_TERMS = { null = "%s IS NOT NULL", one = "%s != %s", list = "%s NOT IN (%s)" }

local function term_of(values, column, terms)
  if values == "null" then return terms.null:format(column.name) end
  if values.except then return term_of(values.except, column, NEGATED_TERMS) end
  local literals = collections.map(values, function(one) return literal_of(one, column) end)
  local term = values[2] and terms.list or terms.one
  return term:format(column.name, table.concat(literals, ", "))
end

local function condition_of(where, columns)
  local function term(name) return term_of(where[name], columns[name], TERMS) end
  return table.concat(collections.map(names.of(where), term), " AND ")
end

-- ---- the advice for one column: each function returns a text or nil ----

local function for_search(text, declared, column, name)
  if column.type ~= "string" or not is_used(text, column.name, SEARCHES) then return nil end
  local join = ("join %s_search(prefixes(:text)) USING (%s)"):format(
    name,
    table.concat(declared.key, ", ")
  )
  if collections.contains(declared.search, column.name) then
    return "to find words, " .. join
  end
  return ('to find words, add "%s" to the table\'s `search`, and %s'):format(column.name, join)
end

local function for_case(text, declared, column, _, filters)
  local index, folds =
    find_index(declared, column, ignores_case), is_used(text, column.name, FOLDS)
  local write = ("write `%s%s COLLATE ignore_case`"):format(
    column.name,
    filters and " = :value" or ""
  )
  if column.type ~= "string" then return nil end
  if folds and not index then
    return ('add a named index { "%s", ignore_case = true }, and %s'):format(column.name, write)
  end
  if not index or text:find "collate%s+ignore_case" then return nil end
  if not folds and find_index(declared, column, is_plain) then return nil end
  return ("to use the index %s, %s"):format(index.name, write)
end

local function for_partial(_, declared, column)
  local index = find_index(declared, column, is_partial)
  if not index or find_index(declared, column, is_plain) then return nil end
  return ("the index %s is used only if WHERE has exactly `%s`"):format(
    index.name,
    condition_of(index.where, by_name(declared.columns))
  )
end

local function for_missing(_, declared, column)
  if find_index(declared, column, function() return true end) then return nil end
  return ("add an index that begins with `%s`"):format(column.name)
end

-- A join without a filter reads all of one table, even if both of its columns are indexed. If
-- the statement already follows this advice, another part of it causes the scan.
local function for_unused(text, _, column)
  if is_used(text, column.name, JOINS) then return nil end
  if is_used(text, column.name, COMPARISONS) and not is_used(text, "or", { "@" }) then
    return nil
  end
  return ("`%s` is indexed: compare the column itself with =, < or >, and without OR"):format(
    column.name
  )
end

---Explains a statement whose plan scans the table with this name or alias.
---@param statement string
---@param alias string
---@param tables table  the schema, as in src/replicated/rows/schema.h
---@return string name  of the table, or the alias if it stands for no declared table
---@return string advice
function M.advise(statement, alias, tables)
  local text = normalized(statement)
  local name = table_named(text, alias:lower(), tables)
  if not name then return alias, NARROW end
  local columns, filters = deciding_columns(text, alias:lower(), tables[name])
  for _, advise in ipairs { for_search, for_case, for_partial, for_missing, for_unused } do
    for _, column in ipairs(columns) do
      local advice = not column.json and advise(text, tables[name], column, name, filters)
      if advice then return name, advice end
    end
  end
  return name, columns[1] and columns[1].json and DOCUMENT:format(columns[1].name) or NARROW
end

return M
