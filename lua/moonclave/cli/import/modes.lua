-- What the rows of an import do to the rows that a table already has:
--
--   no mode   They are inserted. A row that a client writes in the meantime stays.
--   missing   Only those with new keys are inserted.
--   update    They change the columns that the file has.
--   mirror    The table is emptied first, as by the lines of an export.
--   replace   An export says itself which tables it empties. Any other file is accepted only if
--             "update" and "mirror" would have the same result.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local printer = require "moonclave.base.printer"

local LEVEL = 8 -- From this level on, a write may have `insert` or `keep`.

local M = {}

M.CHOICES = "--mode update changes the file's columns, and keeps the other columns and rows. "
  .. "--mode mirror makes the table equal to the file"

--- Returns the columns of a table that the file lacks, except for the computed ones.
---@param plan table
---@param name string
---@return table[]
function M.absent_columns(plan, name)
  local is_absent = collections.set(plan.absent[name] or {})
  return collections.filter(
    plan.sql_tables[name].columns,
    function(column) return is_absent[column.name] and not column.computed end
  )
end

--- Returns the further fields for the writes of a table's rows (fsm/features/import.c), if any.
---@param plan table
---@param name string
---@return table?
function M.write_fields(plan, name)
  if plan.mode == "missing" then return { absent = true } end
  local kept = plan.mode == "update" and M.absent_columns(plan, name) or {}
  if kept[1] then return { keep = collections.pluck(kept, "name") } end
  if plan.mode or plan.emptied[name] ~= nil then return nil end
  return plan.status.level >= LEVEL and { insert = true } or { absent = true }
end

--- Returns the schema against which the rows of the mode "update" are checked. Only a node knows
--- the values that a row keeps, so those columns are optional here, as are the ones with functions.
---@param plan table
---@return table<string, table>
function M.updated_schema(plan)
  local schema = collections.merge({}, plan.sql_tables)
  for name in pairs(plan.absent) do
    local absent = collections.pluck(M.absent_columns(plan, name), "name")
    if absent[1] and plan.status.level < LEVEL then
      local text = "%s lacks the column %s of %s, which --mode update can keep only from level %d "
        .. "on: run `moonclave upgrade finalize`. Nothing was imported"
      fail("version", text, plan.file_name, absent[1], name, LEVEL)
    end

    local is_absent, columns = collections.set(absent), {}
    for i, declared in ipairs(absent[1] and schema[name].columns or {}) do
      local column = collections.merge({}, declared)
      local is_open = is_absent[column.name] or column.fill or column.computed
      if is_open and not collections.contains(schema[name].key, column.name) then
        column.optional, column.default, column.fill, column.computed = true, nil, nil, nil
      end
      columns[i] = column
    end
    if columns[1] then
      schema[name] =
        collections.merge(collections.merge({}, schema[name]), { columns = columns })
    end
  end
  return schema
end

--- Raises an error unless the mode "update" can add a row with the columns that the file has.
---@param plan table
---@param name string
---@param number integer the position of the row
function M.check_new_row(plan, name, number)
  for _, column in ipairs(M.absent_columns(plan, name)) do
    if not (column.optional or column.fill or column.default ~= nil) then
      local text = "%s: %s: %s has no row with this key, and a new row needs the column %s. "
        .. "Nothing was imported"
      fail("bad_request", text, plan.file_name, plan.order:name(number), name, column.name)
    end
  end
end

--- Raises an error if the mode "replace" could mean two things for a finished plan.
---@param plan table
function M.check_replace(plan)
  for _, name in ipairs(plan.from == 1 and printer.sorted_keys(plan.absent) or {}) do
    local overwritten = plan.collisions[name] and plan.collisions[name].count or 0
    local column = overwritten > 0 and M.absent_columns(plan, name)[1]
    if column or plan.existing:has_more_rows(name, overwritten) then
      local text =
        "--mode replace is ambiguous, because %s lacks %s of %s. %s. Nothing was imported"
      local what = column and "the column " .. column.name or "some rows"
      fail("conflict", text, plan.file_name, what, name, M.CHOICES)
    end
  end
end

return M
