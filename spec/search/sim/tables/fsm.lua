-- Entries that are only added, notes that are replaced and deleted, and events that expire.
--
-- The app makes every kind of change to rows, in commands and in timers. The simulator compares
-- each node's file with its own model of these changes (spec/support/native/sim/rows.c).
local fsm = { commands = {}, queries = {} }

fsm.sql = {
  tables = {
    entries = {
      columns = { account = "string", n = "integer", rate = "number?", order = "bytes" },
      key = { "account", "n" },
      indexes = { { "rate" } },
    },
    notes = { columns = { id = "integer", text = "string?", done = "boolean" }, key = { "id" } },
    events = { columns = { time = "integer" }, key = { "time" }, keep_ms = 1500 },
  },
}

function fsm.init(_, ctx)
  ctx.sql.put("notes", { id = 0, done = true })
  return { count = 0 }
end

function fsm.commands.add(state, a, ctx)
  state.count = state.count + 1
  ctx.sql.put(
    "entries",
    { account = a.account, n = state.count, rate = a.n / 3, order = ("\255"):rep(a.n - 1) }
  )
  if a.n == 1 then ctx.after(30, "event") end
  if a.n == 2 then error { code = "rejected" } end
  return state.count
end

function fsm.commands.event(_, _, ctx) ctx.sql.put("events", { time = ctx.time }) end
function fsm.commands.note(_, a, ctx)
  ctx.sql.put("notes", { id = a.id, text = a.text, done = a.id % 2 == 0 })
end
function fsm.commands.erase(_, a, ctx) ctx.sql.delete("notes", { id = a.id }) end

function fsm.commands.close(state, a, ctx)
  ctx.sql.delete(
    "entries",
    { account = a.account },
    { from = a.from or -math.huge, to = a.back and state.count - a.back or math.huge }
  )
end

function fsm.queries.count(state) return state.count end

return fsm
