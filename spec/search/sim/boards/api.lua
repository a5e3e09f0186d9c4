-- The token "ann.TIME" is the user ann until that time, in milliseconds since 1970.
local api = { access = {} }

local QUERIES = [[board lane tag optional either mine my_board neighbours joined unmatched union
  checked changing lua_board lua_lane]]
for name in QUERIES:gmatch "%S+" do
  api.access[name] = "user"
end

function api.authenticate(request)
  local id, expires = request.headers.authorization:match "^Bearer (%a+)%.(%d+)$"
  return { id = id, expires = tonumber(expires) }
end

return api
