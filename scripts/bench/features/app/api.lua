-- The routes and the action of `make bench WHAT=features`. Each route only passes a call on.
local base64 = require "moonclave.base64"
local cluster = require "moonclave.cluster"
local crypto = require "moonclave.crypto"
local types = require "moonclave.types"

local PERSON = {
  id = "integer",
  name = "string",
  email = "string",
  team = "integer",
  cents = "integer",
  note = "string",
}

---@type table<string, fun(request: table): integer, any>
local handlers = {}

handlers.query = function(request)
  return 200, cluster.query(request.params.name, assert(request:json()))
end

handlers.put = function(request) return 200, cluster.command("put", assert(request:json())) end

handlers.put_typed = function(request) return 200, cluster.command("put", request.data) end

handlers.follow = function()
  return 200,
    function(send)
      for result in cluster.live("get", { key = "k" }) do
        send(result)
      end
    end
end

handlers.upload = function(request)
  return 200, { bytes = #(request.data and request.data.file or request.body) }
end

handlers.encode = function(request)
  local encode = request.params.as == "hex" and crypto.hex or base64.encode
  return 200, { bytes = #encode(request.body) }
end

return {
  routes = {
    ["POST /encode/:as"] = handlers.encode,
    ["GET /follow"] = handlers.follow,
    ["POST /raw"] = handlers.upload,
    ["POST /form"] = { multipart = { file = "bytes" }, handler = handlers.upload },
    ["POST /query/:name"] = handlers.query,
    ["POST /put"] = handlers.put,
    ["POST /put_typed"] = {
      body = { key = "string", value = types.list(PERSON) },
      handler = handlers.put_typed,
    },
  },
  ---@type table<string, fun(input: any): integer>
  actions = { measure = function(input) return #input end },
}
