-- The app of the section `renewals` of peers.lua.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.use("leases", require "moonclave.leases")

return fsm
