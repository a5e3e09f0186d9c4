-- Users come from the identity provider in config.lua, or else sign up with a password.
local cluster, config = require "moonclave.cluster", require "config"
local crypto, jwt = require "moonclave.crypto", require "moonclave.jwt"

local api = { routes = {}, access = { ["*"] = "internal" } }
for name in ("here create invite invitations join leave say rooms room messages"):gmatch "%S+" do
  api.access[name] = "user"
end
api.cors = { origins = config.origins }
api.routes["GET /config"] = { access = "public", handler = function() return 200, config end }

local login = config.provider
  or { secret = moonclave.secret "LOGIN_KEY", lifetime_s = 7 * 86400 }
api.authenticate = jwt.verifier(login)
if config.provider then return api end
api.secrets = { "LOGIN_KEY" }

local function text(min) return { type = "string", required = true, min = min } end
local FORM, TOKEN = { name = text(1), password = text(8) }, { token = text(1) }

local function sign_up(request)
  if request.data.name:find "[^%l%d]" then
    error { code = "bad_request", message = "a name has only small letters and digits" }
  end
  local hash = crypto.hash_password(request.data.password)
  local account = { name = request.data.name, hash = hash }
  return 200, assert(cluster.command("sign_up", account, { may_differ = { "hash" } }))
end

local function sign_in(request)
  local attempt = { name = request.data.name, address = request.address }
  local hash = assert(cluster.command("attempt", attempt, { key = false }))
  if crypto.verify_password(request.data.password, hash ~= null and hash or nil) then
    cluster.command("signed_in", attempt, { key = false })
    return 200, { token = jwt.sign({ sub = attempt.name }, login) }
  end
  error { code = "unauthorized", message = "wrong name or password" }
end

api.routes["POST /sign-up"] = { access = "public", body = FORM, handler = sign_up }
api.routes["POST /sign-in"] =
  { access = "public", body = FORM, result = TOKEN, handler = sign_in }
return api
