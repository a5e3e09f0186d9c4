---@meta
-- These types let an editor infer the parameters of an app's functions. The reference omits them.
-- `moonclave types` extends them with the app's own names.

---@class moonclave.fsm
---@field commands moonclave.commands
---@field queries moonclave.queries
---@field declare table<string, moonclave.declaration>

---@class moonclave.commands
---@field [string] fun(state: table, arguments: any, ctx: moonclave.context): ...

---@class moonclave.queries
---@field [string] fun(state: table, arguments: any, ctx: moonclave.context): ...

---The result of `fsm.use`: the commands, queries and exports of a module.
---@class moonclave.calls
---@field define table<string, fun(flow: moonclave.flow, input: any): any> The workflows by name, if
---  the module is `moonclave.workflows`.
---@field [string] any

---@class moonclave.error
---@field [string] any A rejection has all fields that the command gave it.
