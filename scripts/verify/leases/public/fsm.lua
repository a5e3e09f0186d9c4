-- Leases, locks and jobs, beside an expensive command that anybody may call.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.use("leases", require "moonclave.leases", { on_end = "note_end" })
fsm.use("locks", require "moonclave.locks")
-- With one attempt, a job whose lease ends becomes a dead letter.
fsm.use("jobs", require "moonclave.queue", { attempts = 1 })
fsm.use("chores", require "moonclave.queue", { attempts = 1, action = "chore" })

fsm.declare.compute = { access = "public" }

function fsm.init() return { ended = 0 } end

function fsm.commands.note_end(state) state.ended = state.ended + 1 end

function fsm.queries.ended(state) return state.ended end

function fsm.commands.compute(_, args)
  local sum = 0
  for i = 1, args.rounds do
    sum = sum + i % 7
  end
  return sum
end

return fsm
