-- The routes and actions of growth.lua.
local cluster = require "moonclave.cluster"
local size = require "size"

local routes, actions = {}, {}

routes["GET /notes/:key"] = function(request) return 200, { key = request.params.key } end

routes["POST /notes"] = {
  body = { key = "string", value = "string" },
  handler = function(request) return 200, { key = cluster.command("put", request.data) } end,
}

for i = 1, size.resources do
  local name = "extra" .. i
  local function calling(call, suffix)
    return function(request)
      return 200, call(name .. suffix, request:json() or { id = request.params.id or 0 })
    end
  end
  routes["POST /" .. name] = calling(cluster.command, "_add")
  routes["DELETE /" .. name .. "/:id"] = calling(cluster.command, "_delete")
  routes["GET /" .. name .. "/:id"] = calling(cluster.query, "_get")
  routes["GET /" .. name] = calling(cluster.query, "_list")
end

function actions.increment(number) return number + 1 end

-- Responds with 2.5 kB, which show how many messages have arrived.
function actions.model(input)
  return { role = "assistant", content = ("%04d "):format(#input.messages):rep(500) }
end

return { routes = routes, actions = size.has_workflows and actions or nil }
