-- Builds types for declarations, in fsm.lua, api.lua and tests. Each function returns a plain table
-- in the long form, and leaves its arguments unchanged. Mistakes in the types are reported where
-- they are declared (sandbox/types.lua).
local M = {}

local function shallow_copy(from)
  local copy = {}
  for key, value in pairs(from) do
    copy[key] = value
  end
  return copy
end

-- A misspelled variable is nil, which must not pass for a type.
local function check_type(name, declared)
  if type(declared) ~= "string" and type(declared) ~= "table" then
    error(('types.%s takes a type, such as "string", not %s'):format(name, type(declared)), 3)
  end
end

local function long_form(declared)
  if type(declared) == "string" then return { type = declared } end
  if type(declared.type) == "string" then return shallow_copy(declared) end
  return { type = "record", fields = declared }
end

local function collection(kind)
  return function(items, options)
    check_type(kind, items)
    if options ~= nil and (type(options) ~= "table" or options.type or options.items) then
      error(("types.%s: the options are a table with min, max or default"):format(kind), 2)
    end
    local declared = shallow_copy(options or {})
    declared.type, declared.items = kind, items
    return declared
  end
end

M.list, M.map = collection "list", collection "map"

function M.record(fields, options)
  if type(fields) ~= "table" or options ~= nil and type(options) ~= "table" then
    error(
      'types.record takes fields and options, as in ({ n = "integer?" }, { default = {} })',
      2
    )
  end
  local declared = shallow_copy(options or {})
  declared.type, declared.fields = "record", fields
  return declared
end

function M.optional(declared)
  check_type("optional", declared)
  local optional = long_form(declared)
  if optional.type:sub(-1) ~= "?" then optional.type = optional.type .. "?" end
  return optional
end

function M.patch(record)
  if type(record) ~= "table" or record.type == "list" or record.type == "map" then
    error('types.patch takes a record, such as { title = "string", memo = "string?" }', 2)
  end
  local is_long = record.type == "record" or record.type == "record?"
  local patch = is_long and shallow_copy(record) or { type = "record", fields = record }
  patch.patch = true
  return patch
end

return M
