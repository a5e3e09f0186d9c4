-- A job queue. The shipped module does all the work.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.use("queue", require "moonclave.queue")

return fsm
