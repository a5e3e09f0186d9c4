-- Leases, and a list of those that have ended.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.use("leases", require "moonclave.leases", { on_end = "note_end" })

function fsm.init() return { ended = {} } end

function fsm.commands.note_end(state, lease, ctx)
  table.insert(state.ended, { id = lease.id, reason = lease.reason, time = ctx.time })
end

-- Returns the ended leases, except for the first `skip`.
function fsm.queries.ended(state, args)
  return table.move(state.ended, args.skip + 1, #state.ended, 1, {})
end

return fsm
