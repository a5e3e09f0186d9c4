-- The app of the section `bulk` of operations.lua. Its index has another order than its key.
local fsm = { commands = {}, queries = {} }

fsm.sql = {
  tables = {
    users = {
      columns = { id = "integer", email = "string" },
      key = { "id" },
      indexes = { by_email = { "email", unique = true } },
    },
  },
}

function fsm.commands.add(_, args, ctx)
  for id = args.from, args.to do
    ctx.sql.put("users", { id = id, email = id * 2654435761 % (1 << 32) .. "@example.com" })
  end
end

return fsm
