-- Users come from the identity provider in config.lua, or else sign up with a password.
local cluster, config = require "moonclave.cluster", require "config"
local crypto, jwt = require "moonclave.crypto", require "moonclave.jwt"

local api = { routes = {}, access = { ["*"] = "internal", ["GET /config"] = "public" } }
for name in ("here create invite invitations join leave say rooms room messages"):gmatch "%S+" do
  api.access[name] = "user"
end
api.cors = { origins = config.origins }
api.routes["GET /config"] = function() return 200, config end

local login = config.provider
  or { secret = moonclave.secret "LOGIN_KEY", lifetime_s = 7 * 86400 }
api.authenticate = jwt.verifier(login)
if config.provider then return api end
api.secrets = { "LOGIN_KEY" }
api.access["POST /sign-up"], api.access["POST /sign-in"] = "public", "public"

local function credentials(request)
  local form = request:json()
  local valid = type(form) == "table"
    and type(form.name) == "string"
    and type(form.password) == "string"
  if valid and form.name:find "^[%l%d]+$" and #form.password >= 8 then
    return form.name, form.password
  end
  local rules = "a name has small letters and digits, and a password at least 8 characters"
  error { code = "bad_request", message = rules }
end

api.routes["POST /sign-up"] = function(request)
  local name, password = credentials(request)
  local hash = crypto.hash_password(password)
  return 200, assert(cluster.command("sign_up", { name = name, hash = hash }))
end

api.routes["POST /sign-in"] = function(request)
  local name, password = credentials(request)
  local attempt = { name = name, address = request.address }
  local hash = assert(cluster.command("attempt", attempt, { key = false }))
  if crypto.verify_password(password, hash ~= null and hash or nil) then
    cluster.command("signed_in", attempt, { key = false })
    return 200, { token = jwt.sign({ sub = name }, login) }
  end
  error { code = "unauthorized", message = "wrong name or password" }
end

return api
