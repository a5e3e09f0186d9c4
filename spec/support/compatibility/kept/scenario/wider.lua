-- The app with another table, module and two columns, which become dormant when the folder `app` is
-- deployed again. That deploy also retires this version of by_code, adds by_n, computes `multiple`
-- again, leaves a timer without its command, and renames a schedule.
local fsm = require "base"
local types = require "moonclave.types"

local DAY_MS = 86400000

local spare = fsm.use("spare", require "moonclave.queue")

local tables = fsm.sql.tables
tables.labels = {
  columns = {
    name = "string",
    code = { type = "integer?", references = "codes", on_delete = "cascade" },
  },
  key = { "name" },
}
tables.codes.columns.counts = types.optional(types.list(types.map "integer"))
tables.stock.large_rows = true -- The table keeps this layout afterwards.
function tables.notes.columns.multiple.computed(row) return 3 * #row.text end
tables.codes.indexes = { by_code = { "code", unique = true } }
tables.codes.columns.upper = {
  type = "string?",
  fill_from = { "code" },
  fill = function(row) return row.code and row.code:upper() end,
}

function fsm.on_deploy(state)
  fsm.commands.rename_schedule(state, { old = "Deployed", new = "Renamed" })
end

function fsm.commands.widen(_, args, ctx)
  for id = 1, args.codes do
    -- Most rows only make the table large. They have no values, so that the kept data stays small.
    local has_values = id <= 100 or nil
    ctx.sql.put(
      "codes",
      { id = id, code = has_values and "c" .. id, n = id <= 10 and id or nil }
    )
  end
  -- The fill could not compute this value again.
  ctx.sql.update("codes", { id = 1 }, { upper = "Own", counts = { { A = 2.0 } } })
  ctx.sql.insert("labels", { name = "Kept" })
  ctx.sql.insert("labels", { name = "Deleted with its code", code = args.codes })
  spare.push { body = "Job" }
  if args.wakes then ctx.after(DAY_MS, "wake") end
end

function fsm.commands.wake(state) state.finished["Stranded timer"] = true end

function fsm.queries.widened(_, _, ctx)
  return {
    ctx.sql.get("codes", { id = 1 }).upper,
    ctx.sql.get("codes", { id = 2 }).upper,
    ctx.sql.range("labels", "all")().name,
    spare.counts().ready,
    ctx.sql.get("codes", { id = 1 }).counts,
  }
end

return fsm
