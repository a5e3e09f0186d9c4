---@meta moonclave.fsm
-- luacheck: ignore 212 241
--[[
## Modules, in fsm.lua

Every app begins with `local fsm = require "moonclave.fsm" { version = 1 }`. The resulting table has
empty `commands`, `queries` and `declare` tables for you to fill. It also has the following
functions, which add [modules](modules.md) and call one command from another.
]]

---@class moonclave.fsm: moonclave.state_machine
local fsm = {}

---Adds a [module](modules.md) to the app. Call it at the top level of `fsm.lua`. The module keeps
---its data in `state[name]`, and its commands and queries get the name as a prefix, as in
---`tickets.push`.
---@param name string The name of this instance of the module, in lowercase letters, digits and
---  underscores.
---@param module table|fun(name: string, options: table): table The module, such as the result of
---  `require "moonclave.queue"`.
---@param options? table The options to pass to the module.
---@return table calls A table with the module's exports, and a function for each of its commands
---  and queries. These functions return and raise like `fsm.command`.
---@overload fun(name: string, module: moonclave.workflows, options?: moonclave.workflows.options): moonclave.calls
---@overload fun(name: string, module: moonclave.leases, options?: moonclave.leases.options): moonclave.calls
function fsm.use(name, module, options) end

---Declares a feed: a query that returns the rows of an SQL table in the order in which they were
---written, for the `feed` method of the [client libraries](clients.md#feeds). Call it at the top
---level of `fsm.lua`.
---
---A feed without `where` reads only the rows that it returns. With `where`, SQLite examines all
---rows after the reader's position, or all that match an index, and does so again after writes. If
---the table is large and busy, write the events of interest to a separate table with `keep_ms`, and
---follow that instead.
---
---With `deletions = true`, the feed also delivers each row that is deleted or that leaves `where`,
---with `_deleted` set to true and only the columns of the key. `columns` must include the key. The
---table cannot have `keep_ms`, and `where` cannot use other tables, documents or the clock. Each
---`put` and `delete` then reads the rows that it replaces, and a backfill delivers its rows again.
---A deploy that only adds a column, or changes `columns`, delivers no row again.
---
---The feed keeps the key and the former values of the columns in `where` for `keep_deletions_ms`,
---by default 7 days. Cursors expire when an unread deletion is older than that, after a deploy that
---switches deletions on or changes `where`, and after a single delete of more than 10,000 rows or
---32 MiB, such as that of an import which empties a large table. The option is unstable.
---@param name string The name of the query.
---@param options { table: string, columns?: string, where?: string, check?: function, deletions?: boolean, keep_deletions_ms?: integer }
---  `table` names the SQL table. `check` [decides who may read](sql.md#checking-the-caller).
---  `columns` is an SQL list of the columns to return, by default all. `where` is an SQL condition,
---  which may use `:user` and the arguments in `fsm.declare[name]`.
function fsm.feed(name, options) end

---Runs a command of the app or a module within the current transaction. If that command rejects the
---call, its changes are rolled back, and the rejection is raised. Catch it with `moonclave.try` to
---continue. A wrong argument value is a rejection with the code `bad_request`, but an unknown name
---of a command or an argument is a bug in the caller.
---@param name string The full name of the command, such as "tickets.push".
---@param arguments? any The command's arguments, which are copied and validated like those of a
---  client.
---@return any result The command's result, which may be nil.
function fsm.command(name, arguments) end

---Runs a query of the app or a module from within a command or another query. It cannot run queries
---that are SQL SELECT statements. It raises errors as `fsm.command` does.
---@param name string The full name of the query, such as "tickets.counts".
---@param arguments? any The query's arguments, which are copied and validated like those of a
---  client.
---@return any result The query's result, which may be nil.
function fsm.query(name, arguments) end

---Unstable. Checks whether a name can be called with `fsm.command` or `fsm.query`.
---@param name string The full name of a command or query.
---@return "command"|"query"|nil kind The kind of function that has this name, or nil if there is
---  none.
---@return string? objection If the name is that of a SELECT, explains why it cannot be called.
function fsm.has(name) end

---Unstable. Checks that a command exists and accepts the given arguments, without running it. Use
---it in `on_deploy` to verify that calls which you have stored for later still work with the new
---version. If the call is invalid, it raises a rejection with the code `no_such_command` or
---`bad_request`.
---@param name string The full name of the command.
---@param arguments? any The arguments to validate.
---@return true accepted Always true.
function fsm.check(name, arguments) end

---@type fun(fields: moonclave.state_machine): moonclave.fsm
local new = function(fields) end

return new
