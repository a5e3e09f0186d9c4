-- Each route parses one part of a request and does nothing else, so that the app's own code adds
-- almost nothing to the measured work.
local http = require "moonclave.http"
local jwt = require "moonclave.jwt"

local api = { routes = {}, cors = { origins = { "https://shop.example" } } }

-- The private key was discarded, so every token is rejected after its signature was checked.
local verify = jwt.verifier {
  key = [[
-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAERGAougXdG5ZnjlG8wV2DR34cHBIz
DBYozBGKHeH/bAuUmknCNy+zmtO7a1VfW5x3VLZCUyI6B0sGU3d4dzpabw==
-----END PUBLIC KEY-----]],
}

function api.authenticate(request)
  local name = (request.headers.authorization or ""):match "^User (.+)"
  if name then return { id = name } end
  return verify(request)
end

local function route(pattern, parse, limits)
  local function handler(request) return parse(request) and 204 or 400 end
  api.routes[pattern] = { access = "public", handler = handler, limits = limits }
end

route("GET /search", function(request) return request.query.q end)
route("GET /cookies", function(request) return request.cookies.c1 end)
route("POST /form", function(request) return http.parse_query(request.body) end)
route("POST /multipart", http.parse_multipart)
route("POST /upload", function(request) return #request.body > 0 end, { body_bytes = 1 << 20 })

return api
