-- The app with the table, the column and the module that are dormant in the backup, and with the
-- command that one of its timers lacks.
local fsm = require "base"

local spare = fsm.use("spare", require "moonclave.queue")

local tables = fsm.sql.tables
tables.labels = {
  columns = {
    name = "string",
    code = { type = "integer?", references = "codes", on_delete = "cascade" },
  },
  key = { "name" },
}
function tables.notes.columns.multiple.computed(row) return 3 * #row.text end
tables.codes.indexes = { by_code = { "code", unique = true } }
tables.codes.columns.upper = {
  type = "string?",
  fill_from = { "code" },
  fill = function(row) return row.code:upper() end,
}

function fsm.commands.wake(state) state.finished["Stranded timer"] = true end

function fsm.queries.widened(_, _, ctx)
  return {
    ctx.sql.get("codes", { id = 1 }).upper,
    ctx.sql.get("codes", { id = 2 }).upper,
    ctx.sql.range("labels", "all")().name,
    spare.counts().ready,
  }
end

return fsm
