-- Prints the declaration of the tables that an app lacks for an import, and the command that then
-- loads the file. text.lua and sqlite.lua decide what the tables look like.
--
-- The user pastes the declaration into a program, so text from the file appears in it only as a
-- valid name, or with escapes in a comment.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local names = require "moonclave.cli.import.names"
local printer = require "moonclave.base.printer"
local schemas = require "moonclave.sandbox.schema"

---@class ProposedColumn
---@field name string
---@field type string without a `?`
---@field optional? boolean
---@field references? string
---@field on_delete? string
---@field remark? string

---@class ProposedTable
---@field name string
---@field columns ProposedColumn[] in the order of the file
---@field key string[]
---@field indexes? { name: string, unique: boolean?, ignore_case: boolean?, [integer]: string }[]
---@field remarks? string[]

local M = {}

--- Returns a valid name of a table for each text. SQLite reserves some that a column may have.
---@param texts string[]
---@return string[]
function M.table_names(texts)
  local proposed = names.propose(texts)
  for i, name in ipairs(proposed) do
    local simplest = { columns = { id = "integer" }, key = { "id" } }
    local is_allowed = pcall(schemas.declare, { tables = { [name] = simplest } })
    if not is_allowed then proposed[i] = name:gsub("_", "") end
  end
  return proposed
end

--- Returns a remark with the name in the file, if the proposed name does not show it.
---@param name string
---@param text string
---@return string?
function M.origin(name, text)
  return name:find "_%d+$" and names.key(text) ~= names.key(name) and printer.line(text) or nil
end

--- Gives a table a key that its file lacks, so that the import numbers the rows.
---@param proposed ProposedTable
---@param texts string[] the names in the file, none of which may match the key
function M.add_key(proposed, texts)
  local name, count = "id", 0
  while next((names.match(texts, { name }))) do
    name, count = count == 0 and "row_number" or "row_number_" .. count, count + 1
  end
  local remark = "The import numbers the rows."
  table.insert(proposed.columns, 1, { name = name, type = "integer", remark = remark })
  proposed.key = { name }
end

---@param list string[]
---@return string
local function strings(list) return '"' .. table.concat(list, '", "') .. '"' end

---@param column ProposedColumn
---@return string
local function type_of(column)
  local text = strings { column.type .. (column.optional and "?" or "") }
  if not column.references then return text end
  local action = column.on_delete and ", on_delete = " .. strings { column.on_delete } or ""
  return ('{ type = %s, references = "%s"%s }'):format(text, column.references, action)
end

---@param proposed ProposedTable
---@return string
local function declaration_of(proposed)
  local lines = {}
  local function add(text, ...) lines[#lines + 1] = text:format(...) end
  local function comment(remark) return "-- " .. format.printable(remark):gsub("%s", " ") end

  for _, remark in ipairs(proposed.remarks or {}) do
    add("%s", comment(remark))
  end
  add("%s = {\n  columns = {", printer.path { "fsm", "sql", "tables", proposed.name })
  for _, column in ipairs(proposed.columns) do
    local remark = column.remark and " " .. comment(column.remark) or ""
    add("    %s = %s,%s", printer.path { column.name }, type_of(column), remark)
  end
  add("  },\n  key = { %s },", strings(proposed.key))

  for i, index in ipairs(proposed.indexes or {}) do
    if i == 1 then add "  indexes = {" end
    local options = (index.unique and ", unique = true" or "")
      .. (index.ignore_case and ", ignore_case = true" or "")
    add("    %s = { %s%s },", index.name, strings(index), options)
    if i == #proposed.indexes then add "  }," end
  end
  return table.concat(lines, "\n") .. "\n}"
end

--- Returns a table as a node would have it in its schema. Raises an error if it exceeds a limit.
---@param proposed ProposedTable without references
---@return table
function M.declared(proposed)
  if #proposed.columns > schemas.COLUMNS_MAX then
    local text = "the table %s would have %d columns, but the limit is %d: leave some out with "
      .. "--ignore-columns. Nothing was imported"
    fail("bad_request", text, proposed.name, #proposed.columns, schemas.COLUMNS_MAX)
  end
  local fsm = { sql = { tables = {} } }
  assert(load(declaration_of(proposed), "=declaration", "t", { fsm = fsm }))()
  return schemas.declare(fsm.sql).tables[proposed.name]
end

---@param options table
---@return string
local function command_of(options)
  local words = { "moonclave import", format.argument((options[1]:gsub("^%-", "./-"))) }
  for _, flag in ipairs(options.flag_rows) do
    local value = options[flag[1]:gsub("-", "_")]
    local is_implied = flag[1] == "format" and options.is_format_implied
    if value and value ~= flag.default and not is_implied then
      words[#words + 1] = "--" .. flag[1]
      words[#words + 1] = value ~= true and format.argument(tostring(value)) or nil
    end
  end
  return table.concat(words, " ")
end

--- Raises the error with the declaration.
---@param tables ProposedTable[]
---@param options table with every flag that the file needs
---@param notes string[] sentences about those flags
function M.raise(tables, options, notes)
  local text = "the app lacks %s for %s, so nothing was imported.\nAdd this to fsm.lua, above "
    .. "`return fsm`:"
  local parts = { text:format(format.plural(#tables, "table"), printer.quote(options[1])) }
  for _, proposed in ipairs(tables) do
    parts[#parts + 1] = declaration_of(proposed)
  end
  collections.append(parts, notes)
  parts[#parts + 1] = "Deploy the app, and then run:\n\n  " .. command_of(options)
  fail("not_found", "%s", table.concat(parts, "\n\n"))
end

return M
