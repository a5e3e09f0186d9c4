-- The app with a further table, column, module and timer, which become dormant when the folder
-- `app` is deployed again. That deploy also retires this version of by_code, and adds by_n.
local fsm = require "base"

local DAY_MS = 86400000

local spare = fsm.use("spare", require "moonclave.queue")

local tables = fsm.sql.tables
tables.labels = { columns = { name = "string" }, key = { "name" } }
tables.codes.indexes = { by_code = { "code", unique = true } }
tables.codes.columns.upper = {
  type = "string?",
  fill_from = { "code" },
  fill = function(row) return row.code:upper() end,
}

function fsm.commands.widen(_, args, ctx)
  for id = 1, args.codes do
    ctx.sql.put("codes", { id = id, code = "c" .. id, n = id })
  end
  -- The fill could not compute this value again.
  ctx.sql.update("codes", { id = 1 }, { upper = "Own" })
  ctx.sql.insert("labels", { name = "Kept" })
  assert(spare.push { body = "Job" })
  ctx.after(DAY_MS, "wake")
end

function fsm.commands.wake(state) state.finished["Dormant timer"] = true end

function fsm.queries.widened(_, _, ctx)
  return {
    ctx.sql.get("codes", { id = 1 }).upper,
    ctx.sql.get("labels", { name = "Kept" }).name,
    spare.counts().ready,
  }
end

return fsm
