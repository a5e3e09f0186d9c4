-- The workflows of the sections `restate`, `cost`, `sleeping` and `parallel`. Each of three steps
-- adds one to a number.
local fsm = require "moonclave.app" { version = 1 }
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

function flows.define.reminder(flow, user)
  flow:sleep(30 * 86400000)
  flow:call("remind", user)
end

function flows.define.sleeps(flow, input)
  local branches = {}
  for i = 1, input.count do
    branches[i] = function() flow:sleep(1000 + i * input.apart_ms) end
  end
  flow:all(branches)
end

function flows.define.item(flow, n) return flow:call("add", n) end

function flows.define.map(flow, input)
  local items = {}
  for i = 1, input.count do
    items[i] = i
  end
  for i, result in ipairs(flow:map("item", items, { concurrency = 100 })) do
    assert(result == i + 1)
  end
end

function fsm.commands.add(state, n)
  state.steps = state.steps + 1
  return n + 1
end

return fsm
