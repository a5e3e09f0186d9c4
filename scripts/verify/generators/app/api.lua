-- Routes with each kind of body and response.
local ID = { id = "integer" }
local routes = {}

local function echo(request) return 200, request.data end

routes["POST /json"] = { body = ID, result = ID, handler = echo }
routes["POST /form"] = { multipart = ID, result = ID, handler = echo }
routes["GET /last"] = function() return 200, "text" end
routes["DELETE /last"] = { status = 204, handler = function() return 204 end }

return { routes = routes }
