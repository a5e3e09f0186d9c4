-- The state machine behind the handlers of api.lua.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.sql.tables.numbered = { columns = { id = "integer", text = "string" }, key = { "id" } }
fsm.sql.tables.named =
  { columns = { name = "string", text = "string" }, key = { "name" }, search = { "text" } }

function fsm.init() return {} end

function fsm.commands.fill(_, _, ctx)
  ctx.sql.put("numbered", { id = 7, text = "[1]" })
  ctx.sql.put("named", { name = "a", text = '{"word":1}' })
end

function fsm.commands.echo(_, args, ctx) return args.returns_user and ctx.user or args end
function fsm.queries.echo(_, args) return args end
function fsm.commands.reject(_, args) error { code = "unwanted", message = args.message } end

return fsm
