-- The app of ../app with a timer. The timer is overdue in a backup that is more than 30 days old,
-- so restoring such a backup holds the time.
local fsm = { version = 1, commands = {}, queries = {} }

function fsm.init(_, ctx)
  ctx.every(7 * 86400000, "tick")
  return { registers = {}, version = 0 }
end

function fsm.commands.tick() end

function fsm.commands.append(state, command, ctx)
  local name = "key" .. command.key
  local register = state.registers[name]
  local count = register and register.count or 0
  state.registers[name] = { count = count + 1, last = command.value }
  state.version = ctx.index
  return { count = count + 1, index = ctx.index }
end

function fsm.queries.get(state, query)
  local register = state.registers["key" .. query.key]
  return {
    count = register and register.count or 0,
    last = register and register.last or 0,
    version = state.version,
  }
end

return fsm
