-- The app of operations.lua, with records in the state and rows of about 150 bytes.
local fsm = { commands = {}, queries = {} }

fsm.sql = {
  tables = { notes = { columns = { id = "integer", text = "string" }, key = { "id" } } },
  queries = { last = "SELECT max(id) AS id FROM notes" },
}

function fsm.commands.add_records(state, args)
  if not state.users then state.users = {} end
  for id = args.from, args.to do
    state.users["user" .. id] =
      { email = id .. "@example.com", name = "User " .. id, visits = id }
  end
end

function fsm.commands.add_rows(_, args, ctx)
  local text = ("x"):rep(140)
  for id = args.from, args.to do
    ctx.sql.put("notes", { id = id, text = text })
  end
end

function fsm.commands.clear_records(state) state.users = nil end

function fsm.commands.insert_row(_, args, ctx)
  ctx.sql.insert("notes", { id = args.id, text = "" })
end

function fsm.commands.visit(state) state.users.user1.visits = state.users.user1.visits + 1 end

return fsm
