---@meta moonclave.jwt
-- luacheck: ignore 212 241
--[[
## JSON Web Tokens, in api.lua

The module `moonclave.jwt` verifies JSON Web Tokens from an OpenID provider, and signs and verifies
an app's own tokens. It supports the algorithms RS256, RS384, RS512, PS256, ES256, ES384, EdDSA
(also called Ed25519) and HS256.

    local jwt = require "moonclave.jwt"
]]
local jwt = {}

---The options for signing and verifying JSON Web Tokens. For an OpenID provider, set `issuer` and
---`audience`. For your own tokens, set `secret` or `key`, and use the same table to sign and to
---verify.
---@class moonclave.jwt.options
---@field issuer? string The required value of the `iss` claim. A provider's keys are found from
---  this URL by OpenID discovery. With "https://accounts.google.com", Google's other spelling
---  "accounts.google.com" is accepted too, and the claim is returned as you have spelled it.
---@field audience? string The value that the `aud` claim must equal or contain. If you omit it,
---  tokens that have an `aud` claim are rejected.
---@field keys_url? string The URL of the provider's key set (JWKS), if the provider does not
---  support discovery.
---@field ca_file? string The path of a file with the certificates to trust for the provider,
---  instead of the system's certificates.
---@field secret? string The shared secret for HS256, which must be at least 32 random bytes.
---@field key? string A private or public key in PEM format. A public key can verify tokens, but
---  cannot sign them.
---@field algorithm? string The algorithm to sign with, and the only one to accept. By default, it
---  is chosen to suit the key.
---@field key_id? string The `kid` header that `jwt.sign` puts into tokens.
---@field lifetime_s? number The lifetime of the tokens that `jwt.sign` creates, in seconds. The
---  default is 3,600.
---@field skew_s? number The allowed difference between the clocks of the issuer and the node, in
---  seconds. The default is 10.
---@field cookie? string The name of a cookie from which to read the token if the request has no
---  bearer token.
---@field claims? string[] The claims to copy from the token into the user table, as in
---  `{ "email" }`. A token need not have them, so test their values yourself.

---Creates an `api.authenticate` function that verifies the JSON Web Token in the
---`Authorization: Bearer` header. The user's `id` is the token's `sub` claim, and `expires` is its
---`exp` claim plus the allowed clock skew.
---
---The function from `jwt.verifier` treats a request without a token as anonymous. It does the same
---for an invalid token in a cookie, so that the user can sign in again. Other kinds of credentials,
---such as Basic authentication or a bearer token that is not shaped like a JSON Web Token, are
---ignored, so that the handler of a public webhook can check them itself.
---@param options moonclave.jwt.options The provider or key with which to verify tokens.
---@return fun(request: moonclave.request): table?, moonclave.error? authenticate The function to
---  assign to `api.authenticate`.
function jwt.verifier(options) end

---Unstable. Verifies the signature of a JSON Web Token and its `iss`, `aud`, `nbf` and `exp`
---claims. A token without an `exp` claim is rejected.
---
---To verify tokens from an OpenID provider, each process that runs `api.lua` fetches the provider's
---public keys. It caches them for five minutes, or for up to a day while the provider is down. A
---token with an unknown key makes the process fetch the keys again, unless such a fetch was
---unsuccessful within the last ten seconds. The node's log names the signing keys that cannot be
---used, such as RSA keys of fewer than 2,048 bits.
---@param token string The encoded token to verify.
---@param options moonclave.jwt.options The provider or key with which to verify the token.
---@return table? claims The claims of the token, or nil after an error.
---@return moonclave.error? err An error with the code "unauthorized" if the token is invalid, or
---  "unavailable" if the provider's keys cannot be fetched.
function jwt.verify(token, options) end

---Returns a signed JSON Web Token. The claims `iat`, `exp`, `iss` and `aud` are added according to
---the options. The token is not encrypted, so anyone who has it can read its claims.
---@param claims table The claims to include, such as `{ sub = "ada" }`. A string that is not valid
---  UTF-8, an infinity or NaN raises an error.
---@param options moonclave.jwt.options The signing key and the lifetime of the token.
---@return string
function jwt.sign(claims, options) end

return jwt
