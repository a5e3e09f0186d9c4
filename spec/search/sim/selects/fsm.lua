-- Numbered rows, which only SELECTs read. Every fourth is also in a second table, whose SELECT
-- often runs while the file lacks rows of the first.
local fsm = { commands = {}, declare = { even = { arguments = {} } } }

fsm.sql = {
  tables = {
    rows = { columns = { n = "integer" }, key = { "n" } },
    fourths = { columns = { n = "integer" }, key = { "n" } },
  },
  queries = {
    rows = "SELECT count(*) AS count, coalesce(max(n), 0) AS last FROM rows",
    fourths = "SELECT count(*) AS count FROM fourths",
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
  if state.count % 4 == 0 then ctx.sql.put("fourths", { n = state.count }) end
  return state.count
end

function fsm.commands.add_later(_, a, ctx) ctx.after(a.ms, "add") end

return fsm
