-- Named counters: a whole fault-tolerant service.
local fsm = require "moonclave.fsm" { version = 1 }

function fsm.init() return { counters = {} } end

local NAME = { type = "string", default = "default", max = 200 }
fsm.declare.add = { arguments = { name = NAME, by = { type = "integer", default = 1 } } }
fsm.declare.get = { arguments = { name = NAME } }

function fsm.commands.add(state, command)
  state.counters[command.name] = (state.counters[command.name] or 0) + command.by
  return state.counters[command.name]
end

function fsm.queries.get(state, query) return state.counters[query.name] or 0 end

return fsm
