---@meta moonclave.cluster
-- luacheck: ignore 111 112 113 131 212
--[[
## The cluster, from api.lua

The module `moonclave.cluster` sends commands and queries from the code in `api.lua`. Its functions
return their result, or raise an [error](#moonclaveerror). Catch a rejection with `moonclave.try`.
Functions that wait for the cluster cannot be called while `api.lua` is loading.

    local cluster = require "moonclave.cluster"
]]

---An error that a function in `api.lua` raises or returns. Test its `code` in programs, and use
---`tostring(err)` for messages. If the app has rejected a request, the error has the code and
---fields that the app chose.
---@class moonclave.error
---@field code string The app's own code, or a [built-in code](http.md#errors) such as "unavailable"
---  or "overloaded". After "timeout", a command may or may not have been applied.
---@field message string A description of the error for people to read.
---@field status? integer The HTTP status between 400 and 599, if the app set one in its rejection.

---The options of `cluster.command`.
---@class moonclave.command_options
---@field timeout_ms? number How long to wait for the result, in milliseconds. The default comes
---  from the setting `request_timeout_ms`.
---@field term? integer If set, the command is rejected with "not_leader" unless this node is the
---  leader in the given election term. A task uses `task.term` automatically.
---@field key? string|false By default, the command uses the request's `Idempotency-Key`, which is
---  private to its client. With false, it is applied on every attempt, for example to count against
---  a rate limit, and may have been applied even if the client gets 429, 503 or 507. A string is a
---  key that all code in `api.lua` shares, whoever the client is, and must always come with the
---  same arguments, apart from `may_differ`. A key is only guaranteed to be remembered for five
---  minutes, so record in the state what must never happen twice.
---@field may_differ? string[] Up to 16 arguments that
---  [may differ in a retry](routes.md#retried-handlers), such as a salted hash or a time. Each is a
---  name, or a dotted path like "user.token". A path through a list applies to all its items.

---The options of `cluster.query` and `cluster.sql`.
---@class moonclave.query_options
---@field consistency? "linearizable"|"lease"|"stale" How current the result must be. The default,
---  "linearizable", sees every completed command. "lease" is faster if the setting `lease_reads` is
---  on, but relies on the nodes' clocks, and "stale" reads this node's data even if it is behind.
---@field timeout_ms? number How long to wait for the result, in milliseconds.

---@class moonclave.cluster
local cluster = {}

---Sends a command to the state machine, and waits until it has been committed and applied. If a
---client [retries its request](routes.md#retried-handlers) with the same `Idempotency-Key`, this
---function returns the result of the first attempt. If the arguments differ, the error is
---"idempotency_conflict".
---
---After a [restore](backups.md#handlers-during-a-restore), code that began to run before it gets
---the error "timeout" for every command, even with `key = false` or if it had only read so far.
---`moonclave.try` does not catch that error, and after `pcall` the next command fails too. The
---client's 504 is not stored under its idempotency key: in a retry, the commands that the backup
---holds return their stored results, and the others are applied. A deploy, a rollback or an import
---rejects no commands in this way.
---@async
---@param command string The name of the command.
---@param arguments? any The command's arguments, as plain data. The default is an empty table.
---@param options? moonclave.command_options The timeout, idempotency key and fencing term.
---@return any result The command's result, which may be nil.
function cluster.command(command, arguments, options) end

---Runs a query of the state machine, and waits for its result.
---@async
---@param query string The name of the query.
---@param arguments? any The query's arguments, as plain data. The default is an empty table.
---@param options? moonclave.query_options The consistency and timeout of the query.
---@return any result The value that the query returned, which may be nil.
function cluster.query(query, arguments, options) end

---Runs a SELECT statement on the app's [SQL tables](sql.md), and waits for the rows. To prevent SQL
---injection, pass values from clients in `arguments`, and never build the statement from them.
---Convert numbers from a URL with `tonumber` first.
---@async
---@param statement string The SELECT statement to run.
---@param arguments? table The values of the statement's parameters: a table by name for `:name`, or
---  a list for `?`.
---@param options? moonclave.query_options The consistency and timeout of the query.
---@return table<string, any>[] rows The list of rows, each a table by column name. Columns that
---  are NULL are omitted.
function cluster.sql(statement, arguments, options) end

---The options of `cluster.live`.
---@class moonclave.live_options
---@field timeout_ms? number Ends the loop after this many milliseconds without a new result.
---@field total_timeout_ms? number Ends the loop this many milliseconds after the call of
---  `cluster.live`, however many results there were.
---@field leader_timeout_ms? number Raises `unavailable` or `timeout` if no leader confirms the
---  result within this many milliseconds. The node asks at least that often, so the loop fails at
---  most twice this time after a partition begins, whatever the node's settings are. Allow enough
---  time for an election, and for the query to run. Set it if the client of a long poll takes
---  silence to mean that it still holds a lock.
---@field consistency? "linearizable"|"stale" With "stale", the loop follows this node's data even
---  if it is behind, and continues without a leader.
---@field interruptible? boolean Ends the loop of a [long poll](routes.md#long-polling) when the
---  client closes its side of the connection, at a deploy, and at a shutdown. It is meant for
---  handlers. Without it, a waiting handler outlives its client, and keeps the old code running
---  after a deploy.
---@field immediate? boolean Unstable. Lets a fast query run again without a delay.

---Follows a [live query](state.md#live-queries). The iterator returns the current result first, and
---then waits for each change. A handler can also return the iterator to
---[stream the results](routes.md#streaming-responses) to its client.
---
---A nil would end a `for` loop, so the iterator of `cluster.live` returns `null` if the query's
---result is nil, and raises an error if the query rejects the request or fails. If
---the cluster is unavailable, it keeps trying for three times `request_timeout_ms` before it raises
---`unavailable`, unless you set `leader_timeout_ms`.
---
---To react to changes sooner, pass the option `immediate` to `cluster.live`. A query that takes
---less than 1 ms can then run after every command, without the usual pause between runs. Use it in
---a background task that waits for work, but not if a client chooses the arguments. It has no
---effect on an iterator that is returned as a stream.
---@async
---@param query string The name of the query.
---@param arguments? any The query's arguments, as plain data.
---@param options? moonclave.live_options When the loop ends, and how soon the query runs again.
---@return fun(): any iterator An iterator over the query's results.
function cluster.live(query, arguments, options) end

---Performs an administrative operation on the cluster, and waits until it is complete. Only an HTTP
---handler can call this function, and the handler's client must have the [role](security.md#roles)
---that the operation requires.
---
---The operations of `cluster.admin` that change the cluster's members take the `id` of a node.
---"add" also takes an `address`, and optionally `learner` and `labels`. "remove", "promote",
---"demote" and "unpin" need nothing else, while "address" and "labels" take the new value in a
---field of the same name. "set" takes a list of `voters` instead of an id, and "drain" and
---"undrain" may take a `zone`. "drained", "pause" and "resume" have no arguments. The operations
---that add or remove nodes or votes also accept `force`.
---
---In `cluster.admin`, the operation "transfer" hands leadership to another node, which you can
---choose with `id`. "snapshot" saves this node's state to disk. "config" changes settings, and
---takes new values by setting name, as numbers or as text such as "64MiB". A change to a per-node
---setting applies only to this node, until it restarts. To change an experimental setting, add
---`experimental = true`.
---@async
---@param action string The name of the operation, such as "add" or "transfer".
---@param arguments? table<string, any> The arguments of the operation, by name.
---@param options? { timeout_ms?: number } How long to wait, in milliseconds.
---@return any result A table with the log `index` of a change to the members or the cluster's
---  settings, the new `leader` after a transfer, the `index` and `size` of a snapshot, or the `id`
---  of the node whose own settings changed.
function cluster.admin(action, arguments, options) end

---Returns the HTTP status that corresponds to an error. For an app's rejection, this is the error's
---own `status` if it has one. Otherwise it is 409, except for well-known codes such as "not_found"
---(404). For errors from the cluster, 429 and 503 mean that the command was not applied, and 504
---means that its outcome is unknown. The status says nothing about a handler's earlier commands, so
---[raise the error again](routes.md#errors-after-a-command) instead of returning its status.
---@param err moonclave.error|string An error, or only its code.
---@return integer status
function cluster.http_status(err) end

---Returns the status of this node, including its role, term, leader and log indexes. The table has
---the same fields as the response to `GET /v1/status`.
---@return table<string, any>
function cluster.status() end

---Unstable. Returns the list of the cluster's members, with the same fields as the response to
---`GET /v1/members`.
---@return table[]
function cluster.members() end

---The description of one setting in the result of `cluster.config`.
---@class moonclave.setting
---@field value integer The current value of the setting.
---@field default integer The value that the setting has unless it is configured.
---@field min integer The lowest value that the setting accepts.
---@field max integer The highest value that the setting accepts.
---@field unit string The unit of the value, such as "ms", "bytes" or "0 or 1".
---@field scope "cluster"|"node" Whether the setting applies to the whole cluster or to one node.
---@field experimental boolean Whether any release may change or remove the setting.
---@field source "default"|"file"|"flag"|"cluster"|"changed" Where the current value comes from.
---@field index? integer The index of the log entry that changed the setting.
---@field restart? string If a change to the setting requires a restart, the reason for that.
---@field started_with? integer The value from this node's command line, if the cluster uses a
---  different one.
---@field help string A short explanation of the setting.

---Unstable. Returns all settings as this node sees them, with the same fields as the response to
---`GET /v1/config`.
---@return { applied_index: integer, id: string, settings: table<string, moonclave.setting> }
function cluster.config() end

return cluster
