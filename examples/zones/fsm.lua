-- A minimal state machine, since this example is about policy.lua: settings, each with the index at
-- which it was set.
local fsm = { version = 1, commands = {}, queries = {} }

function fsm.init() return { settings = {} } end

function fsm.commands.set(state, command, ctx)
  if type(command.name) ~= "string" then return nil, "bad_request" end
  state.settings[command.name] = { value = command.value, index = ctx.index }
  return { index = ctx.index }
end

function fsm.queries.get(state, query) return state.settings[query.name] end

return fsm
