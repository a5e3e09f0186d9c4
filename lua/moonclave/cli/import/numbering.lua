-- Numbers the rows of a file that lacks its table's one integer key. The numbers are 1, 2, ... in
-- the order of the file, so an import that is continued with --from finds the same ones. They say
-- nothing about the rows that the table has, and must therefore never be compared with their keys.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail

local M = {}

---@param declared table
---@param name string
---@return boolean
local function refers_to(declared, name)
  return collections.contains(collections.pluck(declared.columns, "references"), name)
end

--- Returns the column of a table that may be numbered, or nil.
---@param declared table
---@param name string that of the table
---@return string?
function M.column_of(declared, name)
  if declared.key[2] or refers_to(declared, name) then return nil end
  for _, column in ipairs(declared.columns) do
    local has_source = column.references or column.fill or column.computed or column.default
    if column.name == declared.key[1] and column.type == "integer" and not has_source then
      return column.name
    end
  end
end

--- Returns the reason why numbered rows cannot go into a table, or nil.
---@param plan table
---@param name string
---@return string?
local function objection(plan, name)
  if plan.mode and plan.mode ~= "mirror" then
    return ("--mode %s cannot tell which of its rows the table has"):format(plan.mode)
  end
  local rows = plan.from == 1 and plan.existing:count_rows(name)
  if not rows then return nil end
  for child, declared in pairs(plan.sql_tables) do
    if refers_to(declared, name) and plan.existing:count_rows(child) then
      return ("new numbers would give the rows of %s other parents"):format(child)
    end
  end
  if plan.mode then return nil end
  return (
    "its rows are numbered only if the table is empty, or with --mode mirror, which deletes "
    .. "the table's %s"
  ):format(rows)
end

--- Adds a line to the summary of a plan, or raises an error if the table cannot be numbered.
---@param plan table
---@param name string
function M.check(plan, name)
  local key, why = plan.sql_tables[name].key[1], objection(plan, name)
  if why then
    local text =
      "%s lacks the key %s of %s, so %s. Add that column to the file. Nothing was imported"
    fail("conflict", text, plan.file_name, key, name, why)
  end
  local text = "numbers: the rows from 1 on as %s.%s, because the file lacks that key"
  table.insert(plan.notes, text:format(name, key))
end

return M
