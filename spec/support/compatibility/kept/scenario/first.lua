-- The app with which the cluster begins. A deploy replaces it with the folder `app`.
local fsm = { version = 1, commands = {} }

fsm.sql = {
  tables = { notes = { columns = { id = "integer", body = "string" }, key = { "id" } } },
}

function fsm.init() return { total = 0 } end

function fsm.commands.note(_, row, ctx) ctx.sql.put("notes", row) end

return fsm
