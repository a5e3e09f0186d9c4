---@meta moonclave.app
-- luacheck: ignore 212 241
--[[
## Modules, in fsm.lua

`local fsm = require "moonclave.app" { version = 1 }` begins every app. It returns the given table,
with empty `commands`, `queries` and `arguments`, and with these functions for nested calls and
[modules](modules.md).
]]

---@class moonclave.app: moonclave.fsm
local fsm = {}

---Adds a module while fsm.lua loads. Its state is state[name], and its commands and queries are
---"name.take" and so on.
---@param name string  lower-case letters, digits and _
---@param module table|fun(name: string, options: table): table
---@param options? table  for the module
---@return table calls a function for each command and query, which works like fsm.command; and the
---  module's exports
function fsm.use(name, module, options) end

---Runs a command of the app or of a module, in the current transaction. If it rejects, only its own
---changes are undone. If it fails, the error is raised again.
---@param name string
---@param arguments? any  copied, and checked like those of a client
---@return any result
---@return table? err  the rejection, with its `code`; also bad_request and no_such_command
function fsm.command(name, arguments) end

---Works like fsm.command, but a failure is returned too, as a command_failed. Its `traceback` has
---one "FILE:LINE" in each line. If the caller is a user or anonymous, the error has a fixed message
---and no traceback, and its text goes to the log.
---@param name string
---@param arguments? any
---@return any result
---@return table? err
---@return true? has_failed  the command has raised an error that is not a rejection
function fsm.try(name, arguments) end

---Works like fsm.command, for a query that is not a SELECT.
---@param name string
---@param arguments? any
---@return any result
---@return table? err
function fsm.query(name, arguments) end

---Says whether fsm.command or fsm.query knows a name.
---@param name string
---@return "command"|"query"|nil
function fsm.has(name) end

---Says whether a command exists and accepts these arguments, without running it. `on_deploy` can
---use this for calls that are stored for later.
---@param name string
---@param arguments? any
---@return true? accepted
---@return string? why  if it is not accepted
function fsm.check(name, arguments) end

---@type fun(fields: moonclave.fsm): moonclave.app
local new = function(fields) end

return new
