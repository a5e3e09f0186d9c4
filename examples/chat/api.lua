-- Users come from the identity provider in config.lua, or else sign up with a password.
local cluster, config = require "moonclave.cluster", require "config"
local crypto, jwt = require "moonclave.crypto", require "moonclave.jwt"

local api = { routes = {} }
api.cors = { origins = config.origins }
api.routes["GET /config"] = { access = "public", handler = function() return 200, config end }

local login = config.provider
  or { secret = moonclave.secret "LOGIN_KEY", lifetime_s = 7 * 86400 }
login.claims = { "auth_time" } -- fsm.lua compares it with the time of the user's last sign-out.
api.authenticate = jwt.verifier(login)
if config.provider then return api end
api.secrets = { "LOGIN_KEY" }

local FORM = { name = { type = "string", min = 1 }, password = { type = "string", min = 8 } }

local function sign_up(request)
  if request.data.name:find "[^%l%d]" then
    error { code = "bad_request", message = "a name has only small letters and digits" }
  end
  local person =
    { name = request.data.name, hash = crypto.hash_password(request.data.password) }
  -- If the client retries, the hash has another salt.
  return 200, cluster.command("sign_up", person, { may_differ = { "hash" } })
end

local function sign_in(request)
  local attempt = { name = request.data.name, address = request.address }
  local hash = cluster.command("attempt", attempt, { key = false })
  if crypto.verify_password(request.data.password, hash) then
    local time = cluster.command("signed_in", attempt, { key = false })
    return 200, { token = jwt.sign({ sub = attempt.name, auth_time = time }, login) }
  end
  error { code = "unauthorized", message = "wrong name or password" }
end

api.routes["POST /sign-up"] = { access = "public", body = FORM, handler = sign_up }
api.routes["POST /sign-in"] =
  { access = "public", body = FORM, result = { token = "string" }, handler = sign_in }
return api
