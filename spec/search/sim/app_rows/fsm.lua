-- Each register keeps its last values as rows.
--
-- The app keeps the contract of spec/support/native/sim/workload.c, so runs with `machine = "lua"`
-- can restore backups that have rows.
local fsm = { version = 1, commands = {}, queries = {} }

fsm.sql = {
  tables = {
    appended = {
      columns = { key = "integer", count = "integer", text = "string" },
      key = { "key", "count" },
    },
  },
}

function fsm.init() return { registers = {}, version = 0 } end

function fsm.commands.append(state, command, ctx)
  local name = "key" .. command.key
  local count = (state.registers[name] and state.registers[name].count or 0) + 1
  state.registers[name] = { count = count, last = command.value }
  state.version = ctx.index
  ctx.sql.put(
    "appended",
    { key = command.key, count = count, text = ("%80d"):format(command.value) }
  )
  if count % 4 == 0 then
    ctx.sql.delete("appended", { key = command.key }, { from = -math.huge, to = count - 4 })
  end
  return { count = count, index = ctx.index }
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
