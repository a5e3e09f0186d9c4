---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In api.lua

Handlers and tasks are ordinary Lua 5.4, without `os.exit` and `os.setlocale`. `require` also finds
a node's own rocks.
]]

---What api.lua returns. The names of routes are "METHOD /path/:parameter/*rest". If several match,
---the most literal one is used. GET routes also serve HEAD. "GET /*rest" does not hide the node's
---own paths (/v1/status, /metrics ...); a route replaces one of them only if it names the path.
---@class moonclave.api
---@field routes? table<string, moonclave.handler>
---@field start? fun(config: table)  called in each worker after loading, before the first request
---@field tasks? table<string, fun(task: moonclave.task)>  run on the leader only
---@field stop? fun()                called when a newer version takes over, or the node stops
---@field on_event? fun(event: moonclave.event) called for events of this node, after loading. It
---  cannot wait
---@field globals? string[] the globals that handlers and tasks may set. Setting another one raises
---  an error
---@field authenticate? fun(request: moonclave.request): moonclave.user?, moonclave.error? says
---  which of [the app's users](users.md) sends an HTTP request that has no token of the cluster;
---  nil: nobody. It may wait, and rejects with `error { code = "unauthorized" }`
---@field access? table<string, moonclave.role|"public"|"user"|"internal"> says
---  [who may call what](security.md#access-rules). A key is a command, a query, a route,
---  "GET /prefix/*", "MODULE.*", "*" for all of the app's own commands and queries, or SUBSCRIBE
---  for subscriptions on the Redis port. A key that covers nothing is an error. The rules apply to
---  clients, not to the app's own handlers, tasks and timers
---@field cors? { origins: string[], credentials?: boolean, headers?: string[], expose?: string[] }
---  lets pages of these origins use the app, with cookies if `credentials`. They may also send
---  `headers`, and read the headers of `expose`
---@field require_key? true|string[] the commands and routes that HTTP clients must call with an
---  Idempotency-Key, as in { "pay", "POST /orders" }. true: all commands, and all routes except for
---  GET, HEAD and OPTIONS. A command may have a session instead. Like `access`, it does not apply
---  to the commands that the app's own handlers send
---@field secrets? string[] the names that moonclave.secret may be given. Each node must have all of
---  them

---@alias moonclave.role "read"|"write"|"operate"|"admin"

---[Who has made a call](security.md#identifying-the-caller). The role "internal" stands for the app itself,
---as in timers and tasks. On a node without a secret, clients are admins with an empty name, except
---for the users and visitors of an app with api.authenticate.
---@class moonclave.caller
---@field role moonclave.role|"user"|"anonymous"|"internal"
---@field name string the name of the token, the id of the user, "operator" for the secret, or ""

---A user of the app: plain data of at most 4 KiB, with any fields besides these. Each of its
---commands logs a copy.
---@class moonclave.user
---@field id string         1 to 255 bytes
---@field expires? integer in milliseconds since 1970: the user's requests and streams are rejected
---  from then on

---Handles one request, in its own coroutine. It runs in a worker process, whose other handlers wait
---while it computes or blocks. After api_stall_ms (5 s) without a wait, the worker is replaced, and
---all requests that it has begun fail. A handler waits in cluster.command, cluster.query and sleep;
---or in coroutine.yield(), until a callback of luv resumes it.
---
---It returns the status, the body and headers. A table is sent as JSON. A string is sent as
---text/plain or as bytes, depending on its content, unless the headers have a content-type. So a
---page needs `["content-type"] = "text/html"`.
---
---With the status 200 and no headers, the body may be [a stream](users.md#streams-from-a-handler):
---the iterator of cluster.live, or a function that gets `send(data, { event = ..., id = ... })`.
---
---error{ code = "sold_out", status = 410, message = "none left" } is sent to the client; without a
---status, the status is that of cluster.http_status. So assert(cluster.command(...)) passes errors
---on. Any other error is 500, and is logged. Below the role operate, a client gets no text or
---traceback of a command_failed: they are logged, too.
---@alias moonclave.handler fun(request: moonclave.request): integer, any, table<string,
---  string|number|string[]>?

---A task starts when its node leads and is ready, in one worker. It is cancelled where it waits:
---when the node no longer leads, at a deploy, when its worker is replaced and when the node stops.
---Its to-be-closed variables are closed then, and cannot wait. A task that raises starts again
---after a pause, which doubles from 100 ms to 30 s. A task that returns runs again when the tasks
---next start. `moonclave status` and `health` show the tasks.
---
---Every command that a task sends with cluster.command is fenced: it is applied before any command
---of a later leader, or never. HTTP requests are not fenced: send task.term, or an id of the job,
---for the server to check. A task has no role, so it cannot use cluster.admin.
---@class moonclave.task
---@field name string
---@field term integer  in which this node leads, as in ctx.term

---An event of this node. `moonclave help monitoring/events` lists the types and their data.
---@class moonclave.event
---@field id integer       increases by one; starts again when the node restarts
---@field type string      "leader", "configuration", "disk_full" ...
---@field node string      this node's id
---@field time_ms integer  the node's wall clock
---@field data table

---@class moonclave.request
---@field method string                  "GET"; "HEAD" if a GET route serves one
---@field path string                    as sent, not decoded
---@field params table<string, string>   percent-decoded: any bytes
---@field query table<string, string>    decoded; the last of equal names
---@field headers table<string, string>  names in lower case; equal names as one list
---@field cookies table<string, string>  percent-decoded; the first of equal names
---@field body string                    any bytes; gzip is unpacked
---@field address string the client's address without a port: "127.0.0.1"; see --trusted-proxies
---@field caller moonclave.caller who sends the request. The handler's commands and queries get it
---  as ctx.caller
---@field user? moonclave.user from api.authenticate. The handler's commands and queries get it as
---  ctx.user
local request = {}

---The body as JSON. An absent or null value is nil, bytes are {"$bytes": base64}. nil and an error
---if it is not JSON.
---@return any value
---@return moonclave.error? err
function request:json() end

---Waits for at least this many milliseconds. Other handlers run meanwhile.
---@param ms number
function sleep(ms) end

---@class moonclave.global
moonclave = {}

---JSON's null, as in fsm.lua. The global `null` is the same value.
---@type userdata
moonclave.null = nil

---Returns one of api.secrets: the node's environment variable of that name, or else that file in
---the folder of `start --app-secrets`. It can be called while api.lua loads. In `check` and the dry
---run of `deploy` it is a stand-in.
---@param name string  capitals, digits and _
---@return string
function moonclave.secret(name) end

---@class moonclave.cookie.options
---@field max_age_s? integer  without it, the cookie ends with the browser's session
---@field path? string  ("/")
---@field domain? string  also send it to the subdomains of this domain
---@field same_site? "Strict"|"Lax"|"None"  ("Lax")
---@field secure? boolean  false: also send it over plain HTTP
---@field http_only? boolean  false: scripts of the page may read it

---Returns the value for a header Set-Cookie: `return 204, nil, { ["set-cookie"] =
---moonclave.cookie("a", "1") }`. Bytes that a cookie cannot hold are percent-encoded. It raises an
---error for a cookie that browsers would drop.
---@param name string
---@param value? string  nil removes the cookie
---@param options? moonclave.cookie.options
---@return string
function moonclave.cookie(name, value, options) end

---The same as `key` in fsm.lua.
---@param ... string|number
---@return string
function moonclave.key(...) end

---The same as `unkey` in fsm.lua.
---@param key string
---@return string|number ...
function moonclave.unkey(key) end

---Marks a table as a JSON object. Without the mark, a table that is empty or has the keys 1..n is
---sent as an array.
---@generic T: table
---@param table? T
---@return T
function moonclave.object(table) end

---Marks a table as a JSON array, so that a module can serve both fsm.lua and api.lua.
---@generic T: table
---@param table? T
---@return T
function moonclave.array(table) end
