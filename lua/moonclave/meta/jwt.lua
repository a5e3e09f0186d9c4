---@meta moonclave.jwt
-- luacheck: ignore 212 241
--[[
## JSON Web Tokens, in api.lua

`local jwt = require "moonclave.jwt"` checks the tokens of an OpenID provider, and makes and checks
an app's own. The algorithms are RS256, RS384, RS512, PS256, ES256, ES384, EdDSA (also named
Ed25519) and HS256.
]]
local jwt = {}

---For a provider, give `issuer` and `audience`. For tokens of your own, give `secret` or `key`: one
---table then serves for signing and for checking.
---@class moonclave.jwt.options
---@field issuer? string what `iss` must be. A provider's keys are found from this URL, by OpenID
---  discovery
---@field audience? string  what `aud` must be, or contain. Without it, a token must have no `aud`
---@field keys_url? string  of the key set, for a provider without discovery
---@field ca_file? string  the certificates to trust for the provider, in place of the system's
---@field secret? string  for HS256: at least 32 random bytes
---@field key? string  PEM. A public key can only check tokens
---@field algorithm? string the only one to accept, and the one to sign with (the usual one for the
---  key)
---@field key_id? string  `kid` of the tokens that are signed
---@field lifetime_s? number  of the tokens that are signed (3600)
---@field skew_s? number  by how much the clocks may differ (10)
---@field cookie? string the name of a cookie that may have the token, if the request has no bearer
---  token
---@field claims? string[]  claims to copy into the user's table: { "email" }

---Returns a function for api.authenticate, which checks the token of `Authorization: Bearer TOKEN`
---as jwt.verify does. The user's `id` is the claim `sub`, and `expires` is `exp` plus the skew. A
---request without a token is anonymous. So is one with a bad token in the cookie, so that its user
---can sign in again. Other credentials, such as `Basic` or a bearer token without the two dots of a
---JSON Web Token, cause no error, so that the handler of a public webhook can check them.
---@param options moonclave.jwt.options
---@return fun(request: moonclave.request): table?, moonclave.error?
function jwt.verifier(options) end

---Checks a token's signature, `iss`, `aud`, `nbf` and `exp`, which it must have. The error's code
---is "unauthorized", or "unavailable" if the provider's keys cannot be fetched.
---
---Each worker keeps a provider's keys for five minutes, and for a day while the provider is down.
---It fetches them at once for a token with an unknown key, unless it has done so in vain within ten
---seconds. The static program has no HTTP client, and so cannot use a provider.
---@param token string
---@param options moonclave.jwt.options
---@return table? claims
---@return moonclave.error? err
function jwt.verify(token, options) end

---Returns a token with these claims, and with `iat`, `exp`, `iss` and `aud` from the options.
---Anybody who has the token can read its claims.
---@param claims table  { sub = "ada" }
---@param options moonclave.jwt.options
---@return string
function jwt.sign(claims, options) end

return jwt
