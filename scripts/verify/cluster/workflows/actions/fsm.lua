-- A healthy workflow makes two calls that wait a day after a failure, so it stalls if anything uses
-- up an attempt. A bad workflow makes one call that never succeeds, and is retried for ever.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")

function fsm.init() return {} end

function flows.define.healthy(flow, input)
  flow:call(
    "work",
    { kind = "work", ms = input.ms },
    { attempts = 2, retry_ms = 86400000, irreversible = true }
  )
  return flow:call(
    "work",
    { kind = "work", ms = 0 },
    { attempts = 2, retry_ms = 86400000, irreversible = true }
  )
end

function flows.define.bad(flow, input)
  flow:call(input.action, { kind = input.kind }, { timeout_ms = 5000, irreversible = true })
end

return fsm
