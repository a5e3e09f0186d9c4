-- A minimal state machine, since this example is about policy.lua: settings, each with the index at
-- which it was set.
local fsm = require "moonclave.fsm" { version = 1 }

function fsm.init() return { settings = {} } end

local NAME = { type = "string", max = 200 }
fsm.declare.set = { arguments = { name = NAME, value = "any?" } }
fsm.declare.get = { arguments = { name = NAME } }

function fsm.commands.set(state, command, ctx)
  state.settings[command.name] = { value = command.value, index = ctx.index }
  return { index = ctx.index }
end

function fsm.queries.get(state, query) return state.settings[query.name] end

return fsm
