-- Locks as leases. The shipped module does all the work.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.use("locks", require "moonclave.locks")

return fsm
