-- The HTTP routes of @NAME@. This file is optional, because every command and query already has a
-- URL, such as POST /v1/command/add or GET /v1/query/get.
--
-- Once the cluster has a secret, every request needs a token. `moonclave check .` prints the access
-- rules, and `moonclave help security` explains how to change them.
local cluster = require "moonclave.cluster"

---@type moonclave.api
local api = { routes = {} }

-- Returns a route that sends a command. The request's body is JSON, such as {"count": 3}.
local function change(command)
  return {
    body = { count = "integer" },
    handler = function(request)
      local args = { name = request.params.name, count = request.data.count }
      -- If the command is rejected, this call raises its error, which becomes the response.
      return 200, cluster.command(command, args)
    end,
  }
end

api.routes["POST /items/:name/add"] = change "add"
api.routes["POST /items/:name/take"] = change "take"

api.routes["GET /items/:name"] = function(request)
  return 200, cluster.query("get", { name = request.params.name })
end

api.routes["GET /items"] = {
  query = { after = "string?", limit = "integer?" },
  handler = function(request) return 200, cluster.query("list", request.query) end,
}

return api
