-- Checks the form of an access rule, as fsm.declare, api.access and routes have them. This is
-- replicated code, so its messages must not depend on the order of a table.
local declaration = require "moonclave.sandbox.declaration"

local M = {}

local NAME_MAX = 64 -- of a token, as in src/replicated/request/access.h
local FORM = 'write it as { callers = { "billing", "agent-*" } }'

---The rank of each word. A word with a lower rank admits more callers.
M.LEVELS = { public = 1, user = 2, read = 3, write = 4, operate = 5, admin = 6, internal = 7 }

local function is_list_of_strings(list)
  if not declaration.is_list(list) then return false end
  for _, item in ipairs(list) do
    if type(item) ~= "string" then return false end
  end
  return true
end

local function objection_to_callers(rule)
  local fields = declaration.names_of(rule)
  if not fields or not is_list_of_strings(rule.callers) then
    return "needs a list of names in `callers`: " .. FORM
  end
  for _, field in ipairs(fields) do
    if field ~= "callers" then return ("has the unknown field `%s`: %s"):format(field, FORM) end
  end
  if not rule.callers[1] then return 'lists no callers: add a name, or use "admin"' end
  for _, pattern in ipairs(rule.callers) do
    local name = pattern:match "^([A-Za-z0-9_-]+)%*?$"
    if not name or #name > NAME_MAX then
      local text = "has the invalid caller `%s`: write the name of a token "
        .. "(1 to %d letters, digits, - and _), or the start of a name followed by *"
      return text:format(pattern, NAME_MAX)
    end
  end
end

---Returns what is wrong with a rule, as the rest of a sentence about it, or nil if it is valid.
function M.objection(rule)
  if type(rule) == "table" then return objection_to_callers(rule) end
  if not M.LEVELS[rule] then
    return "is not one of public, user, read, write, operate, admin and internal, "
      .. "or a table with `callers`"
  end
end

return M
