-- Reads the types that api.lua declares for routes, and makes functions that check values.
local native = ...

local M = {}

-- The language is loaded only for an app that needs it.
local function language() return require "moonclave.sandbox.types" end

---Returns the normal form of a type (sandbox/types.lua). Raises an error that names a mistake.
---@param place string where the type is, such as 'api.routes["GET /a"].result'
function M.read(place, declared) return language().read("api.lua: " .. place, declared) end

---Works like M.read, where only a record can stand.
function M.read_record(place, declared)
  return language().read_record("api.lua: " .. place, declared)
end

local function checkers(place, form, ignores_unknown)
  local rules = language().rules { { place = "api.lua: " .. place, form = form } }
  for _, rule in ipairs(rules) do
    rule.ignores_unknown = ignores_unknown
  end
  return native.checker(native.pack { rules = rules })
end

---Returns `check(label, table)` for the normal form of a record. That function converts the table
---in place, and adds defaults. It returns nothing, or a message that begins with `label` and the
---list `fields` for the error. With `ignores_unknown`, it removes unknown names at any depth.
---Raises an error if a default does not have its type.
function M.checker(place, form, ignores_unknown) return (checkers(place, form, ignores_unknown)) end

---Returns `read_form(table)` for the normal form of a record. That function removes the blank
---fields of an HTML form and converts its checkboxes (src/node/script/api/form.h). It returns
---nothing, or the name of a blank field that is ambiguous.
function M.form_reader(place, form) return (select(3, checkers(place, form))) end

---Returns `shape(value)` for the normal form of a result. That function returns a copy with only
---the declared fields, or nil and a message if the value does not have the declared shape.
function M.result_checker(place, form)
  local _, shape = checkers(place, form)
  return function(value)
    local is_plain, packed = pcall(native.pack, value)
    if not is_plain then return nil, packed end
    return shape(packed)
  end
end

return M
