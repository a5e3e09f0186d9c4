-- Decides whether a client can have chosen the names of the arguments in a handler's calls. If it
-- cannot, an unknown name is certainly a bug of the app (push_reply in src/node/script/api/api.c).
local mark_input_declared = ...
local M = {}

local function has_free_names(declared)
  if not declared then return false end
  for _, field in pairs(declared.fields or {}) do
    if has_free_names(field) then return true end
  end
  return declared.type == "any" or declared.type == "map" or has_free_names(declared.items)
end

---Returns a handler that marks each request which contains only what its route declares.
---@param declared? table the types of the route's input, as checks.lua returns them
function M.wrap(declared, handler)
  declared = declared or {}
  local query, body = declared.query, declared.body or declared.multipart
  if
    not (declared.params or query or body)
    or has_free_names(query)
    or has_free_names(body)
    or body and (body.type == "string" or body.type == "bytes") -- The handler may parse it.
  then
    return handler
  end
  return function(request)
    if (query or request.query_string == "") and (body or request.body == "") then
      mark_input_declared()
    end
    return handler(request)
  end
end

return M
