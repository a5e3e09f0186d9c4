-- The token "ann.TIME" is the user ann until that time, in milliseconds since 1970.
local api = {}

function api.authenticate(request)
  local id, expires = request.headers.authorization:match "^Bearer (%a+)%.(%d+)$"
  return { id = id, expires = tonumber(expires) }
end

return api
