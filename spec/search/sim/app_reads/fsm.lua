-- Each register is also a row. The row may be missing, because a backup may lack its rows.
--
-- The app keeps the contract of spec/support/native/sim/workload.c, and its state also depends on
-- the rows that it reads. So runs with `machine = "lua"` check reads together with restores of
-- backups, deploys and skipped entries.
local fsm = { version = 1, commands = {}, queries = {} }

fsm.sql = {
  tables = {
    registers = {
      columns = { key = "integer", count = "integer", written = "integer" },
      key = { "key" },
    },
  },
}

function fsm.init() return { registers = {}, version = 0 } end

local function count_of(state, key, ctx)
  local row = ctx.sql.get("registers", { key = key }) or state.registers["key" .. key]
  return row and row.count or 0, row and row.written
end

function fsm.commands.append(state, command, ctx)
  local count, written = count_of(state, command.key, ctx)
  state.registers["key" .. command.key] =
    { count = count + 1, last = command.value, previous = written }
  state.version = ctx.index
  ctx.sql.put("registers", { key = command.key, count = count + 1, written = ctx.index })
  return { count = count + 1, index = ctx.index }
end

function fsm.queries.get(state, query, ctx)
  local register = state.registers["key" .. query.key]
  return {
    count = count_of(state, query.key, ctx),
    last = register and register.last or 0,
    version = state.version,
  }
end

return fsm
