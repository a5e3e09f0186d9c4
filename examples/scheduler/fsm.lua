-- Calls webhooks by cron lines. The module is lua/moonclave/scheduler/init.lua.
local fsm = require "moonclave.app" { version = 1 }

fsm.use("scheduler", require "moonclave.scheduler", {
  webhooks = true,
  timezones = require "moonclave.timezones",
})

return fsm
