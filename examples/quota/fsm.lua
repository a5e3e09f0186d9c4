-- Quotas that many servers share. The module is lua/moonclave/limiter/init.lua.
local fsm = require "moonclave.app" { version = 1 }

fsm.use("quota", require "moonclave.limiter")

return fsm
