-- The routes of realistic.lua.
local cluster = require "moonclave.cluster"

local DATE = "!%Y-%m-%dT%H:%M:%SZ"
local routes = {}

routes["POST /documents"] = function(request)
  local document = assert(request:json())
  return 200, cluster.command("store", document)
end

routes["GET /articles"] = function(request)
  local articles = cluster.query("articles", { from = tonumber(request.query.from) })
  for _, article in ipairs(articles) do
    article.created = os.date(DATE, article.created)
    article.updated = os.date(DATE, article.updated)
  end
  return 200, articles
end

return { routes = routes }
