local api = { routes = {} }

---@param request table
---@return { id: string }?
function api.authenticate(request)
  local name = (request.headers.authorization or ""):match "^User (.+)"
  return name and { id = name }
end

return api
