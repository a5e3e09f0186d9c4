-- The app of services.lua.
local fsm = require "moonclave.fsm" { version = 1 }

local hooks = fsm.use("hooks", require "moonclave.queue", { action = "deliver" })

fsm.sql = {
  tables = {
    points = {
      columns = { id = "integer", x = "number", y = "number", z = "number" },
      key = { "id" },
    },
  },
  queries = { points = "SELECT x, y, z FROM points ORDER BY id" },
}

function fsm.init() return { vector = {} } end

function fsm.commands.push(_, options)
  hooks.push { body = options }
  return true
end

function fsm.commands.store(state, args, ctx)
  state.vector = args.vector
  for id, point in ipairs(args.points) do
    ctx.sql.insert("points", { id = id, x = point.x, y = point.y, z = point.z })
  end
  return true
end

function fsm.queries.vector(state) return state.vector end

return fsm
