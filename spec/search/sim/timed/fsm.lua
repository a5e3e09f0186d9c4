-- Alarms, a beat and leases. `wanted` has the alarms that must still ring, `wrong` the first thing
-- that went wrong.
local fsm = { commands = {}, queries = {} }

local BEAT = 700

local function note(state, ctx, is_true, what)
  state.time = ctx.time
  if not is_true then state.wrong = state.wrong or what end
end

local function set(state, ctx, ms, again)
  state.last = ctx.after(ms, "ring", { again = again })
  state.wanted[state.last] = ctx.time + ms
end

function fsm.init(_, ctx)
  ctx.every(BEAT, "beat")
  return { wanted = {}, leases = {}, time = ctx.time, beat = ctx.time + BEAT, last = 0 }
end

function fsm.commands.beat(state, _, ctx)
  if ctx.due ~= state.beat or ctx.time < ctx.due then state.wrong = "a beat is out of step" end
  state.beat = ctx.due + ((ctx.time - ctx.due) // BEAT + 1) * BEAT
end

function fsm.commands.ring(state, alarm, ctx)
  if state.wanted[ctx.timer] ~= ctx.due then
    state.wrong = "an alarm rang twice, or after it was cancelled"
  end
  if ctx.time < ctx.due then state.wrong = "an alarm rang early" end
  state.wanted[ctx.timer], state.random_number = nil, math.random(1000)
  if alarm.again then set(state, ctx, 0) end
end

function fsm.commands.set(state, command, ctx)
  for _ = 1, command.count do
    set(state, ctx, command.ms, command.again)
  end
  note(state, ctx, true)
  if command.reject then error { code = "rejected" } end
end

function fsm.commands.cancel(state, command, ctx)
  local id = state.last - command.back
  note(
    state,
    ctx,
    ctx.cancel(id > 1 and id or nil) == (state.wanted[id] ~= nil),
    "cancel gave a wrong answer"
  )
  state.wanted[id] = nil
end

-- Without `ms` the lease has no end.
function fsm.commands.lease(state, command, ctx)
  state.leases[command.name] = true
  if command.ms then expire(state.leases, command.name, ctx.time + command.ms) end
end

function fsm.queries.held(state, query) return state.leases[query.name] or false end

function fsm.queries.time(_, _, ctx) return ctx.time end

return fsm
