-- The store's HTTP routes. A handler is a coroutine: relay and query look like ordinary calls, and
-- wait for the cluster. relay sends a command, and returns its result or its error as the response.
local cluster = require "moonclave.cluster"
local page = require "page"

local api = { routes = {}, access = { ["POST /config"] = "operate" } }
local routes = api.routes

-- Makes the HTTP response for what query and admin return. After status 503 the request was
-- certainly not done; after 504 it may have been.
local function answer(result, err)
  if err then return cluster.http_status(err), { error = err } end
  return 200, result
end

local function failure(code, message) return answer(nil, { code = code, message = message }) end

-- Returns the body as a JSON object, or nil and an error if it is not one.
local function fields(request)
  local body, err = request:json()
  if body == nil or type(body) == "table" then return body, err end
  return nil, { code = "bad_request", message = "the body is a JSON object" }
end

-- The read is linearizable, unless the client asks for ?consistency=stale.
local function query(request, name, arguments)
  return cluster.query(name, arguments, { consistency = request.query.consistency })
end

routes["PUT /kv/:key"] = function(request)
  return cluster.relay("put", { key = request.params.key, value = request.body })
end

routes["GET /kv/:key"] = function(request)
  local item, err = query(request, "get", { key = request.params.key })
  if err then return answer(nil, err) end
  if not item then return failure("not_found", "there is no such key") end
  -- The type is never text/html, because browsers must not run what clients have stored.
  local kind = utf8.len(item.value) and "text/plain; charset=utf-8"
    or "application/octet-stream"
  return 200, item.value, { ["x-revision"] = item.revision, ["content-type"] = kind }
end

routes["DELETE /kv/:key"] = function(request)
  return cluster.relay("delete", { key = request.params.key })
end

routes["POST /kv/:key/append"] = function(request)
  return cluster.relay("append", { key = request.params.key, value = request.body })
end

-- The body is {"expected": "a" or null, "value": "b"}. Status 409 comes with the current value.
routes["POST /kv/:key/cas"] = function(request)
  local change, err = fields(request)
  if not change then return answer(nil, err) end
  return cluster.relay(
    "cas",
    { key = request.params.key, expected = change.expected, value = change.value }
  )
end

-- The parameters are as in ?prefix=a&limit=10, and &after=LAST_KEY for the next page.
routes["GET /kv"] = function(request)
  local limit = math.tointeger(tonumber(request.query.limit or 100))
  if not limit or limit < 1 then
    return failure("bad_request", "limit is a whole number from 1")
  end
  local range = {
    prefix = request.query.prefix,
    after = request.query.after,
    limit = math.min(limit, 1000),
  }
  return answer(query(request, "list", range))
end

routes["GET /inspect"] = function(request)
  local items, err = query(request, "list", { limit = 1000 })
  if err then return answer(nil, err) end
  return 200, page(items, cluster.status()), { ["content-type"] = "text/html; charset=utf-8" }
end

-- The body is {"id": "n4", "action": "ADD", "address": "127.0.0.1:5004"}; or "REMOVE". Start a new
-- node with --join.
routes["POST /config"] = function(request)
  local change, err = fields(request)
  if not change then return answer(nil, err) end
  local action = ({ ADD = "add", REMOVE = "remove" })[change.action]
  if not action then return failure("bad_request", "action is ADD or REMOVE") end
  return answer(cluster.admin(action, { id = change.id, address = change.address }))
end

routes["POST /store"] = function(request)
  local item, err = fields(request)
  if not item then return answer(nil, err) end
  return cluster.relay("put", { key = item.key, value = item.value })
end

routes["DELETE /delete"] = function(request)
  local item, err = fields(request)
  if not item then return answer(nil, err) end
  return cluster.relay("delete", { key = item.key })
end

return api
