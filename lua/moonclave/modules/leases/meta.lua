---@meta
--[[
## Leases, in fsm.lua

The module `moonclave.leases` stores values for as long as a client renews its lease.
[Module commands](module-commands.md#leases) lists its commands and queries.
]]

---The options of the leases module, for `fsm.use`.
---@class moonclave.leases.options
---@field on_end? string The command that runs after a lease has ended. By default, clients cannot
---  send it. It runs in a transaction of its own after the values were deleted, so use `get` to see
---  whether the program has registered again. If it fails, it is retried, and the lease counts
---  towards the limits of its caller until it succeeds.
---@field may_put? fun(name: string, caller: moonclave.caller, value: any): boolean Returns true if
---  the caller may store this value under this name. Otherwise `grant` and `put` reject with
---  `not_allowed`.
---@field caller_leases_max? integer The maximum number of leases of one caller, 2,000 by default.
---  Lower it if each program has its own token.
---@field caller_bytes_max? integer The maximum size of one caller's values, 4 MiB by default.

---The arguments of the command that the option `on_end` names.
---@class moonclave.leases.ended
---@field id integer The id of the lease.
---@field caller moonclave.caller The caller that took the lease.
---@field values table<string, any> The values that the lease had when it ended, by name.
---@field reason "expired"|"released"|"revoked" Why the lease has ended.
