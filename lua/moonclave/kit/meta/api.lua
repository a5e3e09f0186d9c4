---@meta
-- luacheck: ignore 111 112 113 131 212 241
--[[
## In api.lua

The code in [`api.lua`](routes.md) is ordinary Lua 5.4, except that `os.exit` and `os.setlocale` are
not available. Besides the app's files, `require` finds the LuaRocks packages that are installed on
the node. The functions [`key`](#key) and [`unkey`](#unkey) are the same as in `fsm.lua`.
]]

---The table that `api.lua` returns, which defines an app's [routes](routes.md) and access rules.
---
---A route is named by a method and a path, as in "GET /path/:parameter/*rest". If several routes
---match a request, the most specific one is used. GET routes also serve HEAD requests. A wildcard
---route does not hide built-in paths such as `/v1/status` and `/metrics`; to replace one of those,
---name its exact path.
---@class moonclave.api
---@field routes? table<string, moonclave.handler|moonclave.route> The handler or the declaration of
---  each route, by the route's method and path.
---@field route_middleware? (fun(request: moonclave.request, next: moonclave.handler): ...)[]
---  Functions that [run around each route's handler](routes.md#route-middleware), in order. Each
---  responds by itself, or calls `next`, which checks the route's declared types, and returns the
---  handler's response or raises its error. A stream runs after they have returned. They do not run
---  for `/v1/command`, `/v1/query`, static files, or requests that an access rule or a limit
---  rejects. Changing `request.user` does not change `ctx.user`, and an error after `next` does not
---  undo the handler's commands.
---@field start? fun(config: table) Runs in each worker process after `api.lua` has loaded, before
---  the first request. It also runs in the [trial](deploys.md#the-trial-on-the-nodes) of a deploy,
---  where `stop` follows at once.
---@field tasks? table<string, fun(task: moonclave.task)> Long-running
---  [background functions](#moonclavetask) that run only on the leader, by name.
---@field stop? fun() Runs when a newer version of the app takes over, and when the node shuts down.
---@field on_event? fun(event: moonclave.event) Unstable. Receives each event that occurs on this
---  node after `api.lua` has loaded. It must not call functions that wait.
---@field globals? string[] The names of the global variables that handlers and tasks may assign.
---  Assigning any other global raises an error.
---@field authenticate? fun(request: moonclave.request): moonclave.user?, moonclave.error?
---  Identifies the [user](users.md) before each HTTP request for a command, query or route, unless
---  the request has a cluster token. It can wait for queries and HTTP requests. It returns the
---  user, or nil for an anonymous request. `error { code = "unauthorized" }` rejects the request
---  with status 401 and the error's message, even on a public route. Return nil for an expired
---  cookie, or the visitor could never sign in again. The code "unavailable", a temporary error of
---  the cluster or of `moonclave.http`, and a run longer than `api_stall_ms` result in 503.
---  Anything else is logged, and results in 500.
---@field authenticate_cache_ms? integer How long a node
---  [reuses](users.md#when-a-revocation-takes-effect) a result of `authenticate`, from 0 to 5000,
---  but never after the sign-in expires. The default is 0 for a run that has used
---  `moonclave.cluster`, and 5000 for any other. A result is reused for requests that agree in all
---  the headers that the function read. If it reads anything other than headers and cookies, such
---  as the path or the address, it runs for every request.
---@field format_error? fun(err: table): integer, any, table? Returns the status, body and headers
---  for each error that a route raises. `err` has `status`, `code`, `message` and any other raised
---  fields. The function must not wait. It does not see returned responses, errors in streams, or
---  built-in paths such as `/v1/command`. Keep 500 and 504 distinct from rejections, because such a
---  request may have taken effect, as its message says unless the handler has only read. The node's
---  own errors, such as 401, 404, 413, 429 and 503, are formatted once when `api.lua` loads, so
---  they have fixed codes and messages, which also replace those from `authenticate`.
---@field access? table<string, moonclave.role|"public"|"user"|"internal"|{ callers: string[] }> The
---  [access rules](security.md#access-rules), which apply where no access is declared. Each key is
---  "GET /prefix/*", "MODULE.*", a command, query or route of a module, or "*" for all of the app's
---  own commands and queries. A key that matches nothing is an error.
---  The rules do not apply to the app's own handlers, tasks and timers.
---@field token_header? string The name of another header in which clients may send a
---  [cluster token](security.md#tokens) without `Bearer`, such as "x-token". A cluster token in
---  `Authorization` takes precedence. Proxies do not know that the header is secret, so keep it out
---  of their logs. The response gets `Cache-Control: private`, unless the handler specifies
---  `public` or `s-maxage`.
---@field cors? { origins: string[], credentials?: boolean, headers?: string[], expose?: string[] }
---  Allows web pages from [other origins](routes.md#cross-origin-requests-cors-and-csrf) to use the
---  app's routes, commands, queries and static files, and `/healthz` and `/readyz`. Even on a node
---  without a secret, they are anonymous unless a user signs in. `origins` are spelled exactly as
---  in the `Origin` header, and "*" allows all. `credentials` allows cookies, and cannot be
---  combined with "*". For another site, the cookie also needs `same_site = "None"`. `headers`
---  lists the request headers that pages may send besides `Authorization`, `Content-Type`,
---  `token_header` and Moonclave's own. `expose` lists the response headers that they may read.
---@field require_key? true|string[] The commands and routes for which HTTP clients must send an
---  `Idempotency-Key`, as in `{ "pay", "POST /orders" }`. The value true selects all commands, and
---  all routes except GET, HEAD and OPTIONS. Commands that are sent in a session or by the app's
---  own handlers are exempt.
---@field secrets? string[] The names of the [secrets](routes.md#app-secrets) that the app reads
---  with `moonclave.secret`. Every node must have all of them.

---The [role](security.md#roles) of a token. Each role includes the permissions of the roles before
---it.
---@alias moonclave.role "read"|"write"|"operate"|"admin"

---The identity of the sender of a request, which is available as `ctx.caller` and `request.caller`.
---On a node that has no secret and so checks no tokens, every client has the role "admin" and an
---empty name. However, if the app defines `api.authenticate`, its users and anonymous visitors are
---still treated as such.
---@class moonclave.caller
---@field role moonclave.role|"user"|"anonymous"|"internal" The role of the caller's token, or the
---  kind of caller. The role "internal" means the app itself: a timer, a workflow's step, an
---  action, a task or `api.authenticate`.
---@field name string The name of the caller's token, the id of the user, or "operator" for a client
---  that has the cluster's secret. For other callers, it is empty.

---A signed-in user, as returned by `api.authenticate`. You can add fields of your own, up to a
---total of 4 KiB of plain data. Keep the table small and free of secrets, because it is written to
---the log, and so to its backups, with each of the user's commands. Responses to users have the
---header `Cache-Control: private, no-cache`, unless the handler sets that header itself.
---@class moonclave.user
---@field id string The unique id of the user, from 1 to 255 bytes long.
---@field expires? integer The time at which the sign-in expires, in milliseconds since 1970. From
---  then on, the user's requests and streams are rejected.
---@field rate_per_node? integer How many requests per second the user may send to each node,
---  [instead of `user_rate_max`](security.md#limits-of-a-route-or-a-user). A route's own rate
---  applies as well.

---A route that declares more than its handler. An unknown field is an error when the app loads.
---
---A request that does not match the declared types gets status 400. The error's `fields` list up to
---20 wrong fields of the path, the query string and the body, in that order, such as
---`{ "path": "percent", "rule": "max", "limit": 100 }`.
---
---In an HTML form or the query string of a `GET`, a ticked checkbox (`on`) is true. Browsers send
---nothing for an unticked one, so declare it as `{ type = "boolean", default = false }`. A blank
---field counts as omitted, unless its type accepts empty text. In a [patch](state.md#types), a
---blank field that cannot be empty text is rejected.
---
---A null in a declared body counts as an omitted field. To let a client clear a field, declare the
---body and the command's `arguments` with the same `types.patch`. A deploy stops if a `PATCH` route
---has optional fields and lacks either.
---
---A 2xx status other than `status`, or a result that does not match `result`, is logged and counted
---as an error, and a GET fails with 500. Other methods keep their status and get the header
---`Moonclave-Warning`, because their commands have been applied. A wrong result is then replaced by
---null.
---@class moonclave.route
---@field handler moonclave.handler
---@field access? string|{ callers: string[] } [Who may call](security.md#access-rules) the route.
---@field limits? { body_bytes?: integer, rate_per_node?: number, stream_ms?: integer } The route's
---  own [limits](security.md#limits-of-a-route-or-a-user), which the node applies before the
---  handler runs. `body_bytes` replaces `user_body_bytes_max`, but `http_body_bytes_max` and the
---  limits on memory still apply, as does `entry_bytes_max` to a command. `rate_per_node` replaces
---  `user_rate_max` for those who may call the route: each may send this many requests per second
---  to each node, in bursts of ten times as many. `stream_ms` replaces `user_stream_ms`, and can be
---  up to a day.
---@field operations? string[] Unstable. Up to 256 names for `request:set_operation`.
---@field params? table The [types](routes.md#declared-routes) of the parameters in the path.
---@field query? table The names and types of the parameters in the query string.
---@field body? string|table The type of the JSON body, for `request.data`. A record may also be
---  sent as a URL-encoded form, and a whole body of "bytes" or "string" is not parsed. A declared
---  body decodes `{"$bytes": BASE64}`, and never holds NaN. A `number` is always finite, but an
---  `any` can be an infinity, as can an undeclared argument of a command.
---@field multipart? table The names and types of the fields of an [upload](routes.md#file-uploads),
---  for `request.data`. A file has the type "bytes", and several files of one name are a list.
---@field unknown? "ignore"|"reject" Whether names that `query`, `body` or `multipart` lack are
---  removed or rejected. The default is "ignore" for GET and HEAD, and "reject" otherwise, so that
---  a misspelled filter cannot delete everything. If a route rejects them and declares only `query`
---  or only a body, the other must be empty. Otherwise, a part that is not declared is not checked.
---@field status? integer The one 2xx status with which the route succeeds. The handler still
---  returns it, and can also return a redirect or an error.
---@field result? table The type of a 2xx response other than a stream, which is a record, a list or
---  a map. Fields that it lacks are removed at any depth.

---A function that handles the HTTP requests for a [route](routes.md). It returns the status, the
---body, and optionally a table of headers, whose values are strings, numbers or lists of strings.
---
---If an HTTP handler returns a table as the body, it is sent as JSON. A string is sent as plain
---text or as binary data, depending on its content, so an HTML page needs the header
---`["content-type"] = "text/html"`. The body can also be
---[a stream](routes.md#streaming-responses).
---
---To respond with an error, an HTTP handler raises a table such as
---`{ code = "sold_out", status = 410, message = "none left" }`. Without a `status`,
---`cluster.http_status` chooses one. Any other error is logged, and results in status 500. If a
---command has a bug (`command_failed`), its message and traceback are also logged, and a client
---needs the `operate` role to see them.
---
---In `api.lua`, each HTTP request runs in its own coroutine. Other handlers can run while it waits
---in a function such as `cluster.command` or `sleep`, or in `coroutine.yield()` for a luv callback.
---If a handler computes or blocks for `api_stall_ms` (5 seconds by default), its
---[worker process is replaced](routes.md#worker-processes).
---@alias moonclave.handler fun(request: moonclave.request): integer, any, table?

---The argument of a function in `api.tasks`. A task is a background function that runs on the
---leader. It starts once its node has become the leader and is ready, in one of the processes that
---run `api.lua`.
---
---A background task is cancelled when its node loses leadership or stops, when you deploy, and when
---the process that runs `api.lua` is replaced. The task stops at a point where it is waiting, for
---example in `sleep`. Its to-be-closed variables are then closed, but their `__close` functions
---cannot wait.
---
---If a background task raises an error, it is restarted after a delay that doubles from 100 ms to
---30 seconds. If it returns normally, it does not run again until all tasks are restarted, for
---example by a deploy.
---
---Tasks also start again after a restore, and after an import that makes ids jump. A task can
---therefore repeat work that it had finished but not yet recorded.
---
---After a change of leader, a background task may briefly run on both the old and the new leader.
---The old task's commands are safe: each is applied before any command of the new leader, or not at
---all. Its HTTP requests have no such protection, so include `task.term`, which increases with each
---election, or a job id for the other service to check.
---
---A background task cannot use `cluster.admin`, which needs the permissions of a client's token.
---@class moonclave.task
---@field name string The name of the task in `api.tasks`.
---@field term integer The election term in which this node is the leader. It is comparable with
---  `ctx.term`. It jumps ahead after a restore.

---Unstable. Something that has happened on this node, such as an election, as passed to
---`api.on_event`. [The monitoring reference](monitoring.md#events) lists all types of events.
---@class moonclave.event
---@field id integer The sequence number of the event. The numbering starts over when the node
---  restarts.
---@field type string The type of the event, such as "leader", "configuration" or "disk_full".
---@field node string The id of the node on which the event occurred.
---@field time_ms integer The time of the event by the node's system clock, in milliseconds since
---  1970.
---@field data table The details of the event, which depend on its type.

---An HTTP request, as passed to a route's handler and to `api.authenticate`.
---@class moonclave.request
---@field method string The HTTP method, such as "GET". It is "HEAD" when a GET route serves a HEAD
---  request.
---@field path string The path exactly as the client sent it, without percent-decoding.
---  In an app with `route_middleware`, it is normalised: literal segments are spelled as in the
---  route, and parameters keep only the escapes that a path needs. In `*rest`, `%2F` becomes `/`.
---@field route? string The route's name, such as "GET /items/:id", in an app with
---  `route_middleware`.
---@field params table<string, any> The values of the route's `:name` and `*name` parameters.
---  They are percent-decoded, and can contain arbitrary bytes. Here and in `query`, values are
---  strings unless the route declares their types.
---@field query table<string, any> The decoded parameters of the query string. If a name is
---  repeated, the last value is used. `http.parse_query(request.query_string)` returns all values.
---@field id string The id that the node has given this request. It is in the response's header
---  `X-Request-Id` and in the log. A retry has another id.
---@field query_string string The query string exactly as the client sent it, without the "?". It is
---  empty if the URL has none.
---@field headers table<string, string> The request headers, by lowercase name. The values of a
---  repeated header are joined into one string. Inside `api.authenticate`, this table tracks which
---  headers you read, so copy it with `pairs` before you pass it to a query or encode it.
---@field cookies table<string, string> The percent-decoded cookies, by name. If a name is repeated,
---  the first value is used.
---@field body string The request body. A body that was sent with gzip has already been
---  decompressed.
---@field data any The checked body, if the route declares `body` or `multipart`.
---@field parts? moonclave.http.part[] The parts of the form, if the route declares `multipart`.
---@field address string The IP address of the client, without a port. Behind a proxy, set
---  `--trusted-proxies` to get the original address.
---@field caller moonclave.caller The role and name of the client. The handler's commands and
---  queries receive them as `ctx.caller`.
---@field user? moonclave.user The user that `api.authenticate` returned. The handler's commands and
---  queries receive it as `ctx.user`.
local request = {}

---Parses the request body as [plain JSON](routes.md#json-from-outside), in which
---`{"$bytes": BASE64}` is an ordinary table. At every depth, JSON's null becomes
---[`null`](state.md#json-objects-arrays-and-null), which conditions treat as true. To get bytes and
---nil instead, [declare the body](routes.md#declared-routes). In a route that declares its body,
---this method also decodes bytes.
---
---Integers beyond 64 bits are rejected. To keep a body exactly as it came, store `request.body`.
---@param default? any The value to return for an empty body, as in `request:json({})`.
---@return any value The decoded body, or nil if there is an error.
---@return moonclave.error? err An error if the body is invalid, is null, or is empty and there is
---  no default. Raising it responds with status 400.
function request:json(default) end

---Unstable. Counts this request under one of the route's `operations` in the metrics, as in
---`POST / Send`. Use it when one route serves a whole protocol.
---@param name any A value that the route does not list is ignored, so it may come from the client.
function request:set_operation(name) end

---Unstable. Excludes the rest of this request's time from the route's latency. Call it before
---waiting on purpose. `cluster.live` does so automatically when it waits for a change.
function request:mark_long_poll() end

---Writes a line to the node's log output, as `print` also does. As in `fsm.lua`, the line has the
---level WARN if it begins with `warning: `, and INFO otherwise.
---@param ... any The values to write, separated by spaces. Tables are written in Lua syntax, and
---  truncated if they are large. With `--log-json`, a table at the end gives the line's
---  [fields](monitoring.md#log-output).
function log(...) end

---Pauses the calling function in `api.lua`. Other handlers keep running in the meantime.
---@param ms number The minimum time to wait, in milliseconds.
function sleep(ms) end

---@class moonclave.global
moonclave = {}

---Unstable. The value that represents JSON's null. The global `null` is the same value.
---@type userdata
moonclave.null = nil

---Returns the time on this node's system clock, in milliseconds since 1970. Unlike `ctx.time`, it
---differs between nodes and can go backwards. In a simulated cluster, it is the virtual time.
---@return integer
function moonclave.time_ms() end

---Returns the value of a [secret](routes.md#app-secrets), such as the key for a payment provider.
---The value comes from the node's environment variable of that name, or otherwise from a file in
---the `--app-secrets` directory. You can call this function while `api.lua` loads. In
---`moonclave check` and the test that precedes a deploy, it returns a placeholder.
---
---A text file loses its final newline, a byte order mark and the CR of a Windows line end, whereas
---a binary file is passed on whole. A cluster below [level 7](upgrades.md) removes only a final
---newline, from any file.
---
---A node reads the secrets whenever it starts a process for `api.lua`. You can therefore add a file
---without a restart, but a changed value takes effect only at the next deploy or restart. Under the
---supplied systemd unit, any change to the files needs a restart.
---@param name string A name that is listed in `api.secrets`, in uppercase letters, digits and
---  underscores.
---@return string
function moonclave.secret(name) end

---The options of `moonclave.cookie`.
---@class moonclave.cookie.options
---@field max_age_s? integer The lifetime of the cookie in seconds. By default, it lasts until the
---  browser session ends.
---@field path? string The path under which the browser sends the cookie. The default is "/".
---@field domain? string If set, the browser sends the cookie to this domain and all of its
---  subdomains.
---@field same_site? "Strict"|"Lax"|"None" The cookie's SameSite attribute, which restricts
---  cross-site requests. The default is "Lax".
---@field secure? boolean Set this to false to let the browser send the cookie over plain HTTP.
---@field http_only? boolean Set this to false to let JavaScript read the cookie.

---Builds the value of a `Set-Cookie` header. It raises an error for a cookie that browsers would
---ignore. By default, the cookie is hidden from JavaScript and is sent only over HTTPS, although
---Chrome and Firefox also accept it from `localhost`.
---
---    return 204, nil, { ["set-cookie"] = moonclave.cookie("theme", "dark") }
---@param name string The name of the cookie.
---@param value? string The value of the cookie, or nil to delete it. Characters that are not
---  allowed in cookies are percent-encoded.
---@param options? moonclave.cookie.options The lifetime and other attributes of the cookie.
---@return string
function moonclave.cookie(name, value, options) end

---Makes a response body that is [written in pieces](routes.md#streaming-responses).
---@param produce fun(write: fun(bytes: string)) Runs after the status and headers have been sent.
---  `write` waits while the client is slow. If `produce` raises an error, the response is
---  truncated.
---@return function body The value for a handler to return as its body.
function moonclave.raw_stream(produce) end

---Marks a table as a JSON object. Without this mark, a table is sent as an array if it is empty or
---its keys are 1 to n.
---@generic T: table
---@param table? T The table to mark. The default is a new, empty table.
---@return T table The marked table.
function moonclave.object(table) end

---Marks a table as a JSON array. Lists do not need this mark in `api.lua`, but the function lets
---you share code with `fsm.lua`.
---@generic T: table
---@param table? T The table to mark. The default is a new, empty table.
---@return T table The marked table.
function moonclave.array(table) end

---Calls a function as `pcall` does, but catches only [rejections](routes.md#errors-in-handlers),
---after which the rejected command has changed nothing. Bugs, arguments that do not match their
---declaration, and errors of the cluster, such as `timeout`, are raised again. In a route's
---handler, so is a command's rejection with the status 408, 429 or above 500, unless the command
---has `key = false`.
---@param f function The function to call, such as `cluster.command`.
---@param ... any The arguments to pass to `f`.
---@return boolean ok True if `f` returned, and false if it raised a rejection.
---@return any ... The results of `f`, or the rejection.
function moonclave.try(f, ...) end
