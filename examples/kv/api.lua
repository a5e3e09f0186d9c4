-- The store's HTTP routes. A handler is a coroutine: cluster.command and cluster.query look like
-- ordinary calls, and wait for the cluster. A call that fails raises an error, which becomes the
-- response. After status 503 the request was certainly not applied; after 504 it may have been.
local cluster = require "moonclave.cluster"
local page = require "page"

local api = { routes = {} }
local routes = api.routes

-- The read is linearizable, unless the client asks for ?consistency=stale.
local function query(request, name, arguments)
  return cluster.query(name, arguments, { consistency = request.query.consistency })
end

routes["PUT /kv/:key"] = function(request)
  return 200, cluster.command("put", { key = request.params.key, value = request.body })
end

routes["GET /kv/:key"] = function(request)
  local item = query(request, "get", { key = request.params.key })
  if not item then error { code = "not_found", message = "there is no such key" } end
  -- The type is never text/html, because browsers must not run what clients have stored.
  local kind = utf8.len(item.value) and "text/plain; charset=utf-8"
    or "application/octet-stream"
  return 200, item.value, { ["x-revision"] = item.revision, ["content-type"] = kind }
end

routes["DELETE /kv/:key"] = function(request)
  return 200, cluster.command("delete", { key = request.params.key })
end

routes["POST /kv/:key/append"] = function(request)
  return 200, cluster.command("append", { key = request.params.key, value = request.body })
end

-- The body is {"expected": "a" or null, "value": "b"}. Status 409 comes with the current value.
routes["POST /kv/:key/cas"] = {
  body = { expected = "bytes?", value = "bytes" },
  handler = function(request)
    request.data.key = request.params.key
    return 200, cluster.command("cas", request.data)
  end,
}

-- The parameters are as in ?prefix=a&limit=10, and &after=LAST_KEY for the next page.
routes["GET /kv"] = {
  query = {
    prefix = "bytes?",
    after = "bytes?",
    limit = { type = "integer", default = 100, min = 1 },
    consistency = "string?",
  },
  handler = function(request)
    local asked = request.query
    local range =
      { prefix = asked.prefix, after = asked.after, limit = math.min(asked.limit, 1000) }
    return 200, query(request, "list", range)
  end,
}

routes["GET /inspect"] = function(request)
  local items = query(request, "list", { limit = 1000 })
  return 200, page(items, cluster.status()), { ["content-type"] = "text/html; charset=utf-8" }
end

-- The body is {"id": "n4", "action": "ADD", "address": "127.0.0.1:5004"}; or "REMOVE". Start a new
-- node with --join.
routes["POST /config"] = {
  access = "operate",
  body = {
    id = "string",
    action = { type = "string", one_of = { "ADD", "REMOVE" } },
    address = "string?",
  },
  handler = function(request)
    local change = request.data
    return 200,
      cluster.admin(change.action:lower(), { id = change.id, address = change.address })
  end,
}

routes["POST /store"] = {
  body = { key = "bytes", value = "bytes" },
  handler = function(request) return 200, cluster.command("put", request.data) end,
}

routes["DELETE /delete"] = {
  body = { key = "bytes" },
  handler = function(request) return 200, cluster.command("delete", request.data) end,
}

return api
