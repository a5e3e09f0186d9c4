-- Locks as leases. The module is lua/moonclave/locks/init.lua.
local fsm = require "moonclave.app" { version = 1 }

fsm.use("locks", require "moonclave.locks")

return fsm
