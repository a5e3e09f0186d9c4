-- The routes of the fuzz target `public`. Their headers tell fuzz.c whom the node has let in.
local cluster = require "moonclave.cluster"

local api = { routes = {}, token_header = "x-token" }
api.cors = { origins = { "https://app.example" }, credentials = true, headers = { "x-trace" } }

-- The credentials are NAME.sesame, as a bearer token or as the cookie `session`.
function api.authenticate(request)
  local given = request.headers.authorization or request.cookies.session
  if not given then return nil end
  local id = given:match "(%w%w?%w?)%.sesame$"
  if not id then error { code = "unauthorized", message = "wrong credentials" } end
  return { id = id }
end

local function describe(request)
  return { ["x-user"] = request.user and request.user.id, ["x-address"] = request.address }
end

local function hello(request) return 200, "hello", describe(request) end

api.routes["GET /hello"] = { access = "public", handler = hello }
api.routes["GET /limited"] =
  { access = "public", limits = { rate_per_node = 1 }, handler = hello }

api.routes["GET /live"] = {
  access = "public",
  handler = function(request) return 200, cluster.live "count", describe(request) end,
}

api.routes["POST /notes"] = {
  access = "user",
  body = { text = { type = "string", max = 100 } },
  handler = function(request)
    return 200, cluster.command("note", request.data), describe(request)
  end,
}

api.routes["GET /hidden"] = {
  access = "operate",
  handler = function() return 200, "for-operators" end,
}

return api
