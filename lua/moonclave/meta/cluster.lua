---@meta moonclave.cluster
-- luacheck: ignore 111 112 113 131 212
--[[
## The cluster, from api.lua

`local cluster = require "moonclave.cluster"` lets handlers and tasks send commands and queries. A
function that fails returns nil and an [error](http.md#errors).
]]

---An error. tostring(err) is for people, err.code for programs. An app's errors have the app's own
---code and fields.
---@class moonclave.error
---@field code string "not_leader", "timeout" (the outcome is unknown), "unavailable", "overloaded"
---  ...
---@field message string
---@field status? integer  the HTTP status, from 400 to 599, if the app's error has one

---@class moonclave.command_options
---@field timeout? number    seconds; default: the setting request_timeout_ms
---@field term? integer a fence: "not_leader" unless this node leads in that ctx.term. In a task:
---  task.term
---@field key? string|false an idempotency key of the app, the same for all clients: the command is
---  done once. Default: the request's Idempotency-Key, which belongs to its client; false: no key

---@class moonclave.query_options
---@field consistency? "linearizable"|"lease"|"stale"  default "linearizable"
---@field timeout? number                              seconds

---@class moonclave.cluster
local cluster = {}

---Sends a command, and waits until it is committed and applied. Only within a handler. If the
---client retries under an Idempotency-Key, the result is that of the first attempt, even if the
---arguments differ: see
---[retried handlers](apps.md#retried-handlers).
---@async
---@param command string     a name in fsm.commands
---@param arguments? any     plain data; nil is an empty table
---@param options? moonclave.command_options
---@return any result        what the command returned
---@return moonclave.error? err
function cluster.command(command, arguments, options) end

---Sends a query, and waits for its answer, which may be nil without an error. Only within a
---handler.
---@async
---@param query string       a name in fsm.queries
---@param arguments? any     plain data; nil is an empty table
---@param options? moonclave.query_options
---@return any result
---@return moonclave.error? err
function cluster.query(query, arguments, options) end

---Runs a SELECT on the tables of fsm.sql, and waits for its rows. Only within a handler or a task.
---Never build the statement from what a client has sent: pass that in `arguments`.
---@async
---@param statement string
---@param arguments? table   the values of its parameters: by name for `:name`, or a list for `?`
---@param options? moonclave.query_options
---@return table<string, any>[]? rows  a column that is NULL is left out
---@return moonclave.error? err
function cluster.sql(statement, arguments, options) end

---Iterates over the results of a query: the first at once, then each that differs. A nil result is
---`null`; a rejection by the query is `null, err`. Other errors are raised, `unavailable` after
---three times request_timeout_ms.
---
---With `timeout`, the loop ends after so many seconds without a new result. With `immediate`, there
---is no minimum interval after a run of less than 1 ms, so the query may run after every command.
---That suits a task that waits for work, but not a query whose arguments a client chooses.
---`immediate` has no effect on an iterator that a handler returns as a stream.
---@async
---@param query string
---@param arguments? any
---@param options? { timeout?: number, immediate?: boolean }
---@return fun(): any, moonclave.error?
function cluster.live(query, arguments, options) end

---Changes the cluster itself, through the leader, and waits until that is done: "add" {id, address,
---learner?, labels?, force?}, "remove" {id, force?}, "promote" {id, force?}, "demote" {id, force?},
---"address" {id, address}, "priority" {id, priority}, "labels" {id, labels}, "set" {voters,
---force?}, "transfer" {id?}. "snapshot" takes a snapshot on this node. "config" {name = value}
---changes settings: the cluster's, or this node's own until it restarts; a value is a number or a
---text ("64MiB"). Only within a handler, whose client needs the role for the action
---(guide/reference/security.md).
---@async
---@param action string
---@param arguments? table<string, any>
---@param options? { timeout?: number }
---@return any result { index = of the configuration }, { leader = }, { index =, size = of the
---  snapshot }, { index = at which the cluster's settings changed } or { id = of this node }
---@return moonclave.error? err
function cluster.admin(action, arguments, options) end

---The HTTP status for an error. 503 and 429: certainly not done; 504: unknown. An error of the app
---gives its `status` (from 400 to 599); without one 409, except for codes like "not_found", which
---is 404.
---@param err moonclave.error|string
---@return integer status
function cluster.http_status(err) end

---What GET /v1/status shows: role, term, leader, indexes.
---@return table<string, any>
function cluster.status() end

---What GET /v1/members shows.
---@return table[]
function cluster.members() end

---@class moonclave.setting
---@field value integer
---@field default integer
---@field min integer
---@field max integer
---@field unit string           "ms", "bytes", "0 or 1" ...
---@field scope "cluster"|"node"
---@field source "default"|"file"|"flag"|"cluster"|"changed"
---@field index? integer        of the entry that changed it
---@field restart? string       why it cannot change while running
---@field started_with? integer the value of this node's flag, if the cluster's value differs
---@field help string

---What GET /v1/config shows: all settings, as this node has them.
---@return { applied_index: integer, id: string, settings: table<string, moonclave.setting> }
function cluster.config() end

---Writes a line to the node's log, with the values separated by spaces, and tables as `log` in
---fsm.lua writes them. `print` does the same at the level info.
---@param level "debug"|"info"|"warn"|"error"
---@param ... any
function cluster.log(level, ...) end

return cluster
