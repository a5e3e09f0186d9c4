-- Translates the types of fsm.arguments and api.results into the language of types.lua.
local M = {}

function M.translate(old, is_item)
  if type(old) == "string" then old = { type = old } end
  if type(old) ~= "table" or type(old.type) ~= "string" then return old end
  local new = {}
  for option, value in pairs(old) do
    new[option] = value
  end
  new.required, new.nullable = nil, nil
  if old.type == "table" then new.type = old.fields and "record" or "any" end
  if not (old.required or is_item or old.default ~= nil) then new.type = new.type .. "?" end
  new.fields, new.items = M.fields(old.fields), M.translate(old.items, true)
  return new
end

function M.fields(old)
  if type(old) ~= "table" then return old end
  local fields = {}
  for name, field in pairs(old) do
    fields[name] = M.translate(field)
  end
  return fields
end

function M.add_arguments(declare, arguments)
  for name, old in pairs(arguments) do
    declare[name] = declare[name] or {}
    declare[name].arguments = M.fields(old)
  end
end

return M
