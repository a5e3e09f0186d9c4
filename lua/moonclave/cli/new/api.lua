-- @NAME@: the HTTP routes, and a task.
-- A handler is a coroutine: command and query look like ordinary calls, and wait for the cluster.
-- Without this file every command and query is still served: POST /v1/command/add, GET
-- /v1/query/get.
local cluster = require "moonclave.cluster"
local http = require "moonclave.http"

---@type table<string, moonclave.handler>
local routes = {}
---@type moonclave.api
local api = { routes = routes, tasks = {} }

-- Who may call what, once the cluster has a secret. By default, queries and GET routes need a token
-- with the role read, and the rest needs write. `["GET /items"] = "public"` would open that route
-- to everybody. `moonclave check .` prints all rules.
api.access = {
  summary = "internal", -- only for the task below: the webhook's URL may contain a secret
}

-- The HTTP response for what command and query return. A raised error is sent with its status (503:
-- certainly not done; 504: may or may not be done), but only operators see the text of a Lua error.
local function answer(result, err)
  if err then error(err) end
  return 200, result
end

-- The body is {"count": 3}; the path names the item. relay is command, with the command's result as
-- the response.
local function change(command)
  return function(request)
    local body, err = request:json()
    if err then return answer(nil, err) end
    local count = type(body) == "table" and body.count or nil
    return cluster.relay(command, { name = request.params.name, count = count })
  end
end

routes["POST /items/:name/add"] = change "add"
routes["POST /items/:name/take"] = change "take"

-- The read is linearizable, unless the client asks for ?consistency=stale.
routes["GET /items/:name"] = function(request)
  return answer(
    cluster.query(
      "get",
      { name = request.params.name },
      { consistency = request.query.consistency }
    )
  )
end

-- ?limit=10, and &after=LAST_NAME for the next page. fsm.arguments checks them, and makes a number
-- of the limit.
routes["GET /items"] = function(request)
  local range = { after = request.query.after, limit = request.query.limit }
  return answer(cluster.query("list", range, { consistency = request.query.consistency }))
end

-- A task runs on the leader, and starts again if it raises. If the app's config has a `webhook`,
-- this task tells that URL how many kinds of items are in stock, whenever the number changes.
function api.tasks.report(task)
  for summary in task:live "summary" do
    if not summary.webhook then return end
    local response = assert(
      http.request { url = summary.webhook, method = "POST", json = { kinds = summary.kinds } }
    )
    -- Any 2xx is a success. After an error the task starts again, and reports the current number.
    assert(response.status // 100 == 2, "the webhook answered " .. response.status)
  end
end

return api
