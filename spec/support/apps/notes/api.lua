-- The token "ann" is the user ann.
local cluster = require "moonclave.cluster"
local api = { routes = {}, access = { ["GET /*"] = "public" } }

function api.authenticate(request)
  local token = (request.headers.authorization or ""):match "^Bearer (.+)"
  return token and { id = token }
end

api.routes["GET /count"] = function(request)
  return 200,
    cluster.sql(
      "SELECT count(*) AS count, :user AS user FROM notes WHERE owner = :owner",
      { owner = request.query.owner }
    )
end

api.routes["GET /query/:name"] = function(request)
  return 200, cluster.query(request.params.name, request.query, { timeout_ms = 600000 })
end
api.routes["GET /live/:name"] = function(request)
  return 200, cluster.live(request.params.name, request.query)
end

return api
