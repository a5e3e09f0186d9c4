-- The workflows of the section `restate`. Each of three steps adds one to a number.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")

function fsm.init() return { steps = 0 } end

function flows.define.in_lua(flow, n)
  return flow:call("add", flow:call("add", flow:call("add", n)))
end

function flows.define.in_node(flow, n)
  return flow:call("plus", flow:call("plus", flow:call("plus", n)))
end

function flows.define.commands(flow, n)
  return flow:command("add", flow:command("add", flow:command("add", n)))
end

function fsm.commands.add(state, n)
  state.steps = state.steps + 1
  return n + 1
end

return fsm
