---@meta moonclave.fsm
-- luacheck: ignore 212 241
--[[
## Modules, in fsm.lua

Every app begins with `local fsm = require "moonclave.fsm" { version = 1 }`. The resulting table has
empty `commands`, `queries` and `arguments` tables for you to fill. It also has the following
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
---  and queries. These functions return the same results as `fsm.command`.
---@overload fun(name: string, module: moonclave.workflows, options?: moonclave.workflows.options): moonclave.calls
---@overload fun(name: string, module: moonclave.leases, options?: moonclave.leases.options): moonclave.calls
function fsm.use(name, module, options) end

---Declares a feed: a query that returns the rows of an SQL table in the order in which they were
---written, for the `feed` method of the [client libraries](clients.md#feeds). Call it at the top
---level of `fsm.lua`.
---@param name string The name of the query.
---@param options { table: string, columns?: string, where?: string, check?: function }
---  `table` names the SQL table. `check` [decides who may read](sql.md#checking-the-caller).
---  `columns` is an SQL list of the columns to return, by default all. `where` is an SQL condition,
---  which may use `:user` and the arguments in `fsm.arguments[name]`.
function fsm.feed(name, options) end

---Runs a command of the app or a module within the current transaction. If that command rejects the
---call, only its own changes are rolled back, and the rejection is returned. Any other error is
---raised in the caller.
---@param name string The full name of the command, such as "tickets.push".
---@param arguments? any The command's arguments, which are copied and validated like those of a
---  client.
---@return any result The command's result, `null` if it has none, or nil if it was rejected.
---@return table? err The rejection, if any. Its `code` is the command's own, `bad_request` or
---  `no_such_command`.
function fsm.command(name, arguments) end

---Runs a command as `fsm.command` does, but also catches unexpected Lua errors. Such an error is
---returned with the code `command_failed` and a `traceback` that has one "FILE:LINE" per line. To
---hide such details from signed-in users and anonymous clients, their requests get a generic
---message and no traceback, and the real message is logged.
---@param name string The full name of the command, such as "tickets.push".
---@param arguments? any The command's arguments, which are copied and validated like those of a
---  client.
---@return any result The command's result, `null` if it has none, or nil after an error.
---@return table? err The rejection or failure, if any.
---@return true? has_failed True if the command raised an error other than a rejection.
function fsm.try(name, arguments) end

---Runs a query of the app or a module from within a command or another query. It cannot run queries
---that are SQL SELECT statements.
---@param name string The full name of the query, such as "tickets.counts".
---@param arguments? any The query's arguments, which are copied and validated like those of a
---  client.
---@return any result The query's result, or nil if it was rejected.
---@return table? err The rejection, if any.
function fsm.query(name, arguments) end

---Checks whether a name can be called with `fsm.command` or `fsm.query`.
---@param name string The full name of a command or query.
---@return "command"|"query"|nil kind The kind of function that has this name, or nil if there is
---  none.
---@return string? objection If the name is that of a SELECT, explains why it cannot be called.
function fsm.has(name) end

---Checks that a command exists and accepts the given arguments, without running it. Use it in
---`on_deploy` to verify that calls which you have stored for later still work with the new version.
---@param name string The full name of the command.
---@param arguments? any The arguments to validate.
---@return true? accepted True if the call is valid, and nil otherwise.
---@return string? why The reason why the call is invalid.
function fsm.check(name, arguments) end

---@type fun(fields: moonclave.state_machine): moonclave.fsm
local new = function(fields) end

return new
