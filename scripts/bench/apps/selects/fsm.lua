-- Two declared SELECTs by key. One of them finds a row of the signed-in user.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.sql.tables.users = {
  key = { "id" },
  columns = {
    id = "integer",
    name = "string",
    note = "string?",
    active = "boolean",
    score = "number",
  },
}
fsm.sql.tables.notes =
  { key = { "owner", "id" }, columns = { owner = "string", id = "integer", name = "string" } }

fsm.sql.queries.user = "SELECT * FROM users WHERE id = :id"
fsm.sql.queries.note = "SELECT id, name FROM notes WHERE owner = :user AND id = :id"
fsm.declare.user = { arguments = { id = "integer" } }
fsm.declare.note = { arguments = { id = "integer" }, access = "user" }

function fsm.commands.fill(_, args, ctx)
  for id = 1, args.count do
    ctx.sql.put(
      "users",
      { id = id, name = "user " .. id, active = id % 3 == 0, score = id / 4 }
    )
    ctx.sql.put("notes", { owner = args.owner, id = id, name = "note " .. id })
  end
end

return fsm
