-- The store's HTTP routes. A handler is a coroutine: cluster.command and cluster.query look like
-- ordinary calls, and wait for the cluster. If one fails, `assert` raises its error, which becomes
-- the response. After status 503 the request was certainly not applied; after 504 it may have been.
local cluster = require "moonclave.cluster"
local page = require "page"

local api = { routes = {}, access = { ["POST /config"] = "operate" } }
local routes = api.routes

local function reject(code, message) error { code = code, message = message } end

-- Returns the request's body, which must be a JSON object.
local function fields(request)
  local body, err = request:json()
  if err then error(err) end
  if type(body) ~= "table" then reject("bad_request", "the body is a JSON object") end
  return body
end

-- The read is linearizable, unless the client asks for ?consistency=stale.
local function query(request, name, arguments)
  local options = { consistency = request.query.consistency }
  local result, err = cluster.query(name, arguments, options)
  if err then error(err) end
  return result
end

routes["PUT /kv/:key"] = function(request)
  return 200, assert(cluster.command("put", { key = request.params.key, value = request.body }))
end

routes["GET /kv/:key"] = function(request)
  local item = query(request, "get", { key = request.params.key })
  if not item then reject("not_found", "there is no such key") end
  -- The type is never text/html, because browsers must not run what clients have stored.
  local kind = utf8.len(item.value) and "text/plain; charset=utf-8"
    or "application/octet-stream"
  return 200, item.value, { ["x-revision"] = item.revision, ["content-type"] = kind }
end

routes["DELETE /kv/:key"] = function(request)
  return 200, assert(cluster.command("delete", { key = request.params.key }))
end

routes["POST /kv/:key/append"] = function(request)
  return 200,
    assert(cluster.command("append", { key = request.params.key, value = request.body }))
end

-- The body is {"expected": "a" or null, "value": "b"}. Status 409 comes with the current value.
routes["POST /kv/:key/cas"] = function(request)
  local change = fields(request)
  local args = { key = request.params.key, expected = change.expected, value = change.value }
  return 200, assert(cluster.command("cas", args))
end

-- The parameters are as in ?prefix=a&limit=10, and &after=LAST_KEY for the next page.
routes["GET /kv"] = function(request)
  local limit = math.tointeger(tonumber(request.query.limit or 100))
  if not limit or limit < 1 then reject("bad_request", "limit is a whole number from 1") end
  local range = {
    prefix = request.query.prefix,
    after = request.query.after,
    limit = math.min(limit, 1000),
  }
  return 200, query(request, "list", range)
end

routes["GET /inspect"] = function(request)
  local items = query(request, "list", { limit = 1000 })
  return 200, page(items, cluster.status()), { ["content-type"] = "text/html; charset=utf-8" }
end

-- The body is {"id": "n4", "action": "ADD", "address": "127.0.0.1:5004"}; or "REMOVE". Start a new
-- node with --join.
routes["POST /config"] = function(request)
  local change = fields(request)
  local action = ({ ADD = "add", REMOVE = "remove" })[change.action]
  if not action then reject("bad_request", "action is ADD or REMOVE") end
  return 200, assert(cluster.admin(action, { id = change.id, address = change.address }))
end

routes["POST /store"] = function(request)
  local item = fields(request)
  return 200, assert(cluster.command("put", { key = item.key, value = item.value }))
end

routes["DELETE /delete"] = function(request)
  local item = fields(request)
  return 200, assert(cluster.command("delete", { key = item.key }))
end

return api
