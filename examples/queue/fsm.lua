-- A job queue. The module is lua/moonclave/queue/init.lua.
local fsm = require "moonclave.app" { version = 1 }

fsm.use("queue", require "moonclave.queue")

return fsm
