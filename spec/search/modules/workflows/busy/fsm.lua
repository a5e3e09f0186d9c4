-- An app for the simulator that does nothing but outside work. One action has a concurrency limit.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use(
  "flows",
  require "moonclave.workflows",
  { keep_ms = 2000, actions = { limited = { concurrency = 3 } } }
)

function fsm.init() return {} end

function flows.define.main(flow, action) return flow:call(action, nil, { retry_ms = 50 }) end

return fsm
