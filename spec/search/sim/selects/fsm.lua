-- Numbered rows, which only SELECTs read.
local fsm = { commands = {} }

fsm.sql = {
  tables = { rows = { columns = { n = "integer" }, key = { "n" } } },
  queries = { rows = "SELECT count(*) AS count, coalesce(max(n), 0) AS last FROM rows" },
}

function fsm.init() return { count = 0 } end

function fsm.commands.add(state, _, ctx)
  state.count = state.count + 1
  ctx.sql.put("rows", { n = state.count })
  return state.count
end

function fsm.commands.add_later(_, a, ctx) ctx.after(a.ms, "add") end

return fsm
