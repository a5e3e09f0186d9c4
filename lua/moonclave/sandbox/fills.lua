-- Checks the options `fill`, `fill_from` and `computed` of columns, for schema.lua. The machine has
-- replaced each `fill` and `computed` by a boolean, which says whether it was a function
-- (src/replicated/fsm/sql/fill_functions.c).
local declaration = require "moonclave.sandbox.declaration"

local fail = declaration.fail

local M = {}

local function inputs_of(place, list, declared, columns)
  local inputs = declaration.list_of(place, list, columns)
  for _, name in ipairs(inputs) do
    if type(declared[name]) == "table" and declared[name].fill then
      fail(place, ": the column `%s` has a fill itself, so it may have no value yet", name)
    elseif type(declared[name]) == "table" and declared[name].computed then
      fail(place, ": the column `%s` is computed, so it may have no value yet", name)
    end
  end
  return inputs
end

local function check_computed(place, options)
  if not options.computed then
    fail(place, ".computed must be a function that gets a row, and returns the column's value")
  end
  for _, other in ipairs { "default", "fill", "fill_from" } do
    if options[other] ~= nil then fail(place, " is computed, so it cannot have a %s", other) end
  end
  if options.on_delete == "set_null" then
    fail(place, ' is computed, so it cannot have on_delete = "set_null"')
  end
end

-- Adds the options of the table `declared` to `result`, which has its checked columns and key.
function M.declare(place, declared, result)
  local columns = declaration.by_name(result.columns)
  for _, column in ipairs(result.columns) do
    local options, at = declared.columns[column.name], place .. ".columns." .. column.name
    if type(options) == "table" and options.computed ~= nil then
      check_computed(at, options)
      column.computed = true
    elseif type(options) == "table" and (options.fill ~= nil or options.fill_from ~= nil) then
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
    if columns[name].computed then
      fail(place, ".key: the column `%s` cannot be computed", name)
    end
  end
end

local WRITABLE = "the column %s cannot become computed, because that would overwrite the values "
  .. "that commands have written: give the computed column another name"
local UNCHECKED = "the computed column %s may not be current, because its table is dormant: first "
  .. "deploy a version in which it is still computed"

-- Checks `computed` in the change between `was`, a column of the table `old`, and `column`.
function M.compare(path, old, was, column, note)
  if was.computed and old.dormant and was.optional and not column.optional then
    return note("rejected", UNCHECKED .. " and optional", path)
  end
  if was.computed == column.computed then return end
  if column.computed then return note("rejected", WRITABLE, path) end
  if old.dormant then return note("rejected", UNCHECKED, path) end
  note("changes", "makes the computed column %s an ordinary one", path)
end

return M
