-- Checks the options `fill` and `fill_from` of columns, for schema.lua. The machine has replaced
-- each `fill` by a boolean, which says whether it was a function (src/script/fsm/sql/fills.c).
local declaration = require "moonclave.sandbox.declaration"

local fail = declaration.fail

local M = {}

local LEVEL = 3

-- Returns the options of a column at a compatibility level, as a text for check_options.
function M.column_options(level)
  local own = (level or LEVEL) >= LEVEL and "fill, fill_from, " or ""
  return ("type, default, %sreferences, on_delete and renamed_from"):format(own)
end

local function inputs_of(place, list, declared, columns)
  local inputs = declaration.list_of(place, list, columns)
  for _, name in ipairs(inputs) do
    if type(declared[name]) == "table" and declared[name].fill then
      fail(place, ": the column `%s` has a fill itself, so it may have no value yet", name)
    end
  end
  return inputs
end

-- Adds the options of the table `declared` to `result`, which has its checked columns and key.
function M.declare(place, declared, result)
  local columns = declaration.by_name(result.columns)
  for _, column in ipairs(result.columns) do
    local options, at = declared.columns[column.name], place .. ".columns." .. column.name
    if type(options) == "table" and (options.fill ~= nil or options.fill_from ~= nil) then
      if not options.fill then
        fail(at, ".fill must be a function that gets a row, and returns the column's value")
      end
      if column.default ~= nil then fail(at, " cannot have both a default and a fill") end
      column.fill = true
      if options.fill_from ~= nil then
        column.fill_from =
          inputs_of(at .. ".fill_from", options.fill_from, declared.columns, columns)
      end
    end
  end
  for _, name in ipairs(result.key) do
    if columns[name].fill then fail(place, ".key: the column `%s` cannot have a fill", name) end
  end
end

return M
