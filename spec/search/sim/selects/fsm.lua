-- Numbered rows, which only SELECTs read. Every fourth is also in a second table, whose SELECT
-- often runs while the file lacks rows of the first. Their number is also read by key.
local fsm = { commands = {} }

fsm.declare = { even = { arguments = {} }, total = { arguments = { id = "integer" } } }

fsm.sql = {
  tables = {
    rows = { columns = { n = "integer" }, key = { "n" } },
    total = { columns = { id = "integer", count = "integer" }, key = { "id" } },
    fourths = { columns = { n = "integer" }, key = { "n" } },
  },
  queries = {
    rows = "SELECT count(*) AS count, coalesce(max(n), 0) AS last FROM rows",
    fourths = "SELECT count(*) AS count FROM fourths",
    total = "SELECT count FROM total WHERE id = :id",
    even = {
      sql = "SELECT count(*) AS count FROM rows",
      check = function(state) return state.count % 2 == 0 end,
    },
  },
}

function fsm.init() return { count = 0 } end

function fsm.commands.add(state, _, ctx)
  state.count = state.count + 1
  ctx.sql.put("rows", { n = state.count })
  ctx.sql.put("total", { id = 1, count = state.count })
  if state.count % 4 == 0 then ctx.sql.put("fourths", { n = state.count }) end
  return state.count
end

function fsm.commands.add_later(_, a, ctx) ctx.after(a.ms, "add") end

return fsm
