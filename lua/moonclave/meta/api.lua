---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In api.lua

Handlers and tasks are ordinary Lua 5.4, without `os.exit` and `os.setlocale`. `require` also finds installed rocks.
]]

---What api.lua returns. The names of routes are "METHOD /path/:parameter/*rest". If several match, the most literal one
---is used. GET routes also serve HEAD. "GET /*rest" does not hide the node's own paths (/v1/status, /metrics ...); a
---route replaces one of them only if it names the path.
---@class moonclave.api
---@field routes? table<string, moonclave.handler>
---@field start? fun(config: table)  called in each worker after loading, before the first request
---@field tasks? table<string, fun(task: moonclave.task)>  run on the leader only
---@field stop? fun()                called when a newer version takes over, or the node stops
---@field on_event? fun(event: moonclave.event)  called for events of this node, after loading. It cannot wait
---@field globals? string[]  the globals that handlers and tasks may set. Setting another one raises an error
---@field access? table<string, moonclave.role>  the role that a command or query needs, if more than the usual one.
---It applies to calls by name, not to the app's own handlers, which decide for themselves whom they serve.
---A name that the app lacks is an error, except SUBSCRIBE, which stands for subscriptions on the Redis port
---@field generic? boolean  false: only the roles operate and admin may call commands and queries by name, or subscribe
---@field ["public"]? boolean true: clients without a token reach the routes. Handlers check request.identity

---@alias moonclave.role "read"|"write"|"operate"|"admin"

---Handles one request, in its own coroutine. It runs in a worker process, whose other handlers wait while it
---computes or blocks. After api_stall_ms (5 s) without a wait, the worker is replaced, and all requests that it has
---begun fail. A handler waits in cluster.propose, cluster.query and sleep; or in coroutine.yield(), until a callback of
---luv resumes it.
---
---It returns the status, the body and headers. A table is sent as JSON. A string is sent as text/html, text/plain or
---bytes, depending on its content, unless the headers have a content-type. Set text/plain yourself if you send data
---that clients have stored.
---
---error{ code = "sold_out", status = 410, message = "none left" } is sent to the client; without a status, the status
---is that of cluster.http_status. So assert(cluster.propose(...)) passes errors on. Any other error is 500, and is
---logged. Below the role operate, a client gets no text or traceback of a command_failed: they are logged, too.
---@alias moonclave.handler fun(request: moonclave.request): integer, any, table<string, string|number|string[]>?

---A task starts when its node leads and is ready, in one worker. It is cancelled where it waits: when the node no
---longer leads, at a deploy, when its worker is replaced and when the node stops. Its to-be-closed variables are closed
---then, and cannot wait. A task that raises starts again after a pause, which doubles from 100 ms to 30 s. A task that
---returns runs again when the tasks next start. `moonclave status` and `health` show the tasks.
---
---Every command of a task is fenced, also one from cluster.propose or in a session: it is done before any command of a
---later leader, or never. HTTP requests are not fenced: send task.term, or an id of the job, for the server to check.
---A task has no role, so it cannot use cluster.admin.
---@class moonclave.task
---@field name string
---@field term integer  in which this node leads, as in ctx.term
---@field propose fun(self, name: string, arguments?: any, options?: table): any, moonclave.error?  as cluster.propose
---@field query fun(self, name: string, arguments?: any, options?: table): any, moonclave.error?  as cluster.query
---@field live fun(self, name: string, arguments?: any, options?: table): function  as cluster.live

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
---@field body string                    any bytes; gzip is unpacked
---@field address string                 the client's address without a port: "127.0.0.1"; or the address of a proxy
---@field identity { name: string, role: moonclave.role|"anybody" }  who the client has proven to be. Without a secret
---every client is admin, with an empty name
local request = {}

---The body as JSON. An absent or null value is nil, bytes are {"$bytes": base64}. nil and an error if it is not JSON.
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

---The same as `key` in fsm.lua.
---@param ... string|number
---@return string
function moonclave.key(...) end

---The same as `unkey` in fsm.lua.
---@param key string
---@return string|number ...
function moonclave.unkey(key) end

---Marks a table as a JSON object. Without the mark, a table that is empty or has the keys 1..n is sent as an array.
---@generic T: table
---@param table? T
---@return T
function moonclave.object(table) end

---Marks a table as a JSON array, so that a module can serve both fsm.lua and api.lua.
---@generic T: table
---@param table? T
---@return T
function moonclave.array(table) end
