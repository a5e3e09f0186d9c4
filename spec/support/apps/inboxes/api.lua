-- The token "ann" is the user ann, and "ann.TIME" is ann until that time. Other tokens make
-- authenticate misbehave.
-- luacheck: read globals log sleep
local cluster = require "moonclave.cluster"
local api = { routes = {}, access = { ["GET /*"] = "public", ["POST /*"] = "public" } }

local SPECIAL = {
  rejected = function() error { code = "unauthorized", message = "this token is forged" } end,
  down = function() error { code = "unavailable", message = "the key server is down" } end,
  stopping = function() error { code = "shutting_down", message = "this node is stopping" } end,
  unreachable = function() return require("moonclave.http").request { url = "private words" } end,
  sends_headers = function(request)
    return cluster.query("echo", request.headers) and { id = "ann" }
  end,
  raises = function() error "private words" end,
  text = function() return "ann" end,
  text_error = function() return nil, "forged" end,
  no_id = function() return { id = 7 } end,
  not_plain = function() return { id = "ann", greet = print } end,
  huge = function() return { id = "ann", picture = ("x"):rep(5000) } end,
  no_time = function() return { id = "ann", expires = "soon" } end,
  waits = function() sleep(1e9) end,
  slow = function() return sleep(50) or { id = "slow" } end,
  spins = function()
    while true do
    end
  end,
  by_url = function(request) return { id = request.query.as } end,
  by_header = function(request) return { id = request.headers["x-name"] } end,
  session = function()
    local id = cluster.query("session", { token = "session" })
    return id and { id = id }
  end,
}

local calls = 0
function api.authenticate(request)
  local token = (request.headers.authorization or ""):match "^Bearer (.+)"
  if not token then return nil end
  calls = calls + 1
  if SPECIAL[token] then return SPECIAL[token](request) end
  local id, expires = token:match "^([^.]+)%.?(%d*)$"
  return { id = id, expires = tonumber(expires) }
end

api.routes["GET /calls"] = function() return 200, calls end
api.routes["GET /who"] = function(request)
  return 200,
    {
      request.user or "nobody",
      request.caller.role,
      cluster.query "me",
      (cluster.command "caller"),
    }
end
api.routes["POST /say"] = function(request) return 200, cluster.command("say", request:json()) end
api.routes["POST /visit"] = function() return 200, (cluster.command "visit") end
api.routes["POST /sweep"] = function() return 200, cluster.command "sweep" end
api.routes["POST /snapshot"] = function() return 200, cluster.admin "snapshot" end
api.routes["GET /live/:name"] = function(request)
  return 200, cluster.live(request.params.name, request.query)
end
api.routes["GET /events"] = function(request)
  return 200,
    function(send)
      local _ <close> = setmetatable(
        {},
        { __close = function() log("ended", request.query.name) end }
      )
      send("two\nlines", { event = "greeting", id = 1 })
      send { user = request.user and request.user.id }
      if request.query.name == "raises" then error "private words" end
      if request.query.name ~= "returns" then sleep(1e9) end
    end
end

return api
