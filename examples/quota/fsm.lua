-- Quotas that many servers share. The shipped module does all the work.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.use("quota", require "moonclave.limiter")

return fsm
